//! Lets gRPC for C++, Python and Ruby use a Unix socket.
//!
//! That library sends the path of the socket as the authority of its requests, such as `run%2Fxds.sock`. RFC 3986 permits
//! this, but `h2` resets such a stream. The authority has no meaning here, so its percent signs are replaced as it
//! arrives. It is sent only once, without compression: later requests refer to the first one.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};

use crate::net::Stream;

/// The same stream, except for the authority of its first request.
pub(super) fn with_plain_authority(stream: impl Stream) -> impl Stream {
    let (reader, writer) = tokio::io::split(stream);
    tokio::io::join(Reader(reader, Search::Name(0)), writer)
}

struct Reader<R>(R, Search);

/// What the next byte can be.
#[derive(Clone, Copy)]
enum Search {
    /// A part of [`NAME`], of which so many bytes have passed.
    Name(usize),
    /// The length of the value.
    Length,
    /// The rest of a length from 127 on. A socket's path is too short to need a third byte.
    LongLength,
    /// A part of the value, of which so many bytes are left.
    Value(usize),
}

impl Search {
    fn pass(&mut self, byte: &mut u8) {
        *self = match *self {
            Self::Name(len) if NAME[len] != *byte => Self::Name(usize::from(NAME[0] == *byte)),
            Self::Name(len) if len + 1 < NAME.len() => Self::Name(len + 1),
            Self::Name(_) => Self::Length,
            Self::Length if *byte == 127 => Self::LongLength,
            // The highest bit marks a compressed value.
            Self::Length | Self::LongLength if 128 <= *byte => Self::Value(0),
            Self::Length => Self::Value(usize::from(*byte)),
            Self::LongLength => Self::Value(127 + usize::from(*byte)),
            Self::Value(0) => Self::Value(0),
            Self::Value(left) => {
                if *byte == b'%' {
                    *byte = b'-';
                }
                Self::Value(left - 1)
            }
        };
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for Reader<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buf.filled().len();
        ready!(Pin::new(&mut self.0).poll_read(cx, buf))?;
        if !matches!(self.1, Search::Value(0)) {
            buf.filled_mut()[start..].iter_mut().for_each(|it| self.1.pass(it));
        }
        Poll::Ready(Ok(()))
    }
}

/// The name of the header after its length (RFC 7541, section 6.2.1).
const NAME: &[u8] = b"\x0a:authority";

#[test]
fn only_the_first_authority_changes() {
    let passed = |bytes: &[u8]| {
        let (mut search, mut bytes) = (Search::Name(0), bytes.to_vec());
        bytes.iter_mut().for_each(|it| search.pass(it));
        bytes
    };
    let rest = b"%\x0a:authority\x01%";
    assert_eq!(
        passed(&[b"%\x0a\x0a:authority\x05a%2Fb", &rest[..]].concat()),
        [b"%\x0a\x0a:authority\x05a-2Fb", &rest[..]].concat()
    );
    assert_eq!(passed(b"\x0a:authority\x82%%"), b"\x0a:authority\x82%%");
    // The second byte of this length is that of a percent sign.
    let long = |value: &str| [b"\x0a:authority\x7f%", value.repeat(164).as_bytes(), b"%"].concat();
    assert_eq!(passed(&long("%")), long("-"));
}
