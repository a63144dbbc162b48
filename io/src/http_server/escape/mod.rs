//! Escapes the characters that clients such as `curl` leave in a target: `?filter=Node=="n1"`. Consul accepts these
//! requests, but hyper refuses them.
//!
//! An escaper only finds the targets among the bytes of a connection. hyper parses the requests.

mod http1;
mod http2;

use std::borrow::Cow;
use std::ops::Range;

use percent_encoding::percent_encode_byte;

pub(super) use self::http1::Http1Escaper;
pub(super) use self::http2::{Http2Escaper, TABLE_LEN};

/// The position in the requests of a connection.
pub(super) trait Escaper: Default + Unpin {
    /// The positions in hyper's output at which the client gets zeros instead.
    const ZEROED: Range<usize> = 0..0;

    /// How the connection finds out whether a client that has ended its input has gone.
    const PROBE: Probe;

    /// Takes the next bytes of the client, and returns those for hyper. They are borrowed if they are the same.
    fn escape<'a>(&mut self, bytes: &'a [u8]) -> Cow<'a, [u8]>;

    fn head(&self) -> NextHead;

    /// Whether a request has begun, and its end has not arrived.
    fn is_within_request(&self) -> bool;
}

/// The bytes for the probes of a protocol.
pub(super) enum Probe {
    /// Each response begins with these. Each probe sends one of them early.
    Output(&'static [u8]),
    /// hyper gets this frame as if from the client, and answers it.
    Input(&'static [u8]),
}

/// The head of a request while it arrives.
#[derive(Clone, Copy, Default)]
pub(super) struct NextHead {
    /// How many heads were complete before.
    pub(super) number: u64,
    /// Zero until it begins.
    pub(super) len: usize,
}

impl NextHead {
    const fn complete(&mut self) {
        *self = Self { number: self.number + 1, len: 0 };
    }
}

/// Escapes the bytes that are invalid in a target (RFC 3986, section 2), if there are any.
fn escaped(target: &[u8]) -> Option<Vec<u8>> {
    let is_raw = |it: u8| matches!(it, b'"' | b'#' | b'<' | b'>' | b'`' | 0x80..);
    let parts = target
        .chunks(1)
        .map(|it| if is_raw(it[0]) { percent_encode_byte(it[0]).as_bytes() } else { it });
    // Without an early exit, the compiler tests many bytes at once.
    target
        .iter()
        .fold(false, |any, it| any | is_raw(*it))
        .then(|| parts.flatten().copied().collect())
}
