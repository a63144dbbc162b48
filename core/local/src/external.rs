//! The checks of external nodes, which have no agent. The leader runs them.
//!
//! Their definitions and results are in the catalog, so the next leader continues without a handover. Each
//! write is conditional: a late result never restores or overwrites what a client has changed.
//!
//! A new leader reads the definitions of all nodes. From then on, it reads only the nodes in the catalog's change log.
//!
//! At most 256 checks run at once. Without a leader, the last results stay.

use std::collections::{BTreeMap, BTreeSet};

use tribune_base::id::Index;
use tribune_base::rng::Rng;
use tribune_base::time::{Duration, Instant};
use tribune_state::catalog::{Row, RowName, SERF_HEALTH};
use tribune_state::{Check, Command, Definition, Node, Snapshot, Status, txn};

use crate::check::{OUTPUT_PREFIX_MAX, truncate};
use crate::config::Config;
use crate::definition::{CheckDefinition, CheckKind, CheckSpec};
use crate::output::{CheckOutcome, RunId};

/// The schedule of all external checks during one leadership.
#[derive(Debug)]
pub struct ExternalChecks {
    config: Config,
    rng: Rng,
    checks: BTreeMap<CheckName, Scheduled>,
    /// Invariant: each of `checks` is either here or in `runs`, once.
    timers: BTreeSet<(Instant, CheckName)>,
    runs: BTreeMap<RunId, CheckName>,
    issued: u32,
    term: u64,
    /// The index of the state from which `checks` was read. `None`: it was not read yet.
    scanned: Option<Index>,
    scan_due: Instant,
}

/// The name of a node in lower case, and the id of one of its checks.
type CheckName = (String, String);

#[derive(Debug)]
struct Scheduled {
    /// The time in `timers`, unless the check is running.
    due: Instant,
    definition: Definition,
    spec: CheckSpec,
    interval: Duration,
    timeout: Duration,
    critical_since: Option<Instant>,
    /// From then on, a new output is written even without a new status.
    output_due: Instant,
}

impl RunId {
    /// Whether the run belongs to [`ExternalChecks`], and not to the agent's own checks.
    pub const fn is_external(self) -> bool {
        self.0 & EXTERNAL != 0
    }
}

impl ExternalChecks {
    /// The schedule of the leader of `term`. It ignores the runs of earlier terms.
    pub fn new(config: Config, term: u64, now: Instant) -> Self {
        Self {
            config,
            rng: Rng::stream(term, "external"),
            checks: BTreeMap::new(),
            timers: BTreeSet::new(),
            runs: BTreeMap::new(),
            issued: 0,
            term,
            scanned: None,
            scan_due: now,
        }
    }

    /// Returns the next run that is due, with its timeout. Report its end to [`checked`](Self::checked).
    pub fn poll_run(
        &mut self,
        now: Instant,
        state: &Snapshot,
    ) -> Option<(RunId, CheckSpec, Duration)> {
        if self.scan_due <= now {
            self.scan(now, state);
        }
        if now < self.poll_timeout() {
            return None;
        }
        let (_, name) = self.timers.pop_first()?;
        self.issued = self.issued.wrapping_add(1);
        let run = RunId(EXTERNAL | self.term << 32 | u64::from(self.issued));
        let check = &self.checks[&name];
        self.runs.insert(run, name);
        Some((run, check.spec.clone(), check.timeout))
    }

    /// Handles the result of a run, and returns the change of the catalog, if one is necessary. If that is not
    /// committed, the next run repeats it.
    pub fn checked(
        &mut self,
        now: Instant,
        run: RunId,
        outcome: &CheckOutcome,
        state: &Snapshot,
    ) -> Option<Command> {
        let name = self.runs.remove(&run)?;
        let check = self.checks.get_mut(&name).expect("each run belongs to a check");
        check.due = now + check.interval;
        let row = state.all().node_check(&name.0, &name.1);
        self.timers.insert((check.due, name));
        let row = row?;
        if row.definition.as_deref() != Some(&check.definition) {
            return None;
        }
        let status = outcome.status;
        let since = check.critical_since.filter(|_| row.status == status).unwrap_or(now);
        check.critical_since = (status == Status::Critical).then_some(since);
        let after = check.definition.deregister_critical_service_after;
        if status == Status::Critical
            && !row.is_of_node()
            && !after.is_zero()
            && after.max(self.config.deregister_after_min) < now.since(since)
        {
            let row = RowName::Service { node: row.node.clone(), id: row.service_id.clone() };
            let cas = Some(state.all().catalog_row(&row)?.modify());
            return Some(txn::Command::Remove { row, cas }.into());
        }
        let output = if self.config.discard_check_output { "" } else { &outcome.output };
        let output = truncate(output, self.config.output_max + OUTPUT_PREFIX_MAX);
        if status == row.status && (output == row.output || now < check.output_due) {
            return None;
        }
        check.output_due = now + self.config.check_update_interval;
        let new = Check { status, output, ..row.clone() };
        Some(txn::Command::Put { row: Row::Check(new.into()), cas: Some(row.modify) }.into())
    }

