//! Access to the agent from other tasks: a view for reads, and a queue for requests.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use arc_swap::{ArcSwap, Guard};
use tokio::sync::{Notify, mpsc, oneshot};
use tribune_api::diagnosis::has_lost_all_instances;
use tribune_api::error::Error;
use tribune_base::hash::fnv1a;
use tribune_base::id::{Index, Uuid};
use tribune_base::time::{Duration, Instant};
use tribune_core::security::Security;
use tribune_core::{Call, Input, Reply, RequestId, View, WriteOrder};
use tribune_state::catalog::Name;
use tribune_state::{federation, trust};

use crate::admission::MemoryBudget;
use crate::clock::Clock;
use crate::edge::cache::AnswerCache;
use crate::edge::protection::Protection;
use crate::edge::state::EdgeState;
use crate::entropy::Ids;
use crate::observe::meter::Meter;
use crate::observe::observer::Observer;
use crate::release::release;

/// A handle to an agent. It gives access to the agent's view, and sends the agent those requests that
/// the view cannot answer. Cheap to clone.
#[derive(Clone, Debug)]
pub struct AgentHandle {
    shared: Arc<Shared>,
}

/// The state that the driver and all handles share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) view: ArcSwap<View>,
    pub(crate) edge: EdgeState,
    pub(crate) clock: Clock,
    ids: Ids,
    pub(crate) meter: Meter,
    protection: Arc<Protection>,
    observer: Observer,
    next_id: AtomicU64,
    trust_changed: Notify,
    federation_changed: Notify,
    /// Follows the settings in the view. Only one task may wait for it.
    pub(crate) context_changed: Notify,
    pub(crate) messages: mpsc::UnboundedSender<ToAgent>,
}

/// A message in the agent's queue.
#[derive(Debug)]
pub(crate) enum ToAgent {
    /// A request. The agent's reply goes to `client`.
    Request {
        id: RequestId,
        call: Call,
        wait_max: Option<Duration>,
        order: WriteOrder,
        client: Client,
    },
    /// An input from another task, such as the result of its work.
    Report(Input),
    /// The answer was rendered again for these clients, and it equals the one that they already
    /// have.
    Unchanged { clients: Vec<(RequestId, Client)>, index: Index },
    /// Stops the agent as soon as the other agents can continue without it. Clients that still wait
    /// then receive an error, and the outcome of their writes is unknown.
    Stop,
}

/// The channel to the task that waits for the reply.
pub(crate) type Client = oneshot::Sender<Result<Reply, Error>>;

impl AgentHandle {
    /// Returns a handle and the queue that receives its requests. Readers see `view` until the agent
    /// has started.
    pub(crate) fn new(
        clock: Clock,
        ids: Ids,
        view: View,
        protection: Arc<Protection>,
    ) -> (Self, mpsc::UnboundedReceiver<ToAgent>) {
        let (messages, queue) = mpsc::unbounded_channel();
        let next_id = AtomicU64::new(0);
        let view = ArcSwap::from_pointee(view);
        let edge = EdgeState::new(clock, protection.budget());
        let shared = Shared {
            view,
            edge,
            clock,
            ids,
            meter: Meter::default(),
            trust_changed: Notify::new(),
            federation_changed: Notify::new(),
            context_changed: Notify::new(),
            observer: Observer::default(),
            protection,
            next_id,
            messages,
        };
        (Self { shared: Arc::new(shared) }, queue)
    }

    /// Returns the newest view. This neither blocks nor sends a message to another thread.
    pub fn view(&self) -> Guard<Arc<View>> {
        self.shared.view.load()
    }

    /// Returns the newest view and the time, for a decision that relies on the leader's lease. After a suspend, a request
    /// can get here before the agent's thread has ended that lease.
    pub fn leased_view(&self) -> (Guard<Arc<View>>, Instant) {
        let view = self.view();
        if view.relies_on_clock()
            && let Some((now, wall)) = self.shared.clock.both()
        {
            let ended = view.after_jump(now, wall);
            return (ended.map_or(view, |it| Guard::from_inner(Arc::new(it))), now);
        }
        (view, self.now())
    }

    /// Replaces the view.
    pub(crate) fn publish(&self, view: impl Into<Arc<View>>) {
        let view = view.into();
        let version = |it: &View| {
            let index = it.snapshot.index_of(&trust::Topic.into());
            (index, it.freshness.leads, it.freshness.current_as_of.is_some())
        };
        let (new_version, key_count) = (version(&view), view.snapshot.key_count());
        let context = Arc::as_ptr(&view.context);
        let record = |it: &View| it.snapshot.index_of(&federation::Topic.into());
        let new_record = record(&view);
        let old = self.shared.view.swap(view);
        if context != Arc::as_ptr(&old.context) {
            self.shared.context_changed.notify_one();
        }
        if new_version != version(&old) {
            self.shared.trust_changed.notify_one();
        }
        if new_record != record(&old) {
            self.shared.federation_changed.notify_one();
        }
        release(old, key_count);
    }

    /// Waits until the table [`trust`] or the role of this server has changed since the last call. Only one task
    /// may use this.
    pub async fn trust_changed(&self) {
        self.shared.trust_changed.notified().await;
    }

    /// The same for the record of the [`federation`].
    pub async fn federation_changed(&self) {
        self.shared.federation_changed.notified().await;
    }

    /// Reports the keys and certificates of this agent. Later calls see them.
    pub fn set_security(&self, security: Security) {
        // This fails only if the agent has stopped.
        let _ = self.shared.messages.send(ToAgent::Report(Input::Security(Box::new(security))));
    }

    /// Reports a request that only the permissive mode permits.
    pub(crate) fn tolerate(&self, text: String) {
        self.report(Input::Tolerated(text));
    }

