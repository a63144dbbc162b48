//! The numbers below the problems, each as a line of text.

use tribune_acl::Resource;
use tribune_state::catalog::NODE_MAINTENANCE;
use tribune_ui::{bytes, period};

use super::{DetailsLink, Sources, Status};

/// A line of the status.
pub(crate) struct Fact {
    pub(crate) name: &'static str,
    pub(crate) text: String,
    pub(crate) details: DetailsLink,
}

/// The servers, by their names.
#[derive(Debug, Default)]
pub(super) struct Quorum<'a> {
    pub(super) leader: Option<&'a str>,
    pub(super) servers: Vec<&'a str>,
    pub(super) unhealthy: Vec<&'a str>,
    pub(super) voters: usize,
    pub(super) healthy_voters: usize,
}

pub(super) struct ServiceCounts {
    pub(super) total: usize,
    pub(super) down: usize,
    pub(super) degraded: usize,
}

pub(super) struct NodeCounts {
    pub(super) total: usize,
    pub(super) failed: usize,
    pub(super) in_maintenance: usize,
}

/// The size of the state, and its limit.
pub(super) struct Quota {
    pub(super) size: usize,
    pub(super) max: Option<usize>,
}

impl<'a> Quorum<'a> {
    pub(super) fn new(sources: &Sources<'a>) -> Self {
        let mut this = Self::default();
        for health in &sources.servers.servers {
            let (server, is_healthy) = (&health.server, sources.is_healthy(health));
            let name = server.name.as_deref().unwrap_or(&server.address);
            if server.leader {
                this.leader = Some(name);
            }
            this.servers.push(name);
            this.unhealthy.extend((!is_healthy).then_some(name));
            this.voters += usize::from(server.voter);
            this.healthy_voters += usize::from(server.voter && is_healthy);
        }
        this.unhealthy.sort_unstable();
        this
    }

    /// How many more voters may fail.
    pub(super) const fn tolerance(&self) -> usize {
        self.healthy_voters.saturating_sub(self.voters / 2 + 1)
    }

    pub(super) const fn is_at_risk(&self) -> bool {
        self.leader.is_some() && self.tolerance() == 0
    }

    fn text(&self) -> String {
        let Self { voters, healthy_voters: healthy, .. } = self;
        match (self.leader, self.tolerance()) {
            (None, _) => {
                format!("no leader, and an election needs {} of {voters} voters", voters / 2 + 1)
            }
            (Some(leader), 0) => {
                format!("{healthy} of {voters} healthy, none may fail, {leader} leads")
            }
            (Some(leader), more) => {
                format!("{healthy} of {voters} healthy, {more} may fail, {leader} leads")
            }
        }
    }
}

impl Status<'_> {
    /// Those that the caller may see.
    pub(crate) fn facts(&self) -> Vec<Fact> {
        let mut facts = Vec::new();
        let mut add = |name, text, details| facts.push(Fact { name, text, details });
        if self.sources.is_operator() {
            add("Servers", self.quorum.text(), DetailsLink::Servers);
        }
        if let Some(ServiceCounts { total, down, degraded }) = self.service_counts() {
            let text = with_parts(total, [(down, "down"), (degraded, "degraded")]);
            add("Services", text, DetailsLink::Services);
        }
        if let Some(NodeCounts { total, failed, in_maintenance }) = self.node_counts() {
            let details = if failed == 0 && in_maintenance != 0 {
                DetailsLink::Maintenance
            } else {
                DetailsLink::Nodes
            };
            add(
                "Nodes",
                with_parts(total, [(failed, "failed"), (in_maintenance, "in maintenance")]),
                details,
            );
        }
        if let Some(Quota { size, max }) = self.quota() {
            add("Backup", self.backup_text(), DetailsLink::Backup);
            let max = max
                .map_or_else(|| ", without a limit".to_owned(), |it| format!(" of {}", bytes(it)));
            add("Quota", bytes(size) + &max, DetailsLink::Usage);
        }
        if let Some(text) = self.scrub_text() {
            add("Scrub", text, DetailsLink::Diagnosis);
        }
        if !self.is_complete() {
            add("Token", "may see only a part of all this".to_owned(), DetailsLink::Token);
        }
        facts
    }

    pub(super) fn service_counts(&self) -> Option<ServiceCounts> {
        let sees_some =
            [Resource::Service, Resource::Node].map(|it| self.sources.may_read_some(it));
        (sees_some == [true; 2]).then(|| ServiceCounts {
            total: self.sources.rows.service_sizes().count(),
            down: self.catalog.down.len(),
            degraded: self.catalog.degraded.len(),
        })
    }

    pub(super) fn node_counts(&self) -> Option<NodeCounts> {
        self.sources.may_read_some(Resource::Node).then(|| NodeCounts {
            total: self.sources.rows.nodes().1.count(),
            failed: self.catalog.failed_nodes.len(),
            in_maintenance: self.sources.rows.checks_with_id(NODE_MAINTENANCE).count(),
        })
    }

    pub(super) fn quota(&self) -> Option<Quota> {
        let max = Some(self.sources.context.state_max).filter(|it| (1..usize::MAX).contains(it));
        self.sources.is_operator().then(|| Quota { size: self.sources.rows.snapshot().size(), max })
    }

    fn scrub_text(&self) -> Option<String> {
        let ages = &self.sources.diagnosis.scrub_ages;
        let oldest = period(*ages.values().max().filter(|_| self.sources.is_operator())?);
        let servers = self.quorum.servers.len().max(ages.len());
        Some(format!("{} of {servers} disks read within {oldest}", ages.len()))
    }

    fn backup_text(&self) -> String {
        let Some(record) = self.backup() else { return "none is known".to_owned() };
        let (age, size) = (period(record.age(self.sources.now)), bytes(record.size as usize));
        match &record.path {
            Some(path) => {
                let directory = path.rsplit_once('/').map_or("", |it| it.0);
                format!("{age} ago, {size}, in {directory}/ on {}", record.server)
            }
            None => format!("{age} ago, {size}, downloaded from {}", record.server),
        }
    }
}

/// `42, of which 1 down and 3 degraded`
fn with_parts(total: usize, parts: [(usize, &str); 2]) -> String {
    let parts = parts.iter().filter(|it| it.0 != 0).map(|(count, what)| format!("{count} {what}"));
    match parts.collect::<Vec<_>>().join(" and ") {
        parts if parts.is_empty() => total.to_string(),
        parts => format!("{total}, of which {parts}"),
    }
}
