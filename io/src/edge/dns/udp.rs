//! DNS over UDP.

mod socket;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use socket::{Asked, Route};
use tokio::task::JoinSet;
use tracing::debug;
use tribune_api::agent::Timer;
use tribune_core::admission::SLOW_READ;

use super::costly::Cost;
use super::count::QuestionCounter;
use super::exchange::{LocalResponse, evaluate, resolve};
use super::responder::Responder;
use super::source::Source;
use super::wire::{ReceivedQuestion, Transport, caller_at};
use crate::handle::AgentHandle;
pub(super) use socket::Socket;
pub use socket::Wildcard;

/// Answers the packets that arrive at `socket`, without end.
pub(super) async fn serve<U: Socket, S: Source>(socket: U, mut responder: Responder<S>) {
    let (socket, mut tasks) = (Arc::new(socket), JoinSet::new());
    let mut packet = vec![0; PACKET_LEN_MAX];
    let mut responses = vec![(Vec::new(), SocketAddr::from(([0; 4], 0))); BATCH_MAX];
    // Single questions are measured only after a slow batch, and while others wait for their turns.
    let (source, mut was_slow) = (Arc::clone(responder.source()), false);
    loop {
        let mut first = Some(receive(&*socket, &mut packet).await);
        let (start, mut count, mut ready) = (source.agent().map(AgentHandle::now), 0, 0);
        let (mut asked, counter) = (Asked::default(), QuestionCounter::new(&*source));
        while tasks.try_join_next().is_some() {}
        let measures = was_slow || !tasks.is_empty();
        // Packets often arrive in bursts, whose responses need only one system call.
        for _ in 0..BATCH_MAX {
            let Some((len, route)) = first.take().or_else(|| socket.try_receive(&mut packet).ok())
            else {
                break;
            };
            count += 1;
            if route.asked() != asked {
                send_all(&*socket, &responses[..ready], asked).await;
                (asked, ready) = (route.asked(), 0);
            }
            let from = route.client;
            let (packet, (response, to)) = (&packet[..len], &mut responses[ready]);
            response.clear();
            let mut answer_later = |begun| {
                let question = ReceivedQuestion::new(packet, Transport::Udp, from);
                spawn_answer(&mut tasks, &source, Arc::clone(&socket), asked, question, begun);
            };
            let cost = if measures { Cost::of(&*source, packet) } else { Cost::UNKNOWN };
            if cost.is_high() {
                answer_later(None);
                continue;
            }
            let compute =
                || responder.respond(packet, Transport::Udp, &caller_at(from), None, response);
            match (cost.measure(compute), responder.elsewhere()) {
                (false, _) => counter.count(from.ip(), packet, &[]),
                (true, elsewhere @ Some(_)) => {
                    answer_later(Some(LocalResponse {
                        body: Bytes::copy_from_slice(response),
                        elsewhere,
                    }));
                }
                (true, None) => {
                    counter.count(from.ip(), packet, response);
                    (*to, ready) = (from, ready + 1);
                }
            }
        }
        send_all(&*socket, &responses[..ready], asked).await;
        // Read the clock once for each batch, and record the average time of its questions.
        if let (Some(agent), Some(start)) = (source.agent(), start) {
            let time = agent.now().since(start);
            agent.meter().time_all(Timer::DnsQuery, time / count, count.into());
            was_slow = SLOW_READ <= time;
        }
    }
}

/// Starts a task that answers a costly question, or one that has `begun` and goes on elsewhere, so that other
/// questions do not wait. Drops the question if there are too many such tasks.
fn spawn_answer<U: Socket, S: Source>(
    tasks: &mut JoinSet<()>,
    source: &Arc<S>,
    socket: Arc<U>,
    asked: Asked,
    question: ReceivedQuestion,
    begun: Option<LocalResponse>,
) {
    // Costly questions leave room for the others.
    if FORWARDS_MAX / if begun.is_some() { 1 } else { 2 } <= tasks.len() {
        return QuestionCounter::new(&**source).count(question.from.ip(), &question.packet, &[]);
    }
    let source = Arc::clone(source);
    tasks.spawn(async move {
        let first = match begun {
            Some(first) => first,
            None => evaluate(&source, &question, None).await,
        };
        let response = resolve(&*source, &question, first).await.body;
        QuestionCounter::new(&*source).count(question.from.ip(), &question.packet, &response);
        if !response.is_empty() {
            send_all(&*socket, &[(response.into(), question.from)], asked).await;
        }
    });
}

/// Waits for a packet, and returns its length and its route.
async fn receive<U: Socket>(socket: &U, packet: &mut [u8]) -> (usize, Route) {
    loop {
        match socket.receive(packet).await {
            Ok(received) => return received,
            Err(error) => debug!(%error, "cannot receive a DNS question"),
        }
        tokio::time::sleep(ERROR_PAUSE).await;
    }
}

/// Sends responses together. An error is only logged, because clients repeat a question that gets no response.
async fn send_all<U: Socket>(socket: &U, mut responses: &[(Vec<u8>, SocketAddr)], asked: Asked) {
    while let [(_, to), ..] = responses {
        let sent = socket.respond(responses, asked).await;
        let sent = sent.inspect_err(|error| debug!(%error, %to, "cannot send a DNS response"));
        responses = &responses[sent.unwrap_or(1).max(1)..];
    }
}

/// The maximum number of questions from one UDP socket that wait for other agents or recursors. The server
/// drops further ones.
const FORWARDS_MAX: usize = 1_024;

/// The maximum length of a question. The end of a longer packet is lost, and the rest is rejected as
/// malformed.
const PACKET_LEN_MAX: usize = 4_096;

/// The maximum number of packets to answer before other tasks on this thread may run.
const BATCH_MAX: usize = 64;

/// The pause after an error, because an immediate attempt would fail too.
const ERROR_PAUSE: Duration = Duration::from_millis(100);
