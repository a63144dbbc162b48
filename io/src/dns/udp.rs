//! DNS over UDP.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;
use tracing::debug;
use tribune_api::agent::Timer;
use tribune_api::dns::Elsewhere;

use super::{
    FORWARDS_MAX, ReceivedQuestion, Responder, Source, Transport, ask_elsewhere, caller_at, forward,
};
use crate::handle::AgentHandle;
use crate::net::Udp;

/// Answers the packets that arrive at `socket`, without end.
pub(super) async fn serve<U: Udp, S: Source>(socket: U, mut responder: Responder<S>) {
    let (socket, mut tasks) = (Arc::new(socket), JoinSet::new());
    let mut packet = vec![0; PACKET_LEN_MAX];
    let mut responses = vec![(Vec::new(), SocketAddr::from(([0; 4], 0))); BATCH_MAX];
    loop {
        let mut first = Some(receive(&*socket, &mut packet).await);
        let (start, mut count, mut ready) =
            (responder.source().agent().map(AgentHandle::now), 0, 0);
        // Packets often arrive in bursts, whose responses need only one system call.
        for _ in 0..BATCH_MAX {
            let Some((len, from)) = first.take().or_else(|| socket.try_recv(&mut packet).ok())
            else {
                break;
            };
            count += 1;
            let (packet, (response, to)) = (&packet[..len], &mut responses[ready]);
            response.clear();
            let answered =
                responder.respond(packet, Transport::Udp, &caller_at(from), None, response);
            match responder.elsewhere() {
                _ if !answered => {}
                Some(elsewhere) => {
                    let question = ReceivedQuestion::new(packet, Transport::Udp, from);
                    let fallback = Bytes::copy_from_slice(response);
                    let (source, socket) = (responder.source(), Arc::clone(&socket));
                    spawn_answer(&mut tasks, source, socket, (question, elsewhere, fallback));
                }
                None => (*to, ready) = (from, ready + 1),
            }
        }
        send_all(&*socket, &responses[..ready]).await;
        // Read the clock once for each batch, and record the average time of its questions.
        if let (Some(agent), Some(start)) = (responder.source().agent(), start) {
            let average = agent.now().since(start) / count;
            agent.meter().time_all(Timer::DnsQuery, average, count.into());
        }
    }
}

/// Starts a task that answers a question with the help of other agents or recursors, so that other questions
/// do not wait. Drops the question if there are too many such tasks.
fn spawn_answer<U: Udp, S: Source>(
    tasks: &mut JoinSet<()>,
    source: &Arc<S>,
    socket: Arc<U>,
    (question, elsewhere, fallback): (ReceivedQuestion, Elsewhere, Bytes),
) {
    while tasks.try_join_next().is_some() {}
    if FORWARDS_MAX <= tasks.len() {
        return;
    }
    let source = Arc::clone(source);
    tasks.spawn(async move {
        let response = ask_elsewhere(&source, &question, elsewhere, fallback).await;
        if !response.is_empty() {
            send(&*socket, &response, question.from).await;
        }
    });
}

/// Answers the packets that arrive at the `socket` of a client agent, without end. Forwards each to a server.
pub(super) async fn serve_forwarding<U: Udp, S: Source>(socket: U, source: Arc<S>) {
    let (socket, mut tasks) = (Arc::new(socket), JoinSet::new());
    let mut packet = vec![0; PACKET_LEN_MAX];
    loop {
        let (len, from) = receive(&*socket, &mut packet).await;
        while tasks.try_join_next().is_some() {}
        if FORWARDS_MAX <= tasks.len() {
            continue;
        }
        let question = ReceivedQuestion::new(&packet[..len], Transport::Udp, from);
        let (socket, source) = (Arc::clone(&socket), Arc::clone(&source));
        tasks.spawn(async move {
            let start = source.agent().map(AgentHandle::now);
            let response = forward(&source, &question).await;
            if let (Some(agent), Some(start)) = (source.agent(), start) {
                agent.meter().time(Timer::DnsQuery, agent.now().since(start));
            }
            if !response.is_empty() {
                send(&*socket, &response, from).await;
            }
        });
    }
}

/// Waits for a packet, and returns its length and its sender.
async fn receive<U: Udp>(socket: &U, packet: &mut [u8]) -> (usize, SocketAddr) {
    loop {
        match socket.recv(packet).await {
            Ok(received) => return received,
            Err(error) => debug!(%error, "cannot receive a DNS question"),
        }
        tokio::time::sleep(ERROR_PAUSE).await;
    }
}

/// Sends responses together. One that cannot be sent at once is sent alone.
async fn send_all<U: Udp>(socket: &U, mut responses: &[(Vec<u8>, SocketAddr)]) {
    while let [(response, to), rest @ ..] = responses {
        if !rest.is_empty()
            && let Ok(count @ 1..) = socket.try_send_many(responses)
        {
            responses = &responses[count..];
        } else {
            send(socket, response, *to).await;
            responses = rest;
        }
    }
}

/// Sends a response. An error is only logged, because clients repeat a question that gets no response.
async fn send<U: Udp>(socket: &U, response: &[u8], to: SocketAddr) {
    let sent = match socket.try_send(response, to) {
        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
            socket.send(response, to).await
        }
        sent => sent,
    };
    if let Err(error) = sent {
        debug!(%error, %to, "cannot send a DNS response");
    }
}

/// The maximum length of a question. The end of a longer packet is lost, and the rest is rejected as
/// malformed.
const PACKET_LEN_MAX: usize = 4_096;

/// The maximum number of packets to answer before other tasks on this thread may run.
const BATCH_MAX: usize = 64;

/// The pause after an error, because an immediate attempt would fail too.
const ERROR_PAUSE: Duration = Duration::from_millis(100);
