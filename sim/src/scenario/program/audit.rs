//! Finds out after a run which acknowledged writes were undone, and checks that a datacenter lists each of them.
//!
//! A write that a restore has undone need not be listed. The check needs all datacenters to answer and to agree in the
//! end, which a retired one does not.

use std::collections::BTreeMap;
use std::ops::Range;

use serde_json::Value;
use tokio::time::sleep;
use tribune_api::federation::{LostChange, LostChanges, Status};
use tribune_base::json::{base64_decode, items};
use tribune_base::time::Duration;
use tribune_io::net::Net;

use super::{Programs, successful, within};
use crate::scenario::workload::{Action, Client};

/// An acknowledged write of a key, or the revocation of a token.
#[derive(Clone, Debug)]
pub(super) struct Change {
    /// The key, or the accessor.
    pub(super) name: String,
    /// The number of the write. `None`: it is a revocation.
    pub(super) number: Option<u64>,
    pub(super) time: Range<Duration>,
}

/// The result of the audit.
#[derive(Debug, Default)]
pub(super) struct Audit {
    /// The times of the writes that were undone, by client and machine.
    pub(super) undone: BTreeMap<(usize, usize), Vec<Range<Duration>>>,
    /// What each datacenter lists as lost. `None`: it does not answer.
    pub(super) listed: Vec<Option<Vec<LostChange>>>,
    /// The clients whose writes could not be read.
    pub(super) unread: Vec<usize>,
}

/// What a datacenter has answered, and the machine that has done so.
struct Reached {
    machine: usize,
    status: Status,
}

impl<N: Net> Programs<N> {
    /// Compares the acknowledged writes with what the datacenters have now. Call it after the timeline.
    pub async fn audit(&self) {
        let changes = self.changes.borrow().clone();
        if changes.is_empty() || !self.scenario.can_undo_writes() {
            return;
        }
        let datacenters = self.await_agreement().await;
        let mut audit = Audit::default();
        for reached in &datacenters {
            audit.listed.push(self.lost_changes(reached.as_ref()).await);
        }
        // A datacenter lists its changes only when it follows the new primary.
        let is_settled = have_agreed(&datacenters) && audit.listed.iter().all(Option::is_some);
        let listed: Vec<_> = audit.listed.iter().flatten().flatten().cloned().collect();
        for ((number, machine), changes) in changes {
            let client = &self.scenario.workload.clients[number];
            let owner = self.owner(client, machine, &datacenters);
            let Some(rows) = self.rows(client, owner).await else {
                audit.unread.push(number);
                continue;
            };
            for change in changes {
                let is_undone = self.is_undone(&change, rows.get(&change.name).copied());
                if is_settled {
                    let holds = !is_undone || self.is_explained(&change, &listed);
                    self.verdicts.check("FD-3", holds, || {
                        format!("{} has changed {}, which is undone", client.name, change.name)
                    });
                }
                if is_undone {
                    audit.undone.entry((number, machine)).or_default().push(change.time);
                }
            }
        }
        self.audit.replace(audit);
    }

    /// Asks each datacenter for its status. Unless a fault lasts, it waits until they agree.
    async fn await_agreement(&self) -> Vec<Option<Reached>> {
        let conditions = self.conditions.borrow().clone();
        let is_healed = conditions.stopped.is_empty() && conditions.cut.is_empty();
        let (topology, deadline) = (&self.scenario.topology, self.now() + SETTLE_MAX);
        loop {
            let mut all = Vec::new();
            for datacenter in 0..topology.datacenters.len() {
                all.push(self.reach(datacenter).await);
            }
            if have_agreed(&all) || !is_healed || deadline <= self.now() {
                return all;
            }
            sleep(Duration::from_secs(1)).await;
        }
    }

    async fn reach(&self, datacenter: usize) -> Option<Reached> {
        for machine in self.scenario.topology.servers(datacenter) {
            if let Ok(status) = self.status(machine, datacenter, READ_MAX).await {
                return Some(Reached { machine, status });
            }
        }
        None
    }

