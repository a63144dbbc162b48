//! Reads the bodies of requests within limits.

use std::future::poll_fn;

use bytes::{Bytes, BytesMut};
use tokio::time::{Instant, timeout_at};
use tribune_api::error::Error;
use tribune_api::memory::{Purpose, Rank, cost_of_body};

use super::head::Head;
use super::receive::{BODY_PAUSE_MAX, BODY_STEP};
use super::response::CONTINUE;
use super::socket::Socket;
use crate::account::{CROWDED_STALL, STALL, Share, WAIT_MAX};

/// Reads a body of at most `max` bytes, even if `Content-Length` is missing. The client must make progress,
/// see [`BODY_PAUSE_MAX`]. `setting` is the setting that the error names if the body is too long. A long body gets a
/// `share` of the account.
pub(super) async fn collect(
    (socket, head): (&mut Socket<'_>, &mut Head<'_>),
    (max, setting): (u64, &'static str),
    share: &mut Option<Share>,
) -> Result<Bytes, Error> {
    let (account, path, body) = (socket.account, head.path, &mut head.framing);
    let announced = body.data_len;
    let ended_early = |_| Error::bad("the body ended early");
    let too_large = |len| Error::BodyTooLarge { len, max, setting };
    if max < announced {
        return Err(too_large(announced));
    }
    let len = announced as usize;
    if let Some(cost) = cost_of_body(path, len) {
        let waiting =
            account.wait_for((Purpose::Bodies, Rank::of("", len)), cost, Instant::now() + WAIT_MAX);
        *share = Some(Box::pin(waiting).await?);
    }
    if head.expects_continue {
        socket.send(CONTINUE, b"").await.map_err(ended_early)?;
    }
    // Most bodies arrive with their heads.
    let mut first = body.take_data(&mut socket.input);
    if body.has_ended() {
        return Ok(first);
    }
    let mut bytes = BytesMut::new();
    let began = Instant::now();
    let mut now = began;
    let (mut deadline, mut len_next) = (began + BODY_PAUSE_MAX, BODY_STEP as u64);
    while !body.has_ended() {
        let check = deadline.min(now + CROWDED_STALL);
        let frame = timeout_at(check, poll_fn(|cx| socket.poll_part(cx, body))).await;
        if !body.has_ended() {
            now = Instant::now();
            let is_slow = frame.is_err() || STALL / 5 <= now - began;
            if frame.is_err() && check == deadline
                || is_slow && account.is_crowded()
                || share.is_some() && account.is_needed_after(now - began)
            {
                return Err(Error::BodyTooSlow);
            }
        }
        let Ok(frame) = frame else { continue };
        let Some(data) = frame.map_err(ended_early)? else { break };
        let len = (first.len() + bytes.len() + data.len()) as u64;
        if max < len {
            return Err(too_large(len));
        }
        if announced < len
            && let Some(cost) = cost_of_body(path, len as usize)
        {
            let share = share.get_or_insert_with(|| account.record(Purpose::Bodies, 0));
            share.grow_to(Rank::of("", len as usize), cost)?;
        }
        if len_next <= len {
            (deadline, len_next) = (now + BODY_PAUSE_MAX, len + BODY_STEP as u64);
        }
        // A body in one part needs no copy.
        if first.is_empty() && bytes.is_empty() {
            first = data;
            continue;
        }
        bytes.reserve((announced as usize).saturating_sub(bytes.len()));
        bytes.extend_from_slice(&std::mem::take(&mut first));
        bytes.extend_from_slice(&data);
    }
    Ok(if bytes.is_empty() { first } else { bytes.freeze() })
}
