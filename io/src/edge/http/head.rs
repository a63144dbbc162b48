//! The request line and the headers of a request (RFC 9112, sections 3 to 6).

use std::borrow::Cow;
use std::mem::MaybeUninit;
use std::net::IpAddr;

use http::{StatusCode, Uri};
use httparse::Header;
use tribune_api::admission::Sender;
use tribune_api::http::Method;

use super::framing::Framing;

/// What the head of a request says.
#[derive(Default)]
pub(super) struct Head<'a> {
    pub(super) method: &'a str,
    pub(super) path: &'a str,
    pub(super) query: &'a str,
    pub(super) is_http_10: bool,
    /// Whether the connection may carry another request.
    pub(super) keeps_alive: bool,
    /// Whether the client waits for status 100 before it sends the body.
    pub(super) expects_continue: bool,
    pub(super) framing: Framing,
    pub(super) headers: RequestHeaders<'a>,
}

/// The first value of each header that the API uses. One that is not text becomes `?`, so that it still counts as sent.
#[derive(Default)]
pub(super) struct RequestHeaders<'a> {
    token: Option<&'a str>,
    authorization: Option<&'a str>,
    /// `X-API-Key`, in which providers of feature flags can send the token.
    pub(super) api_key: Option<&'a str>,
    pub(super) if_none_match: Option<&'a str>,
    accept: Option<&'a str>,
    forwarded_for: Option<&'a str>,
    last_event_id: Option<&'a str>,
    accept_encoding: Option<&'a str>,
    pub(super) cache_control: Option<&'a str>,
    /// All values of `Cookie`.
    pub(super) cookies: Vec<&'a [u8]>,
    pub(super) sender: Sender<'a>,
}

impl<'a> Head<'a> {
    /// Fills an empty head from `bytes`. It stays empty if they are only the beginning of one.
    pub(super) fn parse(&mut self, bytes: &'a [u8]) -> Result<(), StatusCode> {
        let mut headers = [const { MaybeUninit::uninit() }; HEADERS_MAX];
        let mut request = httparse::Request::new(&mut []);
        match request.parse_with_uninit_headers(bytes, &mut headers) {
            Ok(status) if status.is_partial() => return Ok(()),
            Ok(_) => {}
            Err(httparse::Error::TooManyHeaders) => return Err(TOO_LARGE),
            Err(_) => return Err(StatusCode::BAD_REQUEST),
        }
        (self.path, self.query) = split_target(request.path.unwrap_or_default())?;
        self.method = request.method.unwrap_or_default();
        self.is_http_10 = request.version == Some(0);
        self.take_headers(bytes, request.headers).ok_or(StatusCode::BAD_REQUEST)
    }

    /// `None`: the end of the body is in doubt.
    fn take_headers(&mut self, head: &'a [u8], headers: &[Header<'a>]) -> Option<()> {
        // Most heads are text as a whole, and one check of that is faster than one for each value.
        let whole = ascii(head);
        let text = |value: &'a [u8]| {
            let part = || {
                whole?
                    .get(value.as_ptr().addr().checked_sub(head.as_ptr().addr())?..)?
                    .get(..value.len())
            };
            part().or_else(|| ascii(value)).unwrap_or("?")
        };
        let (mut len, mut coding, mut closes, mut stays) = (None, None, false, !self.is_http_10);
        for &Header { name, value } in headers {
            if is(name, b"content-length") {
                let number = decimal(value)?;
                if *len.get_or_insert(number) != number {
                    return None;
                }
            } else if is(name, b"transfer-encoding") {
                coding = text(value).rsplit(',').next();
            } else if is(name, b"connection") {
                for option in value.split(|it| *it == b',').map(<[u8]>::trim_ascii) {
                    closes |= option.eq_ignore_ascii_case(b"close");
                    stays = stays || option.eq_ignore_ascii_case(b"keep-alive");
                }
            } else if is(name, b"expect") {
                self.expects_continue = !self.is_http_10 && is(text(value), b"100-continue");
            } else if is(name, b"cookie") {
                self.headers.cookies.push(value);
            } else if let Some(field @ None) = self.headers.field(name) {
                *field = Some(text(value));
            }
        }
        self.framing = match coding {
            None => Framing::of_len(len.unwrap_or(0)),
            Some(last) if is(last.trim(), b"chunked") && !self.is_http_10 => Framing::CHUNKED,
            Some(_) => return None,
        };
        // With both headers, a proxy may see the next request at another place.
        self.keeps_alive = stays && !closes && (coding.is_none() || len.is_none());
        Some(())
    }

    pub(super) fn method(&self) -> Method {
        match self.method {
            "GET" => Method::Get,
            "PUT" => Method::Put,
            "POST" => Method::Post,
            "DELETE" => Method::Delete,
            "OPTIONS" => Method::Options,
            "HEAD" => Method::Head,
            "PATCH" => Method::Patch,
            _ => Method::Other,
        }
    }
}