    async fn lost_changes(&self, reached: Option<&Reached>) -> Option<Vec<LostChange>> {
        let (machine, mut changes) = (reached?.machine, Vec::<LostChange>::new());
        loop {
            let after = changes.last().map(|it| format!("?after={}", it.id)).unwrap_or_default();
            let path = format!("/v1/federation/lost{after}");
            let page: LostChanges = serde_json::from_value(self.get(machine, &path).await?).ok()?;
            changes.extend(page.changes);
            if !page.has_more {
                return Some(changes);
            }
        }
    }

    /// A server of the datacenter whose rows count for the writes of a program: the newest primary, if they are global.
    fn owner(&self, client: &Client, machine: usize, all: &[Option<Reached>]) -> Option<usize> {
        let own = all[self.datacenter_of(client, machine)].as_ref();
        let newest = all.iter().flatten().filter(|it| it.status.epoch != 0);
        let status = &newest.max_by_key(|it| it.status.epoch).or(own)?.status;
        if let Action::Write(key) = &client.action
            && !status.folders.iter().any(|it| key.starts_with(it))
        {
            return Some(own?.machine);
        }
        Some(all.iter().flatten().find(|it| it.status.datacenter == status.primary)?.machine)
    }

    /// The keys of a client with their numbers, or the accessors of all tokens with zero.
    async fn rows(&self, client: &Client, server: Option<usize>) -> Option<BTreeMap<String, u64>> {
        let (path, name) = match &client.action {
            Action::Write(key) => (format!("/v1/kv/{key}?recurse"), "Key"),
            Action::Revoke(_) => ("/v1/acl/tokens".to_owned(), "AccessorID"),
            Action::Lookup(_)
            | Action::Query(_)
            | Action::Read(_)
            | Action::Lock { .. }
            | Action::Login(_)
            | Action::Status(_) => unreachable!("these clients record no changes"),
        };
        let mut rows = BTreeMap::new();
        for row in items(&self.get(server?, &path).await?) {
            let value = base64_decode(row["Value"].as_str().unwrap_or_default()).ok()?;
            rows.insert(
                row[name].as_str()?.to_owned(),
                serde_json::from_slice(&value).unwrap_or(0),
            );
        }
        Some(rows)
    }

    /// Reads JSON. A missing key is `null`.
    async fn get(&self, machine: usize, path: &str) -> Option<Value> {
        let request = self.call(machine, &self.cluster.token, path, None);
        let response = within(READ_MAX, request).await.ok()?;
        if response.0.status == 404 {
            return Some(Value::Null);
        }
        serde_json::from_slice(&successful(response).ok()?.0.body).ok()
    }

    fn is_undone(&self, change: &Change, found: Option<u64>) -> bool {
        let Some(number) = change.number else { return found.is_some() };
        let writes = self.writes.borrow();
        // A write that its client has given up may take effect after a later one.
        let is_late = |it| writes.get(&change.name).is_some_and(|all| !all.is_acknowledged(it));
        found.is_none_or(|it| it < number && !is_late(it))
    }

    /// Whether the change or its folder is listed as lost, or a restore has undone it. No restore undoes a revocation.
    fn is_explained(&self, change: &Change, listed: &[LostChange]) -> bool {
        let is_listed = |it: &LostChange| {
            it.name == change.name && it.is_deletion == change.number.is_none()
                || it.kind == "folder" && change.name.starts_with(&it.name)
        };
        // The backup may come from a copy, which lacks even earlier writes.
        let is_restored = |it: &Range<Duration>| change.time.start <= it.end;
        listed.iter().any(is_listed)
            || change.number.is_some() && self.operator.borrow().restores.iter().any(is_restored)
    }
}

/// Whether each datacenter answers, and has a complete copy from the same epoch.
fn have_agreed(all: &[Option<Reached>]) -> bool {
    let Some(Some(first)) = all.first() else { return false };
    let agrees = |it: &Status| {
        it.is_complete && it.has_epoch_of(&first.status) && it.folders == first.status.folders
    };
    all.iter().all(|it| it.as_ref().is_some_and(|it| agrees(&it.status)))
}

/// The WAN pool finds a server again within about a minute.
const SETTLE_MAX: Duration = Duration::from_secs(90);

const READ_MAX: Duration = Duration::from_secs(3);
