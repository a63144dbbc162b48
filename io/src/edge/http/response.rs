//! Writes responses. The names of headers have the form `X-Consul-Index`, because some clients compare them byte by byte.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, Write as _};
use std::task::Poll;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use http::{HeaderName, HeaderValue, StatusCode};
use tribune_acl::Access;
use tribune_api::http::{Content, Effective, ReadMeta, Response};
use tribune_core::{Answer, Pieces};

use super::Api;
use super::head::Head;
use super::pieces::{Incomplete, LaterPieces};
use super::socket::Socket;
use crate::clock;

/// An answer, and the further pieces of its body if they have to be requested.
pub(super) type Outcome = (Answer, Option<LaterPieces>);

/// The body of a response.
pub(super) struct Body {
    pub(super) first: Bytes,
    pub(super) rest: Option<Box<Rest>>,
}

/// The pieces of a body whose length is unknown. Each is made when the connection has room for it.
pub(super) enum Rest {
    List(Pieces),
    Requested(LaterPieces),
}

/// Writes the head of the response to `request`, and takes its body. Clears `keeps_alive` if the connection has to end.
pub(super) fn begin(
    out: &mut Vec<u8>,
    (Answer { response, pieces }, later): &mut Outcome,
    request: &mut Head<'_>,
    api: &Api,
) -> Body {
    let mut lines = Lines(out);
    lines.status(response.status, request.is_http_10);
    lines.describe(response);
    let settings = &api.agent.view().context.acl;
    if settings.is_on() {
        // Clients learn what applies where there is no rule.
        lines.add(DEFAULT_POLICY, if settings.default == Access::Deny { "deny" } else { "allow" });
    }
    let mut needs_date = api.date;
    for (name, value) in &api.headers {
        let is = |it| name.eq_ignore_ascii_case(it);
        needs_date &= !is("date");
        request.keeps_alive &= !(is("connection") && value.eq_ignore_ascii_case("close"));
        if !(is("content-length")
            || is("transfer-encoding")
            || is(DEFAULT_POLICY) && settings.is_on())
        {
            lines.set(name, value);
        }
    }
    let has_body = request.method != "HEAD" && !matches!(response.status, ..200 | 204 | 304);
    let mut body = Body { first: Bytes::new(), rest: None };
    if has_body && pieces.is_some() {
        body.rest = pieces.take().map(|it| Rest::List(it).into());
    } else if has_body {
        body.first = std::mem::take(&mut response.body);
        body.rest = later.take().map(|it| Rest::Requested(it).into());
    }
    // HTTP/1.0 has no chunks, so only the end of the connection can end such a body.
    request.keeps_alive &= !request.is_http_10 || body.rest.is_none();
    if request.keeps_alive == request.is_http_10 {
        lines.set("Connection", if request.keeps_alive { "keep-alive" } else { "close" });
    }
    match body.rest {
        None if has_body => lines.number("Content-Length", body.first.len() as u64),
        Some(_) if !request.is_http_10 => lines.add("Transfer-Encoding", "chunked"),
        None | Some(_) => {}
    }
    lines.end(needs_date);
    body
}

/// Writes the response to a request whose head is of no use.
pub(super) fn refuse(out: &mut Vec<u8>, status: StatusCode, api: &Api) {
    let mut lines = Lines(out);
    lines.status(status.as_u16(), false);
    lines.add("Connection", "close");
    lines.add("Content-Length", "0");
    lines.end(api.date);
}

impl Rest {
    /// Sends the output of the socket, `piece`, and all further pieces.
    pub(super) async fn send(
        &mut self,
        socket: &mut Socket<'_>,
        mut piece: Bytes,
        has_chunks: bool,
    ) -> io::Result<()> {
        let (account, began) = (socket.account, socket.account.mark());
        loop {
            let is_chunk = has_chunks && !piece.is_empty();
            if is_chunk {
                write!(socket.output, "{:X}\r\n", piece.len())?;
            }
            socket.send(&piece, if is_chunk { b"\r\n" } else { b"" }).await?;
            drop(piece);
            // Otherwise a long body for a fast client could occupy this thread for seconds.
            tokio::task::yield_now().await;
            let next = poll_fn(|cx| match self {
                Self::List(_) if account.is_outdated(began) => {
                    Poll::Ready(Err(io::Error::other(Incomplete)))
                }
                Self::List(pieces) => {
                    if pieces.current_mut().is_empty() {
                        *pieces.current_mut() = pieces.next_rendered().unwrap_or_default();
                        account.hold(pieces.current_mut(), None);
                    }
                    Poll::Ready(Ok(pieces.next()))
                }
                Self::Requested(later) => match later.poll_piece(cx) {
                    Poll::Ready(piece) => Poll::Ready(piece.transpose().map_err(io::Error::other)),
                    Poll::Pending => socket.poll_closed(cx).map(Err),
                },
            });
            let Some(next) = next.await? else { break };
            piece = next;
        }
        socket.send(b"", if has_chunks { b"0\r\n\r\n" } else { b"" }).await
    }
}

