//! The place of one datacenter in its federation, as operators and their commands get it.

use serde::{Deserialize, Serialize};
use tribune_base::time::WallTime;
use tribune_state::Snapshot;
use tribune_state::federation::{Federation, Standing};

use super::relatives;
use crate::plan::Context;
use crate::traffic::period_text;
use crate::v1::coordinate::Coordinates;

/// The answer of `/v1/federation/status`. Times are milliseconds since 1970.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Status {
    /// The datacenter that has answered.
    pub datacenter: String,
    /// When its cluster was founded.
    pub founded: u64,
    /// Whether it has access control.
    #[serde(rename = "HasACL")]
    pub has_acl: bool,
    /// See [`relatives`].
    pub relatives: Vec<String>,
    /// Its epoch. Zero: it has no record, and its configuration names the primary.
    pub epoch: u64,
    /// When that epoch began.
    pub epoch_began: u64,
    /// Its primary datacenter.
    pub primary: String,
    /// When the primary's cluster was founded. Zero without a record.
    pub primary_founded: u64,
    /// Whether it accepts global writes.
    pub is_primary: bool,
    /// Whether it copies global data. A secondary has none without a record and without access control.
    pub has_copy: bool,
    /// The last change of the previous epoch. The primary accepts writes when it has that.
    pub fork: u64,
    /// The number of the last change at which its copy was complete. Without a record: the primary's index.
    pub copied: u64,
    /// Whether it is not in the middle of a copy.
    pub is_complete: bool,
    /// When the primary last confirmed its copy. `None`: never, or it is the primary.
    pub confirmed: Option<u64>,
    /// The time since then: what a forced promotion would lose at most.
    pub lag_millis: Option<u64>,
    /// Why the copy has failed since then.
    pub error: Option<String>,
    /// The shared folders.
    pub folders: Vec<String>,
    /// The datacenters that are drained.
    pub draining: Vec<String>,
    /// The datacenters that take part and are not retired, itself included.
    pub members: Vec<String>,
    /// The datacenters that are retired.
    pub retired: Vec<String>,
    /// The datacenters in the WAN pool whose servers announce that they belong to another federation.
    pub unrelated: Vec<String>,
    /// The number of lost changes here.
    pub lost: usize,
}

impl Status {
    /// The status of the datacenter with this state.
    pub fn of(state: &Snapshot, context: &Context, now: WallTime) -> Self {
        let acl = state.acl_status();
        let primary = context.acl.primary_in(state);
        let mut status = Self {
            datacenter: context.datacenter.clone(),
            founded: state.founded().unwrap_or_default().0,
            has_acl: state.has_acl(),
            relatives: relatives(state, context).into_iter().map(str::to_owned).collect(),
            primary: primary.unwrap_or(&context.datacenter).to_owned(),
            is_primary: primary.is_none(),
            has_copy: primary.is_some() && (state.federation().is_some() || context.acl.is_on()),
            copied: acl.copied.0.0,
            is_complete: true,
            members: members(state, context),
            retired: state.retired_names().map(str::to_owned).collect(),
            confirmed: Some(acl.copied.1.0).filter(|it| *it != 0),
            ..Self::default()
        };
        if let Some(federation) = state.federation() {
            let (epoch, position) = (federation.epoch(), federation.position());
            (status.epoch, status.epoch_began) = (epoch.number, epoch.began.0);
            (status.primary_founded, status.fork) = (epoch.primary.founded.0, epoch.fork);
            (status.copied, status.is_complete) = (position.complete, federation.is_whole());
            status.confirmed = position.confirmed.as_ref().map(|it| it.0.0);
            status.folders = federation.folders().to_vec();
            status.draining = drained(state);
            status.lost = federation.lost_count();
        }
        status.confirmed.take_if(|_| status.is_primary);
        status.lag_millis = status.confirmed.map(|it| now.0.saturating_sub(it));
        let (error, failed) = &acl.copy_error;
        if !status.is_primary
            && !error.is_empty()
            && status.confirmed.is_none_or(|it| it <= failed.0)
        {
            status.error = Some(error.clone());
        }
        status
    }

    /// Adds what the WAN pool says.
    pub(super) fn with_pool(mut self, pool: &Coordinates) -> Self {
        for it in &pool.datacenters {
            let name = it.name.to_string();
            let is_related = self.members.contains(&name)
                || self.relatives.iter().any(|primary| it.primaries.contains(primary));
            if !it.primaries.is_empty() && !is_related {
                self.unrelated.push(name);
            }
        }
        self
    }

    /// The members that are not among these datacenters. A server that has restarted does not know one that is down.
    pub fn absent(&self, known: &[impl AsRef<str>]) -> Vec<String> {
        let is_absent = |name: &&String| known.iter().all(|it| it.as_ref() != name.as_str());
        self.members.iter().filter(is_absent).cloned().collect()
    }

    /// Whether `other` has the name of its primary, but is another cluster.
    pub fn has_rebuilt_primary(&self, other: &Self) -> bool {
        self.epoch != 0 && other.datacenter == self.primary && other.founded != self.primary_founded
    }

    /// Its role, for people.
    pub fn role(&self) -> String {
        if self.is_primary { "primary".to_owned() } else { format!("follows {}", self.primary) }
    }

    /// Whether an operator has drained it.
    pub fn is_drained(&self) -> bool {
        self.draining.contains(&self.datacenter)
    }

    /// Its role, and whether it is drained.
    pub fn role_and_standing(&self) -> String {
        self.role() + if self.is_drained() { ", drained" } else { "" }
    }

    /// Its lag, for people.
    pub fn lag(&self) -> String {
        match self.lag_millis {
            Some(millis) => period_text(millis / 1_000),
            None if self.has_copy => "no copy".to_owned(),
            None => "-".to_owned(),
        }
    }

    /// The warning about a secondary whose copy no primary has confirmed yet.
    pub fn missing_copy(&self) -> Option<String> {
        let is_missing = self.has_copy && self.confirmed.is_none();
        is_missing.then(|| format!("It has never copied the global data of {}.", self.primary))
    }

    /// Whether two datacenters belong to one federation.
    pub fn is_related(&self, other: &Self) -> bool {
        self.relatives.iter().any(|it| other.relatives.contains(it))
    }

    /// Whether two datacenters have the same epoch, and not only the same number.
    pub fn has_epoch_of(&self, other: &Self) -> bool {
        let key = |it: &Self| (it.epoch, it.epoch_began, it.primary_founded);
        key(self) == key(other) && (self.epoch == 0 || self.primary == other.primary)
    }
}

/// The datacenters that take part and are not retired. Without a record, only this one and its primary are known to.
pub(super) fn members(state: &Snapshot, context: &Context) -> Vec<String> {
    let configured = || context.acl.primary.as_deref().into_iter().collect();
    let mut names = state.federation().map_or_else(configured, Federation::member_names);
    names.insert(&context.datacenter);
    names.into_iter().map(str::to_owned).collect()
}

/// That the cluster of the primary no longer exists.
pub fn rebuilt_text(primary: &str) -> String {
    format!("The primary datacenter {primary} was rebuilt")
}

/// The names of the drained datacenters.
pub(super) fn drained(state: &Snapshot) -> Vec<String> {
    let standings = state.federation().into_iter().flat_map(Federation::standings);
    standings.filter(|it| it.1 == Standing::Draining).map(|it| it.0.to_owned()).collect()
}
