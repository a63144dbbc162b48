//! Instances whose health is unknown, because the bridge or the Kubernetes sync that writes them is gone.
//!
//! After some minutes, each gets a critical check, but only while its service has a usable instance whose health is known.
//! So a dead instance gets no calls that another one can take, and a stopped writer takes no service down. A check is an
//! ordinary row, so all interfaces and all releases obey it.

use std::collections::{BTreeMap, BTreeSet};

use tribune_api::diagnosis::{COPY_NOTE, written_nodes};
use tribune_base::time::{Duration, Instant};
use tribune_state::catalog::{Check, Deregistration, Registration, Service, Status};
use tribune_state::{Command, Reader};

use super::LeaderContext;

/// What the leader remembers. A new leader waits again before it adds checks, and keeps those that exist.
#[derive(Debug, Default)]
pub(super) struct UnknownHealth {
    /// The nodes without a writer, and since when the leader waits to add checks to each.
    waiting: BTreeMap<String, Instant>,
    next_review: Instant,
}

impl UnknownHealth {
    /// Adds and removes checks, if a review is due. Call this every few seconds.
    pub(super) fn review(&mut self, leader: &mut LeaderContext<'_>) {
        let (now, state) = (leader.cx.now(), leader.replica.view());
        if now < self.next_review {
            return;
        }
        let (rows, nodes) = (state.all(), Vec::from_iter(written_nodes(state)));
        let gone = BTreeSet::from_iter(nodes.iter().filter(|it| it.2).map(|it| &*it.0.name));
        self.waiting.retain(|it, _| gone.contains(&**it));
        let (mut commands, mut has_checks, mut known) = (Vec::new(), false, BTreeMap::new());
        for (node, _, is_gone) in nodes {
            let since = is_gone.then(|| *self.waiting.entry(node.name.clone()).or_insert(now));
            let may_add = since.is_some_and(|it| it + GRACE <= now);
            for service in rows.node_services(&node.name).1.into_iter().flat_map(|it| it.services) {
                let id = format!("{CHECK_PREFIX}{}", service.id);
                let has_check = rows.node_check(&node.name, &id).is_some();
                let is_replaced = is_gone
                    && *known
                        .entry(&service.name)
                        .or_insert_with(|| has_known_instance(rows, &service.name, &gone));
                if has_check && !is_replaced {
                    let removal = Deregistration {
                        node: node.name.clone(),
                        check_id: id,
                        ..Deregistration::default()
                    };
                    commands.push(Command::from(removal));
                } else if !has_check && is_replaced && may_add {
                    commands.push(critical_check(&node.name, service, id).into());
                    // A bridge that runs without its session removes the check at once.
                    self.waiting.insert(node.name.clone(), now);
                }
                has_checks |= has_check;
            }
        }
        if !has_checks && commands.is_empty() {
            self.next_review = now + INTERVAL;
        }
        for entry in commands.chunks(ENTRY_COMMANDS_MAX) {
            // A later review finds what is missing.
            _ = leader.propose(entry.to_vec());
        }
    }
}

/// Whether a service has a usable instance outside of the nodes whose writer is `gone`.
fn has_known_instance(rows: Reader<'_>, service: &str, gone: &BTreeSet<&str>) -> bool {
    rows.statuses(service)
        .any(|(it, status)| status != Status::Critical && !gone.contains(&*it.node.name))
}

fn critical_check(node: &str, service: &Service, id: String) -> Registration {
    let check = Check {
        node: node.to_owned(),
        id,
        name: "Health is known".to_owned(),
        status: Status::Critical,
        notes: COPY_NOTE.to_owned(),
        output: "The bridge or the Kubernetes sync that writes this instance is not running."
            .to_owned(),
        service_id: service.id.clone(),
        ..Check::default()
    };
    Registration {
        node: node.to_owned(),
        checks: vec![check],
        skip_node_update: true,
        ..Registration::default()
    }
}

const CHECK_PREFIX: &str = "tribune-unknown:";

/// How long a writer may be gone, as for its restart or a standby's start.
const GRACE: Duration = Duration::from_mins(3);

/// The time between two reviews while no instance has such a check. A review visits all instances that have a writer.
const INTERVAL: Duration = Duration::from_secs(30);

const ENTRY_COMMANDS_MAX: usize = 500;
