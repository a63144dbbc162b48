//! The connections and streams of xDS clients: HTTP/2, and the headers and trailers of gRPC.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use h2::server::{Builder, SendResponse};
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::debug;
use tribune_api::error::Error;
use tribune_api::memory::{CONNECTION_LEN, Purpose, Rank};
use tribune_api::traffic::{Origin, Protocol, RequestInfo};
use tribune_base::secret::Secret;
use tribune_base::time::Duration;
use tribune_core::admission::Claim;
use tribune_xds::{Code, End, PATH, Requests, StreamId, Subscriber};

use super::authority::with_plain_authority;
use super::server::Server;
use crate::accept::Acceptor;
use crate::admission::Reservation;
use crate::edge::traffic::OpenRequest;
use crate::net::{Listener, Stream};

/// Accepts and serves connections until `stop` is true. Clients then keep their endpoints, and connect again.
pub async fn listen<L>(listener: L, server: Arc<Server>, mut stop: watch::Receiver<bool>)
where
    L: Listener,
    L::Stream: Stream,
{
    let mut acceptor = Acceptor::new(listener, "xDS");
    while let Some((stream, from)) = acceptor.next_until(&mut stop).await {
        let budget = server.api.agent.budget();
        let len = (2 + usize::from(L::HAS_TLS)) * CONNECTION_LEN;
        let reservation = budget.try_reserve(Claim::urgent(Purpose::Connections, len));
        // The spare connections are for short requests of operators.
        let admitted = server.connections.admit(from.ip()).ok().filter(|it| !it.is_spare);
        let (Ok(reservation), Some(admitted)) = (reservation, admitted) else {
            let problem = "it is refused, because its address or the agent has too many";
            server.warn(&format!("a connection from {}", from.ip()), problem);
            continue;
        };
        let stream: Pin<Box<dyn Stream>> = match from.port() {
            0 => Box::pin(with_plain_authority(stream)),
            _ => Box::pin(stream),
        };
        let serving = serve(stream, from, Arc::clone(&server));
        acceptor.spawn(async move {
            if let Err(error) = serving.await {
                debug!(%from, %error, "an xDS connection failed");
            }
            drop((reservation, admitted));
        });
    }
}

async fn serve(
    stream: Pin<Box<dyn Stream>>,
    from: SocketAddr,
    server: Arc<Server>,
) -> Result<(), h2::Error> {
    let handshake = Builder::new()
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(CONNECTION_LEN as u32)
        .max_send_buffer_size(CONNECTION_LEN)
        .handshake(stream);
    let Ok(connection) = timeout(IDLE_MAX, Box::pin(handshake)).await else { return Ok(()) };
    let (mut connection, mut streams) = (Box::new(connection?), JoinSet::new());
    loop {
        tokio::select! {
            biased;
            _ = streams.join_next(), if !streams.is_empty() => {}
            accepted = connection.accept() => {
                let Some((request, respond)) = accepted.transpose()? else { return Ok(()) };
                streams.spawn(answer(request, respond, from, &server));
            }
            () = sleep(IDLE_MAX), if streams.is_empty() => return Ok(()),
        }
    }
}

/// Sends the head of the response, and returns the rest of the work.
fn answer(
    request: http::Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    from: SocketAddr,
    server: &Arc<Server>,
) -> impl Future<Output = ()> + use<> {
    let (is_served, token) = (request.uri().path() == PATH, token(request.headers()));
    let (mut input, server) = (request.into_body(), Arc::clone(server));
    let mut head = http::Response::new(());
    head.headers_mut().insert("content-type", HeaderValue::from_static("application/grpc"));
    let output = respond.send_response(head, false).ok();
    async move {
        let Some(mut output) = output else { return };
        let Err(end) = match is_served {
            true => Open::new(&server, from, token).converse(&mut input, &mut output).await,
            false => Err(Some(End::of_other_method())),
        };
        let Some(End { code, message }) = end else { return };
        if ![Code::Ok, Code::Unavailable].contains(&code) {
            server.warn(&format!("a stream from {} ends", from.ip()), &message);
        }
        let message = utf8_percent_encode(&message, ESCAPED).to_string();
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", (code as u16).into());
        trailers.extend(HeaderValue::from_str(&message).map(|it| (GRPC_MESSAGE, it)));
        _ = output.send_trailers(trailers);
    }
}

fn token(headers: &HeaderMap) -> Option<Secret> {
    let text = |name| Some(String::from_utf8_lossy(headers.get(name)?.as_bytes()));
    let bearer = || {
        let value = text("authorization")?;
        let (scheme, token) = value.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| token.trim().to_owned())
    };
    text("x-consul-token").filter(|it| !it.is_empty()).map(Into::into).or_else(bearer).map(Secret)
}

/// A stream while the machine knows it.
struct Open<'a> {
    server: &'a Arc<Server>,
    id: StreamId,
    from: SocketAddr,
    token: Option<Secret>,
    wake: Arc<Notify>,
    requests: Requests,
    reservation: Reservation,
    /// What the stream follows, and its place in the traffic of the agent.
    counted: Option<(Subscriber, OpenRequest)>,
}

