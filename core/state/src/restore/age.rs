//! The age of a backup, from which the jump of a restore follows.
//!
//! The servers take it from the backup's last [sample](crate::history) of the time. That is wrong if a clock was once
//! ahead. So the agent that uploads a backup corrects the samples by the time in the archive.
//!
//! The index jumps by a million for each second of the age. A backup with a time in the future counts as a week old.

use bytes::Bytes;
use minicbor::Decoder;
use tribune_base::cbor;
use tribune_base::time::{Duration, WallTime};

use crate::history::Record::Time;
use crate::table::Record;

/// A chunk of a backup whose samples are at most a week before the time when it was `taken`, and not after it.
/// If that time is in the future, the age is unknown, and counts as a week. Damaged bytes stay as they are.
pub fn with_right_age(chunk: Bytes, taken: WallTime, now: WallTime) -> Bytes {
    let newest = if taken <= now { taken } else { now - WEEK };
    let (mut corrected, mut copied, mut decoder) = (Vec::new(), 0, Decoder::new(&chunk));
    while let start = decoder.position()
        && decoder.skip().is_ok()
    {
        let value = &chunk[start..decoder.position()];
        if let Ok(Record::History(Time(index, at))) = cbor::decode(value) {
            corrected.extend_from_slice(&chunk[copied..start]);
            let sample = Time(index, at.clamp(newest - WEEK, newest));
            cbor::encode_to(&mut corrected, &Record::History(sample));
            copied = decoder.position();
        }
    }
    if copied == 0 {
        return chunk;
    }
    corrected.extend_from_slice(&chunk[copied..]);
    corrected.into()
}

/// The jump for it is more than a cluster uses in a year at 10,000 writes a second. The indexes last for 7,000 of them.
const WEEK: Duration = Duration::from_hours(7 * 24);