impl<'a> RequestHeaders<'a> {
    fn field(&mut self, name: &str) -> Option<&mut Option<&'a str>> {
        Some(match name {
            _ if is(name, b"x-consul-token") => &mut self.token,
            _ if is(name, b"authorization") => &mut self.authorization,
            _ if is(name, b"x-api-key") => &mut self.api_key,
            _ if is(name, b"if-none-match") => &mut self.if_none_match,
            _ if is(name, b"accept") => &mut self.accept,
            _ if is(name, b"x-forwarded-for") => &mut self.forwarded_for,
            _ if is(name, b"last-event-id") => &mut self.last_event_id,
            _ if is(name, b"sec-fetch-site") => &mut self.sender.site,
            _ if is(name, b"sec-fetch-mode") => &mut self.sender.mode,
            _ if is(name, b"sec-fetch-dest") => &mut self.sender.destination,
            _ if is(name, b"origin") => &mut self.sender.origin,
            _ if is(name, b"host") => &mut self.sender.host,
            _ if is(name, b"accept-language") => &mut self.sender.language,
            _ if is(name, b"user-agent") => &mut self.sender.user_agent,
            _ if is(name, b"accept-encoding") => &mut self.accept_encoding,
            _ if is(name, b"cache-control") => &mut self.cache_control,
            _ => return None,
        })
    }

    /// Returns the value of `X-Consul-Token`, or else the bearer token of `Authorization`. The name of the
    /// scheme is case-insensitive.
    pub(super) fn token(&self) -> Option<&'a str> {
        self.token.filter(|it| !it.is_empty()).or_else(|| {
            let (scheme, token) = self.authorization?.split_once(' ')?;
            scheme.eq_ignore_ascii_case("bearer").then_some(token.trim())
        })
    }

    /// Returns the parameters of a request. A browser that reconnects to an event stream (`EventSource`)
    /// repeats the same URL and adds headers. These headers become the parameters `index` and `stream`.
    pub(super) fn parameters(&self, query: &'a str) -> Cow<'a, str> {
        if !self.accept.is_some_and(|it| it.contains("text/event-stream")) {
            return Cow::Borrowed(query);
        }
        let index = self.last_event_id.and_then(|it| it.parse::<u64>().ok());
        let index = index.map_or_else(String::new, |it| format!("index={it}&"));
        Cow::Owned(format!("{index}stream&{query}"))
    }

    /// Returns the first address in `X-Forwarded-For`.
    pub(super) fn forwarded_for(&self) -> Option<IpAddr> {
        self.forwarded_for?.split(',').next()?.trim().parse().ok()
    }

    /// Returns whether the `Accept` header starts with `text/plain`.
    pub(super) fn wants_text(&self) -> bool {
        let accept = self.accept.unwrap_or_default().trim_start();
        accept.starts_with("text/plain") || accept.starts_with("application/openmetrics-text")
    }

    /// Returns whether `Accept-Encoding` lists `gzip` without a weight, as all browsers do.
    pub(super) fn accepts_gzip(&self) -> bool {
        self.accept_encoding.is_some_and(|it| it.split(',').any(|it| it.trim() == "gzip"))
    }
}

/// Returns the path and the parameters of a target.
fn split_target(target: &str) -> Result<(&str, &str), StatusCode> {
    if TARGET_LEN_MAX < target.len() {
        return Err(StatusCode::URI_TOO_LONG);
    }
    let mark = memchr::memchr(b'?', target.as_bytes());
    let (start, query) = mark.map_or((target, ""), |at| (&target[..at], &target[at + 1..]));
    if start.starts_with('/') {
        return Ok((start, query));
    }
    // A client that takes this agent for a proxy sends a whole URL.
    let url = Uri::try_from(target).map_err(|_| StatusCode::BAD_REQUEST)?;
    Ok((start.strip_suffix(url.path()).map_or("/", |host| &start[host.len()..]), query))
}

/// Compares a text without control characters with a word of small letters, digits and hyphens, in any case.
#[inline(always)]
fn is<const N: usize>(text: &str, word: &[u8; N]) -> bool {
    let Ok(mut text) = <[u8; N]>::try_from(text.as_bytes()) else { return false };
    text.iter_mut().for_each(|it| *it |= 0x20);
    text == *word
}

fn ascii(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|it| it.is_ascii())
}

/// Parses digits without a sign.
fn decimal(digits: &[u8]) -> Option<u64> {
    let add =
        |sum: u64, it: &u8| sum.checked_mul(10)?.checked_add(char::from(*it).to_digit(10)?.into());
    digits.iter().try_fold(0, add).filter(|_| !digits.is_empty())
}

pub(super) const TOO_LARGE: StatusCode = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;

const HEADERS_MAX: usize = 100;

const TARGET_LEN_MAX: usize = 65_534;
