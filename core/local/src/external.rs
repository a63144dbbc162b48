//! The checks of external nodes, which have no agent. The leader runs them.
//!
//! Their definitions and results are in the catalog, so the next leader continues without a handover. Each
//! write is conditional: a late result never restores or overwrites what a client has changed.

use std::collections::{BTreeMap, BTreeSet};

use tribune_base::id::Index;
use tribune_base::rng::Rng;
use tribune_base::time::{Duration, Instant};
use tribune_state::catalog::{Row, RowName, SERF_HEALTH, Topic};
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
    checks: BTreeMap<RowName, Scheduled>,
    /// Invariant: each of `checks` is either here or in `runs`, once.
    timers: BTreeSet<(Instant, RowName)>,
    runs: BTreeMap<RunId, RowName>,
    issued: u32,
    term: u64,
    /// The index of the catalog from which `checks` was read.
    scanned: Index,
    scan_due: Instant,
}

#[derive(Debug)]
struct Scheduled {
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
            scanned: Index(0),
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
        self.timers.insert((now + check.interval, name.clone()));
        let Some(Row::Check(row)) = state.all().catalog_row(&name) else { return None };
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
        let new = Check { status, output, ..Check::clone(&row) };
        Some(txn::Command::Put { row: Row::Check(new.into()), cas: Some(row.modify) }.into())
    }

    /// When to call [`poll_run`](Self::poll_run).
    pub fn poll_timeout(&self) -> Instant {
        let next = self.timers.first().filter(|_| self.runs.len() < RUNS_MAX);
        next.map_or(self.scan_due, |it| it.0.min(self.scan_due))
    }

    /// Takes over the definitions in the catalog, if it has changed.
    fn scan(&mut self, now: Instant, state: &Snapshot) {
        self.scan_due = now + SCAN_INTERVAL;
        let index = state.index_of(&Topic::All.into());
        if std::mem::replace(&mut self.scanned, index) == index {
            return;
        }
        let mut wanted = definitions(state);
        self.checks.retain(|name, it| wanted.get(name) == Some(&&it.definition));
        self.timers.retain(|(_, name)| self.checks.contains_key(name));
        self.runs.retain(|_, name| self.checks.contains_key(name));
        wanted.retain(|name, _| !self.checks.contains_key(name));
        for (name, definition) in wanted {
            let kind = over_network(definition.clone()).kind(self.config.output_max);
            let Ok(CheckKind::Probe { spec, interval, timeout }) = kind else { continue };
            let (interval, timeout) =
                (interval.max(self.config.check_interval_min), timeout.min(TIMEOUT_MAX));
            self.timers.insert((now + self.rng.up_to(interval), name.clone()));
            let definition = definition.clone();
            self.checks.insert(
                name,
                Scheduled {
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

/// The definitions on the nodes that are marked as external and have no agent.
fn definitions(state: &Snapshot) -> BTreeMap<RowName, &Definition> {
    let is_marked = |it: &&Node| {
        it.meta.as_ref().and_then(|it| it.get("external-node")).is_some_and(|it| it == "true")
    };
    let nodes =
        state.all().nodes().1.filter(is_marked).map(|it| state.all().node_checks(&it.name).1);
    let checks = nodes.filter(|checks| checks.iter().all(|it| it.id != SERF_HEALTH)).flatten();
    let name = |it: &Check| RowName::Check { node: it.node.clone(), id: it.id.clone() };
    checks.filter_map(|it| Some((name(it), it.definition.as_deref()?))).collect()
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
