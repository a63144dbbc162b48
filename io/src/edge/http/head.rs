//! The parts of a request's head that the API uses.

use std::borrow::Cow;
use std::net::IpAddr;

use http::header::COOKIE;
use http::request::Parts;
use tribune_api::admission::Sender;
use tribune_api::http::Method;

/// A copy of these parts. hyper's own would keep a whole read buffer for each blocking query.
pub(super) struct Head {
    pub(super) method: Method,
    text: String,
    /// Where each field is in the text. It is absent if it ends at zero.
    spans: [(u32, u32); Field::Cookies as usize + 1],
}

/// A part of the target, or the first value of a header. One that is not text becomes `?`, so that it still counts as sent.
#[derive(Clone, Copy)]
pub(super) enum Field {
    Path,
    Query,
    Accept,
    AcceptEncoding,
    AcceptLanguage,
    /// Providers of feature flags can send the token in this header.
    ApiKey,
    Authorization,
    CacheControl,
    FetchDestination,
    FetchMode,
    FetchSite,
    ForwardedFor,
    Host,
    IfNoneMatch,
    LastEventId,
    Origin,
    Referrer,
    Token,
    UserAgent,
    /// All values of `Cookie`.
    Cookies,
}

impl Field {
    fn of(header: &str) -> Option<Self> {
        Some(match header {
            "accept" => Self::Accept,
            "accept-encoding" => Self::AcceptEncoding,
            "accept-language" => Self::AcceptLanguage,
            "authorization" => Self::Authorization,
            "cache-control" => Self::CacheControl,
            "cookie" => Self::Cookies,
            "host" => Self::Host,
            "if-none-match" => Self::IfNoneMatch,
            "last-event-id" => Self::LastEventId,
            "origin" => Self::Origin,
            "referer" => Self::Referrer,
            "sec-fetch-dest" => Self::FetchDestination,
            "sec-fetch-mode" => Self::FetchMode,
            "sec-fetch-site" => Self::FetchSite,
            "user-agent" => Self::UserAgent,
            "x-api-key" => Self::ApiKey,
            "x-consul-token" => Self::Token,
            "x-forwarded-for" => Self::ForwardedFor,
            _ => return None,
        })
    }
}

impl Head {
    pub(super) const fn len(&self) -> usize {
        self.text.len()
    }

    pub(super) fn new(Parts { method, uri, headers, .. }: &Parts) -> Self {
        let method = match method.as_str() {
            "GET" => Method::Get,
            "PUT" => Method::Put,
            "POST" => Method::Post,
            "DELETE" => Method::Delete,
            "OPTIONS" => Method::Options,
            "HEAD" => Method::Head,
            "PATCH" => Method::Patch,
            _ => Method::Other,
        };
        let mut head = Self { method, text: String::with_capacity(256), spans: Default::default() };
        head.set(Field::Path, uri.path());
        head.set(Field::Query, uri.query().unwrap_or_default());
        for (name, value) in headers {
            match Field::of(name.as_str()).filter(|it| head.get(*it).is_none()) {
                Some(Field::Cookies) => {
                    let all =
                        Vec::from_iter(headers.get_all(COOKIE).iter().map(|it| it.as_bytes()));
                    head.set(Field::Cookies, &String::from_utf8_lossy(&all.join(&b';')));
                }
                Some(field) => head.set(field, value.to_str().unwrap_or("?")),
                None => {}
            }
        }
        // HTTP/2 has the host in its target.
        if let (None, Some(host)) = (head.get(Field::Host), uri.authority()) {
            head.set(Field::Host, host.as_str());
        }
        head
    }

    fn set(&mut self, field: Field, value: &str) {
        let start = self.text.len() as u32;
        self.text.push_str(value);
        self.spans[field as usize] = (start, self.text.len() as u32);
    }

    pub(super) fn get(&self, field: Field) -> Option<&str> {
        let (start, end) = self.spans[field as usize];
        (end != 0).then(|| &self.text[start as usize..end as usize])
    }

    /// The same, but empty if the field is absent.
    pub(super) fn text(&self, field: Field) -> &str {
        self.get(field).unwrap_or_default()
    }

    pub(super) fn sender(&self) -> Sender<'_> {
        Sender {
            site: self.get(Field::FetchSite),
            mode: self.get(Field::FetchMode),
            destination: self.get(Field::FetchDestination),
            origin: self.get(Field::Origin),
            host: self.get(Field::Host),
            language: self.get(Field::AcceptLanguage),
            user_agent: self.get(Field::UserAgent),
        }
    }

    /// Returns the value of `X-Consul-Token`, or else the bearer token of `Authorization`. The name of the
    /// scheme is case-insensitive.
    pub(super) fn token(&self) -> Option<&str> {
        self.get(Field::Token).filter(|it| !it.is_empty()).or_else(|| {
            let (scheme, token) = self.get(Field::Authorization)?.split_once(' ')?;
            scheme.eq_ignore_ascii_case("bearer").then_some(token.trim())
        })
    }

    /// Returns the parameters of a request. A browser that reconnects to an event stream (`EventSource`)
    /// repeats the same URL and adds headers. These headers become the parameters `index` and `stream`.
    pub(super) fn parameters<'a>(&self, query: &'a str) -> Cow<'a, str> {
        if !self.get(Field::Accept).is_some_and(|it| it.contains("text/event-stream")) {
            return Cow::Borrowed(query);
        }
        let index = self.get(Field::LastEventId).and_then(|it| it.parse::<u64>().ok());
        let index = index.map_or_else(String::new, |it| format!("index={it}&"));
        Cow::Owned(format!("{index}stream&{query}"))
    }

    /// Returns the first address in `X-Forwarded-For`.
    pub(super) fn forwarded_for(&self) -> Option<IpAddr> {
        self.get(Field::ForwardedFor)?.split(',').next()?.trim().parse().ok()
    }

    /// Returns whether the `Accept` header starts with `text/plain`.
    pub(super) fn wants_text(&self) -> bool {
        let accept = self.text(Field::Accept).trim_start();
        accept.starts_with("text/plain") || accept.starts_with("application/openmetrics-text")
    }
}