/// The head of a response while it is written.
struct Lines<'a>(&'a mut Vec<u8>);

impl Lines<'_> {
    fn status(&mut self, status: u16, is_http_10: bool) {
        if (status, is_http_10) == (200, false) {
            return self.push("HTTP/1.1 200 OK\r\n");
        }
        let status = StatusCode::from_u16(status).expect("the API uses known status codes");
        self.push(if is_http_10 { "HTTP/1.0 " } else { "HTTP/1.1 " });
        self.push(status.as_str());
        self.push(" ");
        self.push(status.canonical_reason().unwrap_or("<none>"));
        self.push("\r\n");
    }

    fn describe(&mut self, response: &Response) {
        match response.content {
            Content::None => {}
            Content::Json => self.add("Content-Type", "application/json"),
            Content::Text => self.add("Content-Type", "text/plain; charset=utf-8"),
            Content::Archive => self.add("Content-Type", "application/x-gzip"),
            Content::Events => {
                self.add("Cache-Control", "no-cache");
                self.add("Content-Type", "text/event-stream");
            }
            Content::Raw => {
                self.add("X-Content-Type-Options", "nosniff");
                self.add("Content-Security-Policy", "sandbox");
                self.add("Content-Type", "text/plain");
            }
            Content::Html => self.protect_page("text/html; charset=utf-8"),
            Content::Style => self.protect_page("text/css; charset=utf-8"),
            Content::Script => self.protect_page("text/javascript; charset=utf-8"),
        }
        self.add("Vary", "Accept-Encoding");
        if let Some(ReadMeta { index, known_leader, last_contact, effective }) = response.meta {
            self.number("X-Consul-Index", index.0);
            if response.content == Content::Html {
                // The scripts of a page can read this header, but no other header of the page's response.
                self.add("Server-Timing", &format!("index;desc={index}"));
            }
            self.add("X-Consul-Knownleader", if known_leader { "true" } else { "false" });
            self.number(
                "X-Consul-Lastcontact",
                last_contact.as_millis().try_into().unwrap_or(u64::MAX),
            );
            if let Some(effective) = effective {
                let effective = match effective {
                    Effective::Leader => "leader",
                    Effective::Consistent => "consistent",
                    Effective::Stale => "stale",
                };
                self.add("X-Consul-Effective-Consistency", effective);
            }
        }
        response.headers.iter().for_each(|(name, value)| self.set(name, value));
    }

    /// Adds the headers for pages, styles and scripts of the web interface.
    fn protect_page(&mut self, content_type: &str) {
        self.add("X-Content-Type-Options", "nosniff");
        self.add("Cache-Control", "no-store");
        self.add("Referrer-Policy", "same-origin");
        self.add("Content-Security-Policy", PAGE_POLICY);
        self.add("Content-Type", content_type);
    }

    /// Adds a header, or replaces the one with this name. An invalid one is left out.
    fn set(&mut self, name: &str, value: &str) {
        if HeaderName::try_from(name).is_err() || HeaderValue::try_from(value).is_err() {
            return;
        }
        let start = self.0.len();
        self.add(name, value);
        let (before, new) = self.0.split_at_mut(start);
        let label = &mut new[..=name.len()];
        label.make_ascii_lowercase();
        label.split_inclusive_mut(|it| *it == b'-').for_each(|it| it[0].make_ascii_uppercase());
        let mut starts = memchr::memchr_iter(b'\n', before).map(|it| it + 1);
        if let Some((from, to)) =
            starts.find(|at| before[*at..].starts_with(label)).zip(starts.next())
        {
            self.0.drain(from..to);
        }
    }

    fn end(&mut self, with_date: bool) {
        thread_local!(static DATE: RefCell<(u64, String)> = const { RefCell::new((u64::MAX, String::new())) });
        if with_date {
            let second = clock::wall().0 / 1_000;
            DATE.with_borrow_mut(|date| {
                if date.0 != second {
                    *date =
                        (second, httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(second)));
                }
                self.add("Date", &date.1);
            });
        }
        self.push("\r\n");
    }

    #[inline(always)]
    fn number(&mut self, name: &str, value: u64) {
        self.add(name, itoa::Buffer::new().format(value));
    }

    #[inline(always)]
    fn add(&mut self, name: &str, value: &str) {
        self.push(name);
        self.push(": ");
        self.push(value);
        self.push("\r\n");
    }

    #[inline(always)]
    fn push(&mut self, text: &str) {
        self.0.extend_from_slice(text.as_bytes());
    }
}

/// Asks the client for the body of its request.
pub(super) const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

/// Forbids pages to load anything from other servers, and forbids other sites to embed pages.
const PAGE_POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; \
    img-src 'self' data:; connect-src 'self'; form-action 'self'; base-uri 'none'; \
    frame-ancestors 'none'";

const DEFAULT_POLICY: &str = "X-Consul-Default-Acl-Policy";
