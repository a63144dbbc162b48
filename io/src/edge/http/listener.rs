//! Admits the connections of HTTP clients, or tells them why not.

use std::net::SocketAddr;
use std::os::fd::RawFd;
use std::pin::Pin;
use std::sync::Arc;

use http::StatusCode;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, warn};
use tribune_api::memory::{CONNECTION_LEN, Purpose};
use tribune_base::time::Duration;
use tribune_core::admission::Claim;

use super::handler::handle;
use crate::accept::Acceptor;
use crate::admission::Reservation;
use crate::edge::api::{Api, HEAD_LEN};
use crate::http_server::{Connection, refusal};
use crate::limit::{Admitted, Refusal};
use crate::net::{Listener, Stream};
use crate::throttle::LogThrottle;

/// Accepts and serves connections until `stop` is true. Returns when all responses are sent.
pub async fn listen<L>(listener: L, api: Arc<Api>, mut stop: watch::Receiver<bool>)
where
    L: Listener,
    L::Stream: Stream,
{
    let (mut acceptor, throttle) = (Acceptor::new(listener, "HTTP"), LogThrottle::default());
    let (refusals, mut is_refusing) = (Arc::new(Semaphore::new(REFUSALS_MAX)), false);
    let surplus = api.connections.share(SURPLUS_MAX);
    while let Some((stream, from)) = acceptor.next_until(&mut stop).await {
        let mut admitted = match api.admit(from, L::HAS_TLS) {
            Err(Refusal::Agent) if !is_refusing => api.admit_later(from, L::HAS_TLS).await,
            admitted => admitted,
        };
        is_refusing = matches!(admitted, Err(Refusal::Agent));
        if is_refusing && throttle.is_due("") {
            warn!(
                "this agent refuses clients, because it has as many connections as its memory or its limit of \
                 open files allows; raise that limit"
            );
        }
        // A client in Go opens a connection for each request until it learns that they can share one. Its requests
        // would fail if the surplus were refused before that.
        let may_wait = L::HAS_TLS && matches!(admitted, Err(Refusal::Address));
        let waiting =
            may_wait.then(|| surplus.admit(from.ip()).ok().filter(|it| !it.is_spare)).flatten();
        let (api, refusals, stop) = (Arc::clone(&api), Arc::clone(&refusals), stop.clone());
        acceptor.spawn(async move {
            if let Some(waiting) = waiting {
                sleep(SURPLUS_PAUSE).await;
                drop(waiting);
                admitted = api.admit(from, true);
            }
            let is_spare = admitted.as_ref().map(|it| it.0.is_spare).map_err(|it| *it);
            let serving = run::<L>(stream, from, is_spare, api, stop);
            if admitted.is_ok() {
                serving.await;
            } else if let Ok(_permit) = refusals.try_acquire() {
                _ = timeout(REFUSAL_TIMEOUT, serving).await;
            }
        });
    }
    acceptor.drain().await;
}

/// Serves one connection, on the agent's thread while that is faster.
fn run<L: Listener<Stream: Stream>>(
    stream: L::Stream,
    from: SocketAddr,
    admitted: Result<bool, Refusal>,
    api: Arc<Api>,
    stop: watch::Receiver<bool>,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    let thread = api.agent.shared().edge.agent_thread.get().cloned();
    let socket = L::descriptor(&stream);
    let serve = move |stream| serve(stream, socket, from, L::HAS_TLS, admitted, api, stop);
    match (L::into_tcp(stream), thread) {
        (Ok(stream), Some(thread)) => {
            Box::pin(async move { thread.run(stream, |it| serve(Box::pin(it))).await })
        }
        (Ok(stream), None) => Box::pin(serve(Box::pin(stream))),
        (Err(stream), _) => Box::pin(serve(Box::pin(stream))),
    }
}

/// Serves one connection, which owns the `socket`. If it is `admitted`, that says whether it is spare.
pub(super) async fn serve(
    stream: Pin<Box<dyn Stream>>,
    socket: Option<RawFd>,
    from: SocketAddr,
    has_tls: bool,
    admitted: Result<bool, Refusal>,
    api: Arc<Api>,
    stop: watch::Receiver<bool>,
) {
    let handler = &|request, info| match admitted {
        Ok(_) => handle(request, socket, from, info, has_tls, Arc::clone(&api)),
        Err(Refusal::Address) => refusal(StatusCode::TOO_MANY_REQUESTS, OF_ADDRESS),
        Err(Refusal::Agent) => refusal(StatusCode::SERVICE_UNAVAILABLE, OF_AGENT),
    };
    let connection = Connection {
        handler,
        socket,
        budget: api.agent.budget(),
        timeouts: api.timeouts,
        head_len_max: api.head_len_max.clamp(*HEAD_LEN.start(), *HEAD_LEN.end()),
        date: api.date,
        is_spare: admitted.unwrap_or(true),
        stop,
    };
    if let Err(error) = connection.serve(stream).await {
        debug!(%from, ?error, "an HTTP connection failed");
    }
}

/// The place of a connection, and the reservation for its buffers of TLS.
type Place = (Admitted, Option<Reservation>);

impl Api {
    fn admit(&self, from: SocketAddr, has_tls: bool) -> Result<Place, Refusal> {
        let budget = self.agent.budget();
        let tls = has_tls
            .then(|| budget.try_reserve(Claim::urgent(Purpose::Connections, CONNECTION_LEN)));
        let has_room = tls
            .as_ref()
            .map_or_else(|| budget.ask(|it, _| it.ledger().admits_connection()), Result::is_ok);
        Ok((self.connections.admit_with(from.ip(), has_room)?, tls.and_then(Result::ok)))
    }

    /// Waits for a connection to end, and admits this one instead. Later clients wait in the queue of the listener.
    async fn admit_later(&self, from: SocketAddr, has_tls: bool) -> Result<Place, Refusal> {
        let (budget, start) = (self.agent.budget(), Instant::now());
        budget.on_crowded();
        loop {
            sleep(Duration::from_millis(2)).await;
            let may_wait = start.elapsed() < budget.ask(|it, now| it.connection_timeout(now.at));
            match self.admit(from, has_tls) {
                Err(Refusal::Agent) if may_wait => {}
                result => return result,
            }
        }
    }
}

const OF_ADDRESS: &str =
    "Your IP is issuing too many concurrent connections, please rate limit your calls\n";
const OF_AGENT: &str = "This agent has as many connections as its memory or its limit of open files allows: \
    close some, raise that limit, or ask another agent\n";

/// So many HTTPS connections beyond the limit of their address wait for this long, and are then admitted or refused.
const SURPLUS_MAX: usize = 1_000;
const SURPLUS_PAUSE: Duration = Duration::from_secs(1);

/// How long a refused client may take to send its request and read the response.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum number of refused clients that get a response at the same time. Others are disconnected without one.
const REFUSALS_MAX: usize = 16;