    pub(crate) fn report(&self, input: Input) {
        // This fails only if the agent has stopped.
        let _ = self.shared.messages.send(ToAgent::Report(input));
    }

    /// A lookup has found no instance of this service. At a server, unknown names must not displace the others.
    pub(crate) fn on_missed(&self, view: &View, service: Name) {
        if !view.is_server || has_lost_all_instances(&view.snapshot, &service) {
            self.observer().on_missed(service);
        }
    }

    /// Passes such services on to a server.
    pub(crate) fn report_missed(&self, services: BTreeSet<Name>) {
        if !services.is_empty() {
            // This fails only if the agent has stopped.
            let _ = self.shared.messages.send(ToAgent::Report(Input::Missed(services)));
        }
    }

    /// Returns the cache of rendered answers.
    pub fn answers(&self) -> &AnswerCache {
        &self.shared.edge.answers
    }

    /// Returns the restrictions, the limits and the audit log.
    pub fn protection(&self) -> &Protection {
        &self.shared.protection
    }

    pub(crate) fn budget(&self) -> &MemoryBudget {
        self.shared.protection.budget()
    }

    /// Returns the counters of this process.
    pub fn meter(&self) -> &Meter {
        &self.shared.meter
    }

    /// Returns what this process has observed about itself.
    pub fn observer(&self) -> &Observer {
        &self.shared.observer
    }

    /// Returns the current time on the agent's clock.
    pub fn now(&self) -> Instant {
        self.shared.clock.now()
    }

    /// Returns an unpredictable id.
    pub(crate) fn new_id(&self) -> Uuid {
        self.shared.ids.draw()
    }

    /// Submits a call to the agent and waits for its reply. Dropping the future cancels the call.
    ///
    /// # Errors
    ///
    /// The call failed, or the agent is stopping.
    pub async fn submit(&self, call: Call) -> Result<Reply, Error> {
        self.submit_within(call, None, WriteOrder::Any).await
    }

    /// Submits a call like [`submit`](Self::submit), but at once. If another agent has forwarded the request, that agent
    /// waits for `wait_max`.
    pub(crate) fn submit_within(
        &self,
        call: Call,
        wait_max: Option<Duration>,
        order: WriteOrder,
    ) -> Submitted<'_> {
        let id = RequestId(self.shared.next_id.fetch_add(1, Ordering::Relaxed));
        let (changes, (client, reply)) = (call.changes(), oneshot::channel());
        let is_sent = self
            .shared
            .messages
            .send(ToAgent::Request { id, call, wait_max, order, client })
            .is_ok();
        Submitted { shared: Some(&self.shared), id, reply, changes, is_sent }
    }

    /// Returns a different number for each call, to spread load. The numbers are predictable, so do
    /// not use them for secrets.
    pub fn draw(&self) -> u64 {
        let count = self.shared.next_id.fetch_add(1, Ordering::Relaxed);
        fnv1a(&count.to_le_bytes())
    }

    /// Tells the agent to stop.
    pub fn stop(&self) {
        // This fails only if the agent has already stopped.
        let _ = self.shared.messages.send(ToAgent::Stop);
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }
}

/// The reply to a call. Dropping it cancels the call, unless the agent has replied.
pub(crate) struct Submitted<'a> {
    /// `None` after the reply.
    shared: Option<&'a Shared>,
    id: RequestId,
    reply: oneshot::Receiver<Result<Reply, Error>>,
    changes: bool,
    is_sent: bool,
}

impl Future for Submitted<'_> {
    type Output = Result<Reply, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let reply = ready!(Pin::new(&mut self.reply).poll(cx));
        let shared = self.shared.take();
        let is_server = || shared.is_some_and(|it| it.view.load().is_server);
        Poll::Ready(match reply {
            Ok(result) => result,
            Err(_) if !self.changes => Err(Error::ReadInterrupted),
            // A write that is in progress when the agent stops may already be on the disk.
            Err(_) if self.is_sent && is_server() => Err(Error::LeadershipLost),
            Err(_) if self.is_sent => Err(Error::WriteInterrupted),
            Err(_) => Err(Error::ShuttingDown),
        })
    }
}

impl Drop for Submitted<'_> {
    fn drop(&mut self) {
        if let Some(shared) = self.shared {
            let _ = shared.messages.send(ToAgent::Report(Input::Cancel(self.id)));
        }
    }
}

#[cfg(test)]
mod tests {
    use tribune_api::plan::{Consistency, Context};

    use super::*;

    #[test]
    fn a_published_lease_ends_when_the_wall_clock_jumps() {
        let (clock, hour) = (Clock::start(), Duration::from_hours(1));
        let view = View::new(Arc::new(Context::new("dc1", "n1")));
        let (agent, _queue) = AgentHandle::new(clock, Ids::seeded(1), view, Arc::default());
        let holds = |lease_until, jump_ms: i64| {
            let (now, wall) = clock.both().expect("the clock is that of the system");
            let mut view = View::clone(&agent.view());
            view.freshness.lease_until = Some(lease_until);
            view.started.0 =
                (wall.0 - now.since_start().as_millis() as u64).strict_sub_signed(jump_ms);
            agent.publish(view);
            let (view, now) = agent.leased_view();
            view.satisfies(now, Consistency::Default, None)
        };
        let end = clock.now() + hour;
        // A pause between the readings of the two clocks looks like a jump.
        assert!((0..3).any(|_| holds(end, 0)));
        assert!(!holds(end, 60_000) && !holds(end, -60_000));
        assert!(holds(Instant::NEVER, 60_000), "a lone voter needs no clock");
    }
}
