//! A light agent: it subscribes at a server as a client agent does, but keeps only the indexes of its views.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout_at};
use tribune_base::id::{ClusterId, Index, ServerId};
use tribune_base::rng::Rng;
use tribune_base::time::Duration;
use tribune_core::rpc::{Call, CallId, Frame, Reply, RpcError};
use tribune_core::subscription::{Delivery, HOLD, LEASE, Poll, Renewal, Updates, ViewId, Wanted};
use tribune_io::clock::Clock;
use tribune_io::entropy;
use tribune_io::net::TokioNet;
use tribune_io::rpc::{CallResult, Limits, Pool, Preamble, Rpc};
use tribune_state::excerpt::Subject;

use super::{Fleet, FleetError};

/// The connections of one agent to one server. Dropping it closes them.
pub(super) struct Line {
    pool: Pool<TokioNet>,
    results: mpsc::UnboundedReceiver<CallResult>,
    server: Arc<str>,
    last_call: u64,
}

/// One agent of the fleet.
pub(super) struct Agent {
    fleet: Arc<Fleet>,
    number: usize,
    /// For each view: its service, and the index of its last update.
    views: Vec<(usize, Index)>,
    cluster: Option<ClusterId>,
    through: Index,
    /// Each update so far.
    pub(super) receipts: Vec<Receipt>,
}

/// The service of an update, the index of its health, and when it has arrived.
pub(super) type Receipt = (usize, Index, Instant);

/// Reports that an agent has all its views.
pub(super) type Reports = mpsc::UnboundedSender<()>;

impl Line {
    /// Agents with consecutive numbers use different servers.
    pub(super) fn new(fleet: &Fleet, number: usize) -> Self {
        let id = u128::from_le_bytes(entropy::secret());
        let rpc = Rpc::new(Preamble::new(ServerId(id), &fleet.datacenter), Limits::default());
        let (sender, results) = mpsc::unbounded_channel();
        let server = Arc::clone(&fleet.servers[number % fleet.servers.len()]);
        Self { pool: Pool::new(TokioNet, rpc, id as u64, sender), results, server, last_call: 0 }
    }

    /// Makes a call, and waits for its result until `deadline`. The result of a cancelled one is ignored.
    pub(super) async fn call(&mut self, call: Call, deadline: Instant) -> Result<Reply, RpcError> {
        self.last_call += 1;
        let (id, channel) = (CallId(self.last_call), call.channel());
        let wait_ms = (deadline - Instant::now()).as_millis().try_into().unwrap_or(u32::MAX);
        self.pool.send(&self.server, channel, &Frame::Request { id, wait_ms, call });
        loop {
            match timeout_at(deadline, self.results.recv()).await {
                Ok(Some((of, result))) if of == id => return result,
                Ok(Some(_)) => {}
                Ok(None) | Err(_) => return Err(RpcError::DeadlineExceeded),
            }
        }
    }
}

impl Agent {
    pub(super) fn new(fleet: Arc<Fleet>, number: usize) -> Self {
        let views = fleet.watched_by(number).map(|it| (it, Index(0))).collect();
        Self { fleet, number, views, cluster: None, through: Index(0), receipts: Vec::new() }
    }

    /// Follows the views. After each change of `round`, it connects again, to the next server. Ends with `round`.
    pub(super) async fn run(mut self, mut round: watch::Receiver<usize>, reports: Reports) -> Self {
        let (mut server, mut reports_to) = (self.number, Some(&reports));
        loop {
            let mut line = Line::new(&self.fleet, server);
            server += 1;
            let changed = tokio::select! {
                changed = round.changed() => changed,
                error = self.follow(&mut line, &mut reports_to) => {
                    let is_passing = matches!(error, FleetError::Rpc(it) if !it.is_final());
                    *self.fleet.last_failure.lock().expect("no code panics with the lock") = Some(error);
                    // A real agent tries the next server at once, and pauses after all have failed.
                    let pause = if is_passing { RETRY } else { HOLD };
                    match timeout_at(Instant::now() + pause, round.changed()).await {
                        Ok(changed) => changed,
                        Err(_) => continue,
                    }
                }
            };
            if changed.is_err() {
                return self;
            }
            reports_to = Some(&reports);
        }
    }

    /// Polls until that fails. Reports once that the agent has all its views.
    async fn follow(&mut self, line: &mut Line, reports: &mut Option<&Reports>) -> FleetError {
        let (mut sequence, mut is_held, mut rng) = (0, false, Rng::new(self.number as u64));
        let (clock, mut renewal) = (Clock::start(), Renewal::default());
        let mut unreported: BTreeSet<usize> = (0..self.views.len()).collect();
        loop {
            sequence += 1;
            let hold =
                if is_held { renewal.hold(clock.now()).unwrap_or(HOLD) } else { Duration::ZERO };
            let poll = self.poll(sequence, hold, &unreported);
            let deadline = Instant::now() + poll.hold + self.fleet.run.flags.timeout;
            let confirm_at =
                Instant::now() + if poll.is_renewal() { hold + Renewal::GRACE } else { LEASE };
            let result = tokio::select! {
                result = line.call(Call::Poll(Box::new(poll)), deadline) => result,
                () = sleep_until(confirm_at), if is_held && self.fleet.run.flags.confirm => {
                    let now = clock.now();
                    renewal.on_lookup(now, now, &mut rng);
                    is_held = false;
                    continue;
                }
            };
            let updates = match updates_of(result) {
                Ok(updates) => updates,
                Err(error) => return error,
            };
            unreported = self.apply(&updates);
            is_held = updates.is_complete;
            if let Some(reports) = reports.take_if(|_| updates.is_complete) {
                _ = reports.send(());
            }
        }
    }

    fn poll(&self, sequence: u64, hold: Duration, unreported: &BTreeSet<usize>) -> Poll {
        let wanted = |&view: &usize| {
            let (service, known) = self.views[view];
            Wanted {
                id: ViewId(view as u64),
                known: if known == Index(0) { known } else { known.max(self.through) },
                subject: Subject::Service(self.fleet.name(service).into()),
                token: self.fleet.token(),
            }
        };
        Poll {
            sequence,
            is_first: sequence == 1,
            hold,
            cluster: self.cluster,
            floor: self.views.iter().map(|it| it.1).fold(self.through, Index::max),
            missed: None,
            views: unreported.iter().map(wanted).collect(),
            dropped: Vec::new(),
        }
    }

    /// Returns the views that have changed.
    fn apply(&mut self, updates: &Updates) -> BTreeSet<usize> {
        let (now, mut changed) = (Instant::now(), BTreeSet::new());
        for it in &updates.changed {
            if let Some((service, known)) = self.views.get_mut(it.id.0 as usize) {
                *known = it.update.at;
                self.receipts.push((*service, it.update.version(), now));
                changed.insert(it.id.0 as usize);
            }
        }
        self.cluster = updates.cluster;
        if updates.is_complete {
            self.through = updates.index;
        }
        changed
    }
}

fn updates_of(result: Result<Reply, RpcError>) -> Result<Updates, FleetError> {
    let Reply::Delivery(delivery) = result? else { return Err(RpcError::Unsupported.into()) };
    match *delivery {
        Delivery::Updates(updates) if updates.refused.is_empty() => Ok(updates),
        Delivery::Updates(_) => Err(FleetError::Refused),
        Delivery::Unknown | Delivery::Diverged => Err(RpcError::ConnectionLost.into()),
    }
}

const RETRY: Duration = Duration::from_millis(250);