    /// When to call [`poll_run`](Self::poll_run).
    pub fn poll_timeout(&self) -> Instant {
        let next = self.timers.first().filter(|_| self.runs.len() < RUNS_MAX);
        next.map_or(self.scan_due, |it| it.0.min(self.scan_due))
    }

    /// Takes over the definitions of the nodes that have changed.
    fn scan(&mut self, now: Instant, state: &Snapshot) {
        self.scan_due = now + SCAN_INTERVAL;
        for node in self.changed_nodes(state) {
            self.scan_node(now, &node, state);
        }
        self.scanned = Some(state.index());
    }

    /// The nodes whose definitions may differ from the schedule, in lower case.
    fn changed_nodes(&self, state: &Snapshot) -> BTreeSet<String> {
        let log = state.catalog_changes();
        if let Some(scanned) =
            self.scanned.filter(|it| log.covers(*it) && state.restored_at() <= *it)
        {
            return log.back_to(scanned).map(|it| it.node_name().to_ascii_lowercase()).collect();
        }
        let marked = state.all().nodes().1.filter(|it| is_marked(it));
        let scheduled = self.checks.keys().map(|(node, _)| node.clone());
        marked.map(|it| it.name.to_ascii_lowercase()).chain(scheduled).collect()
    }

    fn scan_node(&mut self, now: Instant, node: &str, state: &Snapshot) {
        let mut wanted = definitions(node, state);
        let of_node = (node.to_owned(), String::new())..(format!("{node}\0"), String::new());
        let outdated = self.checks.extract_if(of_node, |(_, id), it| {
            let is_current = wanted.get(&**id) == Some(&&it.definition);
            if is_current {
                wanted.remove(&**id);
            }
            !is_current
        });
        for (name, check) in outdated {
            if !self.timers.remove(&(check.due, name.clone())) {
                self.runs.retain(|_, it| *it != name);
            }
        }
        for (id, definition) in wanted {
            let kind = over_network(definition.clone()).kind(self.config.output_max);
            let Ok(CheckKind::Probe { spec, interval, timeout }) = kind else { continue };
            let (interval, timeout) =
                (interval.max(self.config.check_interval_min), timeout.min(TIMEOUT_MAX));
            let (due, name) = (now + self.rng.up_to(interval), (node.to_owned(), id.to_owned()));
            self.timers.insert((due, name.clone()));
            let definition = definition.clone();
            self.checks.insert(
                name,
                Scheduled {
                    due,
                    definition,
                    spec,
                    interval,
                    timeout,
                    critical_since: None,
                    output_due: now,
                },
            );
        }
    }
}

fn is_marked(node: &Node) -> bool {
    node.meta.as_ref().and_then(|it| it.get("external-node")).is_some_and(|it| it == "true")
}

/// The definitions of a node by the ids of their checks, if it is marked as external and has no agent.
fn definitions<'a>(node: &str, state: &'a Snapshot) -> BTreeMap<&'a str, &'a Definition> {
    let rows = state.all();
    if !rows.node(node).1.is_some_and(is_marked) || rows.node_check(node, SERF_HEALTH).is_some() {
        return BTreeMap::new();
    }
    let checks = rows.node_checks(node).1.into_iter();
    checks.filter_map(|it| Some((&*it.id, it.definition.as_deref()?))).collect()
}

/// The fields of a definition that describe a request over the network. The others are left out, because a
/// client of the catalog must never start a program on a server.
fn over_network(it: Definition) -> CheckDefinition {
    CheckDefinition {
        http: it.http,
        method: it.method,
        header: it.header,
        body: it.body,
        disable_redirects: it.disable_redirects.unwrap_or_default(),
        tcp: it.tcp,
        tcp_use_tls: it.tcp_use_tls.unwrap_or_default(),
        udp: it.udp,
        grpc: it.grpc,
        grpc_use_tls: it.grpc_use_tls,
        h2ping: it.h2ping.unwrap_or_default(),
        h2ping_use_tls: it.h2ping_use_tls,
        tls_skip_verify: it.tls_skip_verify,
        tls_server_name: it.tls_server_name.unwrap_or_default(),
        interval: if it.interval.is_zero() { INTERVAL_DEFAULT } else { it.interval },
        timeout: it.timeout,
        output_max_size: it.output_max_size.try_into().unwrap_or_default(),
        ..CheckDefinition::default()
    }
}

/// The bit that marks the runs of external checks.
const EXTERNAL: u64 = 1 << 63;
/// The maximum number of runs in progress. Further checks wait.
const RUNS_MAX: usize = 256;
/// The longest run, so that checks without a response cannot delay the others for long.
const TIMEOUT_MAX: Duration = Duration::from_secs(30);
const INTERVAL_DEFAULT: Duration = Duration::from_secs(30);
const SCAN_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
