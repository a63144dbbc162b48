//! `/v1/operator/autopilot/configuration`: the settings of autopilot.

use tribune_acl::{Needs, Resource};
use tribune_base::id::Index;
use tribune_base::time::Duration;
use tribune_state::autopilot::{Autopilot, Row};
use tribune_state::{Topic, autopilot, catalog, trust};

use super::trust::{cluster_key, join_tokens};
use super::usage;
use crate::ask::Ask;
use crate::evaluate::{Answer, Evaluate, QueryContext};
use crate::plan::{Context, Plan};
use crate::wire::body::{self, Field};
use crate::wire::error::Error;
use crate::wire::json::{Json, object};

/// A query about the maintenance of servers.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Query {
    /// The settings of autopilot.
    Autopilot,
    /// The join tokens.
    JoinTokens,
    /// The cluster keys and their holders.
    ClusterKey,
    /// The numbers of nodes, services and instances.
    Usage,
}

impl Evaluate for Query {
    fn topic(&self) -> Topic {
        match self {
            Self::Autopilot => autopilot::Topic.into(),
            Self::JoinTokens | Self::ClusterKey => trust::Topic.into(),
            Self::Usage => catalog::Topic::All.into(),
        }
    }

    fn needs(&self, _: &Context, needs: &mut Needs<'_>) {
        needs.read(Resource::Operator, "");
    }

    fn evaluate(&self, cx: &QueryContext<'_>) -> Result<Answer, Error> {
        let default = Row { settings: Autopilot::default(), create: Index(0), modify: Index(0) };
        let json = match self {
            Self::Autopilot => Json::of(cx.snapshot.autopilot().1.unwrap_or(&default)),
            Self::JoinTokens => join_tokens(cx.snapshot),
            Self::ClusterKey => cluster_key(cx.snapshot)?,
            Self::Usage => usage::answer(cx.snapshot, &cx.context.datacenter),
        };
        Ok(json.into())
    }

    fn is_cacheable(&self) -> bool {
        // Its answer also changes with the record of the federation.
        *self != Self::ClusterKey
    }

    fn is_discovery(&self) -> bool {
        false
    }
}

object! { Row, it =>
    "CleanupDeadServers": it.settings.cleanup_dead_servers,
    "LastContactThreshold": it.settings.last_contact_threshold,
    "MaxTrailingLogs": it.settings.max_trailing_logs,
    "MinQuorum": it.settings.min_quorum,
    "ServerStabilizationTime": it.settings.server_stabilization_time,
    "RedundancyZoneTag": it.settings.redundancy_zone_tag,
    "DisableUpgradeMigration": it.settings.disable_upgrade_migration,
    "UpgradeVersionTag": it.settings.upgrade_version_tag,
    "CreateIndex": it.create,
    "ModifyIndex": it.modify,
}

/// Replaces all settings. Those that the body does not contain become zero, as in the original.
pub(super) fn set(ask: &Ask<'_>) -> Result<Plan, Error> {
    let settings = parse(&ask.request.body).map_err(|error| {
        let reason = body::reason(&error);
        Error::bad(format!("Bad request: Error parsing autopilot config: {reason}"))
    })?;
    let cas = ask
        .number("cas")
        .map_err(|error| Error::bad(format!("Bad request: Error parsing cas value: {error}")))?;
    ask.commit(autopilot::Command::Set { settings, cas: cas.map(Index) })
}

fn parse(body: &[u8]) -> Result<Autopilot, Error> {
    let value = body::parse(body)?;
    let mut settings = Autopilot {
        cleanup_dead_servers: false,
        last_contact_threshold: Duration::ZERO,
        max_trailing_logs: 0,
        server_stabilization_time: Duration::ZERO,
        ..Autopilot::default()
    };
    Field::body(&value).each("api.AutopilotConfiguration", |name, field| {
        match name {
            "cleanupdeadservers" => settings.cleanup_dead_servers = field.bool()?,
            "lastcontactthreshold" => settings.last_contact_threshold = field.duration()?,
            "maxtrailinglogs" => settings.max_trailing_logs = field.uint("uint64")?,
            "minquorum" => settings.min_quorum = field.uint("uint")?,
            "serverstabilizationtime" => settings.server_stabilization_time = field.duration()?,
            "redundancyzonetag" => settings.redundancy_zone_tag = field.string()?,
            "disableupgrademigration" => settings.disable_upgrade_migration = field.bool()?,
            "upgradeversiontag" => settings.upgrade_version_tag = field.string()?,
            // Clients read the settings, change one of them, and send everything back.
            "createindex" | "modifyindex" => _ = field.uint("uint64")?,
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    Ok(settings)
}
