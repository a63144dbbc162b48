//! The status as JSON.

use tribune_ui::page::ChangedKey;

use super::facts::{NodeCounts, Quota, ServiceCounts};
use super::{BackupRecord, Fact, Problem, Severity, Status};
use crate::wire::json::{Json, Text, object};

impl Status<'_> {
    pub(crate) fn json(&self, keys: &[ChangedKey<'_>]) -> Json {
        let quorum = &self.quorum;
        let servers = object! {
            "Leader": quorum.leader,
            "Voters": quorum.voters,
            "HealthyVoters": quorum.healthy_voters,
            "FailureTolerance": quorum.tolerance(),
        };
        Json::of(&object! {
            "Datacenter": self.sources.context.datacenter,
            "Time": self.sources.now.to_string(),
            "Severity": self.severity().map_or("ok", Severity::name),
            "Headline": self.headline(),
            "Complete": self.is_complete(),
            "Problems": self.problems,
            "OmittedProblems": self.omitted,
            "Facts": self.facts(),
            "Servers": self.sources.is_operator().then_some(&servers),
            "Services": self.service_counts(),
            "Nodes": self.node_counts(),
            "Backup": self.backup(),
            "Quota": self.quota(),
            "Keys": keys,
        })
    }
}

object! { ServiceCounts, it => "Total": it.total, "Down": it.down, "Degraded": it.degraded }

object! { NodeCounts, it => "Total": it.total, "Failed": it.failed, "InMaintenance": it.in_maintenance }

object! { Quota, it => "Size": it.size, "Max": it.max }

object! { Problem, it =>
    "Severity": it.finding.severity.name(),
    "Kind": it.finding.kind,
    "Subject": it.finding.subject,
    "Problem": it.finding.problem,
    "Advice": it.finding.advice,
    "Command": it.details.command().0,
    "Argument": it.details.command().1,
}

object! { Fact, it =>
    "Name": it.name,
    "Text": it.text,
    "Command": it.details.command().0,
    "Argument": it.details.command().1,
}

object! { BackupRecord, it =>
    "Time": it.time.to_string(),
    "Server": it.server,
    "Path": it.path,
    "Size": it.size,
    "Interval": it.interval,
}

object! { ChangedKey<'_>, it =>
    "Key": Text(it.key),
    "Index": it.index,
    "Time": it.at.map(|it| it.to_string()),
    "Deleted": it.is_deleted,
}
