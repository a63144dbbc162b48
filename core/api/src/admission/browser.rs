//! Defences against web pages of other sites, whose requests come from the browser of an operator.

use std::net::IpAddr;

use super::HttpAdmission;
use crate::endpoint::Kind;
use crate::wire::error::Error;
use crate::wire::http::{Method, Request, Response};

/// The headers of a request that identify the program or page that has sent it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sender<'a> {
    /// `Sec-Fetch-Site`, which browsers send only to HTTPS and loopback URLs.
    pub site: Option<&'a str>,
    /// `Sec-Fetch-Mode`.
    pub mode: Option<&'a str>,
    /// `Sec-Fetch-Dest`.
    pub destination: Option<&'a str>,
    /// `Origin`.
    pub origin: Option<&'a str>,
    /// `Host`.
    pub host: Option<&'a str>,
    /// `Accept-Language`.
    pub language: Option<&'a str>,
    /// `User-Agent`.
    pub user_agent: Option<&'a str>,
}

/// No registry gives out names in these domains.
const PRIVATE_NAMES: [&str; 9] = [
    "*.localhost",
    "*.internal",
    "*.local",
    "*.home.arpa",
    "*.test",
    "*.corp",
    "*.home",
    "*.lan",
    "*.svc",
];

impl HttpAdmission {
    /// Checks that no page of another site has sent the request. A token is no excuse: without access control,
    /// any text counts as one.
    ///
    /// # Errors
    ///
    /// Another site requests a change, embeds an answer, or has pointed its own name at this agent (DNS rebinding).
    pub fn admit_sender(&self, request: &Request<'_>, sender: &Sender<'_>) -> Result<(), Error> {
        if !sender.is_browser() {
            return Ok(());
        }
        let is_loopback = request.remote.is_some_and(|it| it.to_canonical().is_loopback());
        let host = without_port(sender.host.unwrap_or_default());
        if (is_loopback || !self.hosts.is_empty()) && !self.is_own_host(host) {
            return Err(Error::UnknownHost(host.to_owned()));
        }
        let names_page = sender.site.or(sender.origin).is_some();
        let is_invited =
            self.other_origin.as_deref().is_some_and(|it| it == "*" || Some(it) == sender.origin);
        // A page that embeds an answer cannot read it, but learns from its status whether a key exists.
        let is_embedded =
            sender.destination.is_some_and(|it| it != "document") && sender.site != Some("none");
        if (request.changes() || is_embedded)
            && names_page
            && !sender.may_send(request)
            && !is_invited
        {
            return Err(Error::OtherSite);
        }
        Ok(())
    }

    /// The name under which a browser has reached this agent, if another site may own it. The page then gets all that a
    /// request without a token gets. A certificate rules that out, and browsers send `Sec-Fetch-Site` if a proxy has one.
    pub fn foreign_host<'a>(&self, sender: &Sender<'a>) -> Option<&'a str> {
        let host = without_port(sender.host?);
        (sender.is_browser() && sender.site.is_none() && !self.is_own_host(host)).then_some(host)
    }

    /// Adds the headers that a provider of feature flags needs in a page of the other origin.
    #[inline]
    pub fn invite(&self, request: &Request<'_>, response: &mut Response) {
        if self.other_origin.is_none() || request.route().kind != Kind::Flags {
            return;
        }
        let headers: &[_] = if request.method == Method::Options {
            &[
                ("Access-Control-Allow-Methods", "POST"),
                (
                    "Access-Control-Allow-Headers",
                    "Authorization, Content-Type, If-None-Match, X-API-Key, X-Consul-Token, baggage, traceparent, tracestate",
                ),
                ("Access-Control-Max-Age", "600"),
            ]
        } else {
            &[("Access-Control-Expose-Headers", "ETag, Retry-After")]
        };
        response.headers.extend(headers.iter().map(|it| (it.0, it.1.to_owned())));
    }

    fn is_own_host(&self, host: &str) -> bool {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        let matches = |pattern: &str| {
            pattern.strip_prefix('*').map_or(pattern == host, |it| host.ends_with(it))
        };
        let patterns = self.hosts.iter().chain(&self.own_hosts).map(String::as_str);
        host.parse::<IpAddr>().is_ok()
            || !host.contains('.')
            || patterns.chain(PRIVATE_NAMES).any(matches)
    }
}

