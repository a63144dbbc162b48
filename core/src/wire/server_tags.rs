//! What a server announces in its member tags.

use std::net::SocketAddr;

use tribune_api::operator::READ_REPLICA_TAG;
use tribune_base::id::{ClusterId, Index};
use tribune_gossip::Member;
use tribune_state::Format;

use super::split_tags::{RECOVERY_TAG, Recovery, STANCES_TAG, Stances};
use crate::wire::setting_tags::SettingTags;

/// What a server announces in its member tags.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct ServerTags {
    /// The address for calls from other agents, as `host:port`.
    pub(crate) address: String,
    /// The port of `address`.
    pub(crate) port: u16,
    /// The release.
    pub(crate) version: String,
    /// The newest format that the server supports.
    pub(crate) format: Format,
    /// How many servers bootstrap a cluster together.
    pub(crate) expect: u64,
    /// Whether the server has no log.
    pub(crate) fresh: bool,
    /// Whether the server is leaving the cluster.
    pub(crate) leaving: bool,
    /// The cluster of the server.
    pub(crate) cluster: Option<ClusterId>,
    /// The first id of that cluster. Earlier releases do not announce it.
    pub(crate) origin: Option<ClusterId>,
    /// The number of recoveries that have led to `cluster`, once the log of the server has them.
    pub(crate) recoveries: Option<usize>,
    /// What the WAN pool has in place of `cluster`, after a recovery.
    pub(crate) recovered_as: Option<ClusterId>,
    /// Where its log has ended, if it had the `peers.json` of the last recovery.
    pub(crate) survived_at: Option<Index>,
    /// The last recovery that has begun beside its working cluster.
    pub(crate) contested: Option<ClusterId>,
    /// The recovery that has begun `cluster`. Earlier releases do not announce it.
    pub(crate) recovery: Option<Recovery>,
    /// What it does about the other sides of a recovery. Earlier releases have none, and refuse no writes.
    pub(crate) stances: Stances,
    /// `None`: it has not halted.
    pub(crate) halt: Option<Halt>,
    /// Whether writes at this follower have recently waited for it in vain.
    pub(crate) lagging: bool,
    /// Whether it must not get a vote.
    pub(crate) read_replica: bool,
    /// Whether it reads the arrival in the mark of a write, and passes it on.
    pub(crate) orders_writes: bool,
    /// The settings that it would store as the leader.
    pub(crate) settings: SettingTags,
}

impl ServerTags {
    /// Reads the tags of a member. `None`: it is a client agent.
    pub(crate) fn of(member: &Member) -> Option<Self> {
        let tag = |name: &str| member.tags.get(name).map(|it| &**it);
        let port = Self::port_of(member)?;
        let build = tag("build").unwrap_or_default();
        Some(Self {
            address: SocketAddr::new(member.addr.ip(), port).to_string(),
            port,
            version: build.split(':').next().unwrap_or_default().to_owned(),
            format: tag("format").and_then(|it| it.parse().ok()).map_or(Format::FIRST, Format),
            expect: Self::expect_of(member),
            fresh: tag("fresh").is_some(),
            leaving: tag("leaving").is_some(),
            origin: member.tags.origin(),
            recoveries: tag(RECOVERIES_TAG).and_then(|it| it.parse().ok()),
            cluster: Self::cluster_of(member),
            recovered_as: tag(RECOVERED_AS_TAG).and_then(|it| it.parse().ok()),
            survived_at: tag(SURVIVED_TAG).and_then(|it| it.parse().ok()).map(Index),
            contested: tag(CONTESTED_TAG).and_then(|it| it.parse().ok()),
            recovery: tag(RECOVERY_TAG).and_then(|it| it.parse().ok()),
            stances: tag(STANCES_TAG).and_then(|it| it.parse().ok()).unwrap_or_default(),
            halt: tag(HALTED_TAG)
                .map(|it| if it == ABANDONED { Halt::Abandoned } else { Halt::Other }),
            lagging: tag(LAGGING_TAG).is_some(),
            read_replica: tag(READ_REPLICA_TAG).is_some(),
            orders_writes: tag(ORDERS_WRITES_TAG).is_some(),
            settings: SettingTags::read(tag),
        })
    }

    /// Whether [`Self::of`] finds a server. Reading all tags takes twenty times as many lookups.
    pub(crate) fn is_server(member: &Member) -> bool {
        Self::port_of(member).is_some()
    }

    /// The port of a member that is a server.
    pub(crate) fn port_of(member: &Member) -> Option<u16> {
        member.tags.get("port").filter(|_| member.tags.has_server_role())?.parse().ok()
    }

    pub(crate) fn expect_of(member: &Member) -> u64 {
        member.tags.get("expect").and_then(|it| it.parse().ok()).unwrap_or_default()
    }

    pub(crate) fn cluster_of(member: &Member) -> Option<ClusterId> {
        member.tags.get("cluster")?.parse().ok()
    }
}

/// Why a server takes no part in its cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Halt {
    /// An operator has given up its generation.
    Abandoned,
    /// Any other reason.
    Other,
}

/// The number of recoveries in the log of a server.
pub(crate) const RECOVERIES_TAG: &str = "recoveries";

/// In the WAN pool, the id of a recovered cluster. Earlier releases would not call a server with the tag `cluster` there.
pub(crate) const RECOVERED_AS_TAG: &str = "recovered_as";

/// The reason of a halt, and the one for [`Halt::Abandoned`].
pub(crate) const HALTED_TAG: &str = "halted";
pub(crate) const ABANDONED: &str = "abandoned";

pub(crate) const SURVIVED_TAG: &str = "survived_at";
pub(crate) const CONTESTED_TAG: &str = "contested";
pub(crate) const LAGGING_TAG: &str = "lagging";

/// Each server since the release 0.5.0 has this member tag.
pub const ORDERS_WRITES_TAG: &str = "write_order";

/// The member tag of a server with a hash of the evicted nodes.
pub(crate) const EVICTIONS_TAG: &str = "evictions";

/// The member tag of a server with the index of the last restore.
pub(crate) const RESTORE_TAG: &str = "restored";

/// The member tag of a server with the time at which its cluster was founded.
pub(crate) const FOUNDED_TAG: &str = "founded";

/// In the WAN pool: the primary datacenter of a server, and the former ones with commas between them.
pub(crate) const PRIMARY_TAG: &str = "primary_dc";
pub(crate) const FORMER_TAG: &str = "former_primaries";

/// The datacenters in those two tags.
pub(crate) fn primaries(member: &Member) -> impl Iterator<Item = &str> {
    let tags = [PRIMARY_TAG, FORMER_TAG].into_iter().filter_map(|it| member.tags.get(it));
    tags.flat_map(|it| it.split(','))
}
