//! DNS over TCP (RFC 7766). A client may send any number of questions over one connection, each with a length
//! prefix.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::debug;
use tribune_base::rng::Rng;

use super::costly::Cost;
use super::count::QuestionCounter;
use super::exchange::{LocalResponse, resolve};
use super::recursor::failure;
use super::responder::Responder;
use super::source::Source;
use super::wire::{ReceivedQuestion, Transport, caller_at};
use crate::accept::Acceptor;
use crate::limit::{Connections, SPARE_IDLE_MAX};
use crate::net::{Listener, Stream};

/// Accepts and serves the connections of `listener`, without end.
pub(super) async fn serve<L, S>(listener: L, source: Arc<S>, limits: Connections, seed: u64)
where
    L: Listener<Stream: Stream>,
    S: Source,
{
    let mut rng = Rng::new(seed);
    let mut acceptor = Acceptor::new(listener, "DNS");
    loop {
        let (stream, from) = acceptor.next().await;
        // Close a connection that exceeds a limit at once, so that the client may try another server.
        let Ok(admitted) = limits.admit(from.ip()) else { continue };
        let responder = Responder::new(Arc::clone(&source), rng.draw());
        acceptor.spawn(async move {
            let idle_max = if admitted.is_spare { SPARE_IDLE_MAX } else { IDLE_MAX };
            if let Err(error) = connection(stream, responder, from, idle_max).await {
                debug!(%error, %from, "a DNS connection failed");
            }
            drop(admitted);
        });
    }
}

/// Serves a connection until the client closes it or is idle for `idle_max`. Responses from the local catalog
/// have the order of their questions. Other responses are sent when they arrive (RFC 7766, section 7).
pub(super) async fn connection<S: Source>(
    mut stream: impl Stream,
    mut responder: Responder<S>,
    from: SocketAddr,
    idle_max: Duration,
) -> io::Result<()> {
    let (mut pending, mut responses) = (Vec::new(), Vec::new());
    let (mut in_progress, mut closed) = (JoinSet::new(), false);
    loop {
        let mut rest = pending.as_slice();
        while responses.len() <= RESPONSES_LEN_MAX
            && in_progress.len() < IN_PROGRESS_MAX
            && let Some((packet, after)) = split(rest)?
        {
            answer(&mut responder, packet, from, &mut responses, &mut in_progress).await;
            rest = after;
        }
        let done = pending.len() - rest.len();
        pending.drain(..done);
        if !responses.is_empty() {
            timeout(idle_max, stream.write_all(&responses)).await??;
            responses.clear();
            continue;
        }
        let reads = !closed && in_progress.len() < IN_PROGRESS_MAX;
        tokio::select! {
            biased;
            Some(response) = in_progress.join_next() => append(&response?, &mut responses),
            read = timeout(idle_max, stream.read_buf(&mut pending)), if reads => match read {
                Ok(read) => closed = read? == 0,
                // The client is not idle: it waits for responses.
                Err(_) if !in_progress.is_empty() => {}
                Err(error) => return Err(error.into()),
            },
            else => return Ok(()),
        }
    }
}

/// Returns the first packet in `bytes` and the bytes after it, if the packet is complete.
fn split(bytes: &[u8]) -> io::Result<Option<(&[u8], &[u8])>> {
    let Some((len, rest)) = bytes.split_first_chunk::<2>() else { return Ok(None) };
    let len = usize::from(u16::from_be_bytes(*len));
    if PACKET_LEN_MAX < len {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the question is too long"));
    }
    Ok(rest.split_at_checked(len))
}

/// Appends the response to `packet` and its length to `responses`. If the response needs other agents or
/// recursors, adds a task for it to `in_progress` instead.
async fn answer<S: Source>(
    responder: &mut Responder<S>,
    packet: &[u8],
    from: SocketAddr,
    responses: &mut Vec<u8>,
    in_progress: &mut JoinSet<Bytes>,
) {
    let source = Arc::clone(responder.source());
    let start = responses.len();
    responses.extend_from_slice(&[0; 2]);
    let compute = || responder.respond(packet, Transport::Tcp, &caller_at(from), None, responses);
    let question = || ReceivedQuestion::new(packet, Transport::Tcp, from);
    let count = |response: &[u8]| QuestionCounter::new(&*source).count(from.ip(), packet, response);
    match Cost::of(&*source, packet).in_turn(compute).await {
        Some(true) => {}
        Some(false) => {
            count(&[]);
            return responses.truncate(start);
        }
        None => {
            let response = failure(&question(), &source.config());
            count(&response);
            responses.truncate(start);
            return append(&response, responses);
        }
    }
    if let elsewhere @ Some(_) = responder.elsewhere() {
        let question = question();
        let first =
            LocalResponse { body: Bytes::copy_from_slice(&responses[start + 2..]), elsewhere };
        responses.truncate(start);
        in_progress.spawn(async move {
            let response = resolve(&*source, &question, first).await.body;
            QuestionCounter::new(&*source).count(from.ip(), &question.packet, &response);
            response
        });
        return;
    }
    count(&responses[start + 2..]);
    let len =
        u16::try_from(responses.len() - start - 2).expect("responses are limited to 65535 bytes");
    responses[start..start + 2].copy_from_slice(&len.to_be_bytes());
}

/// Appends a response and its length to `responses`, unless it is empty.
fn append(response: &[u8], responses: &mut Vec<u8>) {
    if let Some(len) = u16::try_from(response.len()).ok().filter(|it| 0 < *it) {
        responses.extend_from_slice(&len.to_be_bytes());
        responses.extend_from_slice(response);
    }
}

/// The maximum number of questions of one connection that wait for other agents or recursors. The server
/// reads no further question until one of them is answered.
const IN_PROGRESS_MAX: usize = 64;

/// The maximum time in which a client sends nothing, or reads none of its responses.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// The maximum length of a question.
const PACKET_LEN_MAX: usize = 4_096;

/// The server sends the collected responses when they exceed this number of bytes.
const RESPONSES_LEN_MAX: usize = 64 * 1_024;