impl Sender<'_> {
    /// Whether a page of this agent has sent the request, or it cannot do harm.
    pub(super) fn may_send(&self, request: &Request<'_>) -> bool {
        match self.site {
            Some(site) => site == "same-origin",
            // A sign-out must also work behind a proxy that replaces `Host`. It needs the cookie, which browsers keep from
            // the forms of other sites.
            None if request.route().kind == Kind::SignOut => true,
            None => self.origin.and_then(|it| it.split_once("://")).map(|it| it.1) == self.host,
        }
    }

    /// A script can change `User-Agent` and `Accept-Language`, but cannot remove the latter. Node.js sends it
    /// too, with a lone `Sec-Fetch-Mode` that no script can add.
    fn is_browser(&self) -> bool {
        self.site.or(self.origin).is_some()
            || self.language.is_some() && self.mode.is_none()
            || self
                .user_agent
                .is_some_and(|it| it.as_bytes().array_windows().any(|it| it == b"Gecko"))
    }
}

pub(crate) fn without_port(host: &str) -> &str {
    let end = if host.starts_with('[') { ']' } else { ':' };
    host.trim_start_matches('[').split(end).next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::http::Method::{Get, Post};

    fn admits(admission: &HttpAdmission, method: Method, from: &str, sender: Sender<'_>) -> bool {
        let request = Request::new(method, "/v1/query", "token=x", bytes::Bytes::new());
        admission.admit_sender(&Request { remote: from.parse().ok(), ..request }, &sender).is_ok()
    }

    #[test]
    fn browsers_must_use_an_address_or_an_allowed_name() {
        let open = HttpAdmission::default();
        let listed = HttpAdmission { hosts: vec!["*.example.com".to_owned()], ..open.clone() };
        for (admission, from, host, want) in [
            (&open, "::1", "[::1]:8500", true),
            (&open, "::1", "LocalHost.:8500", true),
            (&open, "::1", "consul:8500", true),
            (&open, "::1", "tribune.svc.cluster.local", true),
            (&open, "::1", "localhost.evil:8500", false),
            (&open, "::ffff:127.0.0.1", "127.0.0.1.evil", false),
            (&open, "10.0.0.1", "a.example.com", true),
            (&listed, "::1", "a.example.com:80", true),
            (&listed, "10.0.0.1", "evilexample.com", false),
        ] {
            let browser = Sender { host: Some(host), language: Some("*"), ..Sender::default() };
            assert_eq!(admits(admission, Get, from, browser), want, "{host}");
            assert!(admits(admission, Get, from, Sender { language: None, ..browser }));
            assert!(admits(admission, Get, from, Sender { mode: Some("cors"), ..browser }));
        }
    }

    #[test]
    fn other_sites_make_changes_only_if_the_configuration_names_them() {
        let admission = HttpAdmission {
            other_origin: Some("http://friend".to_owned()),
            ..HttpAdmission::default()
        };
        for (site, origin, want) in [
            (Some("cross-site"), None, false),
            (Some("same-site"), Some("http://localhost:81"), false),
            (None, Some("null"), false),
            (None, Some("http://localhost"), true),
            (Some("cross-site"), Some("http://friend"), true),
        ] {
            let sender = Sender { site, origin, host: Some("localhost"), ..Sender::default() };
            assert_eq!(admits(&admission, Post, "::1", sender), want, "{sender:?}");
            assert!(admits(&admission, Get, "::1", sender));
            assert_eq!(
                admits(&admission, Get, "::1", Sender { destination: Some("script"), ..sender }),
                want
            );
        }
    }
}
