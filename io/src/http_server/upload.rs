//! Reads the body of a request within its limits of length, memory and time.

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use tokio::time::timeout;
use tribune_api::endpoint::BodyFormat;
use tribune_api::error::Error;
use tribune_api::memory::Purpose;
use tribune_base::time::Duration;
use tribune_core::admission::{CHECK_INTERVAL, Claim, Upload};

use crate::admission::{MemoryBudget, Reservation};

/// The maximum length of a body, and the setting that the error names.
pub(crate) struct BodyLimit {
    pub(crate) max: u64,
    pub(crate) setting: &'static str,
}

/// Reads the body of a request, which has this `format`. A long one comes with its reservation.
pub(crate) async fn read_body(
    body: &mut Incoming,
    format: BodyFormat,
    limit: BodyLimit,
    budget: &MemoryBudget,
) -> Result<(Bytes, Option<Reservation>), Error> {
    let BodyLimit { max, setting } = limit;
    let checked = |len| {
        if max < len { Err(Error::BodyTooLarge { len, max, setting }) } else { Ok(len as usize) }
    };
    let announced = checked(body.size_hint().lower())?;
    let mut reservation = match Claim::for_body(format, announced) {
        Some(claim) => Some(budget.reserve(claim).await?),
        None => None,
    };
    let (mut bytes, mut upload) = (BytesMut::with_capacity(announced), Upload::new(budget.now()));
    loop {
        if let Ok(frame) = timeout(CHECK_INTERVAL, body.frame()).await {
            let Some(frame) = frame else { break };
            let frame = frame.map_err(|_| Error::bad("the body ended early"))?;
            let data = frame.into_data().unwrap_or_default();
            let len = checked((bytes.len() + data.len()) as u64)?;
            if announced < len
                && let Some(claim) = Claim::for_body(format, len)
            {
                let reservation =
                    reservation.get_or_insert_with(|| budget.record(Purpose::Bodies, 0));
                reservation.grow_to(claim.rank, claim.len)?;
            }
            // With a copy, hyper can reuse its buffer.
            bytes.extend_from_slice(&data);
            if body.is_end_stream() {
                break;
            }
            upload.on_progress(budget.now(), len);
        }
        if budget.ask(|it, now| it.drops_upload(now.at, &upload, reservation.is_some())) {
            return Err(Error::BodyTooSlow);
        }
    }
    Ok((bytes.freeze(), reservation))
}

/// Reads the rest of a body for at most this time. Many clients miss the response if they cannot send their whole body.
pub(crate) async fn discard_body(mut body: Incoming, limit: Duration) {
    _ = timeout(limit, async { while let Some(Ok(_)) = body.frame().await {} }).await;
}