impl<'a> Open<'a> {
    fn new(server: &'a Arc<Server>, from: SocketAddr, token: Option<Secret>) -> Self {
        let wake = Arc::new(Notify::new());
        let id = server.step(|state| {
            state.last_stream += 1;
            state.streams.insert(StreamId(state.last_stream), Arc::clone(&wake));
            StreamId(state.last_stream)
        });
        let reservation = server.api.agent.budget().record(Purpose::Queries, 0);
        Self {
            server,
            id,
            from,
            token,
            wake,
            requests: Requests::default(),
            reservation,
            counted: None,
        }
    }

    /// Passes requests to the machine, and its updates to the client. Ends with `None` if the stream has broken.
    async fn converse(
        mut self,
        input: &mut RecvStream,
        output: &mut SendStream<Bytes>,
    ) -> Result<!, Option<End>> {
        let budget = self.server.api.agent.budget();
        let (mut shedding, mut may_be_due) = (budget.shedding(), false);
        self.reservation.grow_to(Rank::Urgent, STREAM_LEN).map_err(exhausted)?;
        loop {
            output.reserve_capacity(1);
            if may_be_due && output.capacity() != 0 {
                let update = self.server.lock().machine.poll_update(self.id);
                // The agent deregisters its own instances when it leaves. Its clients would get no further update.
                if self.server.api.agent.view().is_leaving {
                    return Err(Some(End::new(Code::Unavailable, "the agent is leaving")));
                }
                may_be_due = update.is_some();
                if let Some(mut update) = update {
                    let rank = Rank::of_len(update.len());
                    if !budget.hold(&mut update, Some(rank)) {
                        return Err(exhausted(budget.refuse(Purpose::Answers)));
                    }
                    if let Some((_, open)) = &self.counted {
                        open.add_bytes(update.len());
                    }
                    output.send_data(update, false).map_err(|_| None)?;
                }
                continue;
            }
            let agent = &self.server.api.agent;
            let pause =
                self.server.lock().machine.poll_timeout(self.id).map(|it| it.since(agent.now()));
            tokio::select! {
                biased;
                _ = shedding.changed() => return Err(exhausted(budget.refuse(Purpose::Queries))),
                () = self.wake.notified() => may_be_due = true,
                () = sleep(pause.unwrap_or_default()), if pause.is_some() => {
                    self.server.lock().machine.on_timeout(agent.now(), self.id);
                    may_be_due = true;
                }
                room = poll_fn(|cx| output.poll_capacity(cx)), if may_be_due => {
                    room.ok_or(None)?.map_err(|_| None)?;
                }
                data = input.data() => {
                    let data = data.ok_or_else(|| End::new(Code::Ok, ""))?.map_err(|_| None)?;
                    _ = input.flow_control().release_capacity(data.len());
                    self.receive(&data)?;
                    may_be_due = true;
                }
            }
        }
    }

    fn receive(&mut self, data: &[u8]) -> Result<(), Option<End>> {
        let (requests, agent) = (self.requests.push(data)?, &self.server.api.agent);
        let (len, shared) = self.server.step(|state| {
            let (machine, client) = (&mut state.machine, (self.from, self.token.as_ref()));
            let before = machine.shared_len();
            requests
                .into_iter()
                .for_each(|it| machine.on_request(agent.now(), self.id, client, it));
            (machine.stream_len(self.id), machine.shared_len().saturating_sub(before))
        });
        // The stream that starts further queries needs room for them, although the server then counts them.
        let len = STREAM_LEN + len + self.requests.memory_len();
        self.reservation.grow_to(Rank::Urgent, len + shared).map_err(exhausted)?;
        self.reservation.resize(len);
        self.count();
        Ok(())
    }

    /// Counts the stream for the services that it follows now. A client confirms each change of these.
    fn count(&mut self) {
        let Some(subscriber) = self.server.lock().machine.subscriber(self.id) else { return };
        if self.counted.as_ref().is_some_and(|it| it.0 == subscriber) {
            return;
        }
        let info = RequestInfo {
            origin: Origin::Local,
            protocol: Protocol::Xds,
            // A Unix socket has no port.
            address: (self.from.port() != 0).then(|| self.from.ip()),
            token: subscriber.token.as_ref().map(Secret::borrowed),
            accessor: subscriber.accessor,
            program: &subscriber.program,
            targets: &subscriber.targets,
        };
        let open = OpenRequest::new(&self.server.api.agent, &info);
        self.counted = Some((subscriber, open));
    }
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.server.step(|state| {
            state.streams.remove(&self.id);
            state.machine.close(self.server.api.agent.now(), self.id);
        });
    }
}

fn exhausted(error: Error) -> Option<End> {
    Some(End::new(Code::ResourceExhausted, error.to_string()))
}

const GRPC_MESSAGE: http::HeaderName = http::HeaderName::from_static("grpc-message");
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

/// The streams of one connection. gRPC opens one for each name that a program dials, and waits if it may not.
const STREAMS_MAX: u32 = 4_096;

/// The memory of a stream and its task, without its names.
const STREAM_LEN: usize = 4 << 10;

/// How long a connection may be without a stream.
const IDLE_MAX: Duration = Duration::from_secs(30);
