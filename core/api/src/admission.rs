//! Access rules of an agent's configuration, which are checked before a request is planned.

mod browser;

use std::borrow::Cow;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::endpoint::{self, Kind};
use crate::wire::error::Error;
use crate::wire::http::{Method, Request, Response};
pub use browser::Sender;
pub(crate) use browser::without_port;

/// Restrictions for the clients of this agent. By default, there are none.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct HttpAdmission {
    /// Prefixes of blocked paths: `http_config.block_endpoints`.
    pub blocked: Vec<String>,
    /// Networks whose clients may write: `http_config.allow_write_http_from`. Empty: all clients
    /// may.
    pub writers: Vec<Network>,
    /// Further names under which browsers may reach this agent, in lower case: `http_config.allowed_hosts`.
    pub hosts: Vec<String>,
    /// The names and domains of this node and its machine, in the same form.
    pub own_hosts: Vec<String>,
    /// The origin whose pages may use the API, or `*`: the configured `Access-Control-Allow-Origin`.
    pub other_origin: Option<String>,
    /// The URL path of the web interface, which starts and ends with a slash. `None`: it is disabled.
    pub ui: Option<String>,
}

/// A range of IP addresses, such as `10.0.0.0/8`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Network(IpNet);

impl HttpAdmission {
    /// Checks that a form of the web interface was sent by one of its own pages, and not by a page of another
    /// site that the user has opened.
    ///
    /// # Errors
    ///
    /// Another page has sent the form, or the browser does not name the page.
    pub fn admit_form(&self, request: &Request<'_>, sender: &Sender<'_>) -> Result<(), Error> {
        let is_form = request.method == Method::Post && request.route().is_web_interface();
        if is_form && !sender.may_send(request) { Err(Error::OtherSite) } else { Ok(()) }
    }

    /// Translates a path below that of the web interface to `/ui/…`, which is the same on all agents. Other
    /// paths stay.
    ///
    /// # Errors
    ///
    /// The response, if the web interface has another path or is disabled.
    #[allow(clippy::result_large_err)] // The caller sends the response at once.
    #[inline]
    pub fn locate<'a>(&self, path: &'a str) -> Result<Cow<'a, str>, Response> {
        let path = endpoint::locate(self.ui.as_deref(), path)?;
        // The first page has the data of many endpoints, and a block of one must not close the web interface.
        if !self.blocked.is_empty()
            && let Some(redirect) = crate::ui::instead_of_status(&path)
            && endpoint::is_blocked(
                &Request::new(Method::Get, &path, "", bytes::Bytes::new()),
                &self.blocked,
            )
        {
            return Err(redirect);
        }
        Ok(path)
    }

    /// Checks whether the client may make this request.
    ///
    /// # Errors
    ///
    /// The configuration forbids it.
    pub fn admit(&self, request: &Request<'_>) -> Result<(), Error> {
        if !self.blocked.is_empty() && endpoint::is_blocked(request, &self.blocked) {
            return Err(Error::Blocked);
        }
        // Clients of a Unix socket have no address, and thus belong to none of the networks.
        if self.writers.is_empty() || request.remote.is_some_and(|it| self.is_writer(it)) {
            return Ok(());
        }
        let route = request.route();
        let is_session = matches!(route.kind, Kind::SignIn | Kind::SignOut);
        if route.changes(request.method) && !is_session { Err(Error::Restricted) } else { Ok(()) }
    }

    /// Checks a request that a client of another agent addresses to this agent.
    ///
    /// # Errors
    ///
    /// The configuration forbids it.
    pub fn admit_forwarded(&self, request: &Request<'_>) -> Result<(), Error> {
        // The loopback address of another machine is in none of this agent's networks.
        let remote = request.remote.filter(|it| !it.to_canonical().is_loopback());
        self.admit(&Request { remote, ..request.clone() })
    }

    fn is_writer(&self, address: IpAddr) -> bool {
        self.writers.iter().any(|it| it.contains(address))
    }
}

impl Network {
    /// Parses a range such as `10.0.0.0/8`.
    pub fn parse(text: &str) -> Option<Self> {
        let (address, bits) = text.split_once('/')?;
        let (address, bits) = (address.parse::<IpAddr>().ok()?, bits.parse::<u8>().ok()?);
        let network = match address.to_canonical() {
            // An IPv4 network in IPv6 notation (RFC 4291, section 2.5.5.2).
            short if short != address && 96 <= bits => IpNet::new(short, bits - 96),
            IpAddr::V4(_) | IpAddr::V6(_) => IpNet::new(address, bits),
        };
        network.ok().map(Self)
    }

    /// Whether `address` is in this range. An IPv4 address in IPv6 notation counts as an IPv4
    /// address.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::v1::flags;

    fn network(text: &str) -> Network {
        Network::parse(text).unwrap()
    }

    fn admit(
        admission: &HttpAdmission,
        method: Method,
        path: &str,
        remote: Option<&str>,
    ) -> Result<(), Error> {
        let remote = remote.map(|it| it.parse().unwrap());
        admission.admit(&Request { remote, ..Request::new(method, path, "", Bytes::new()) })
    }

    #[test]
    fn a_network_contains_the_addresses_with_its_prefix() {
        for (text, inside, outside) in [
            ("10.0.0.0/8", "10.200.3.4", "11.0.0.0"),
            ("10.0.0.0/8", "::ffff:10.1.2.3", "::10.1.2.3"),
            ("10.1.2.3/8", "10.0.0.0", "9.255.255.255"),
            ("10.1.2.3/32", "10.1.2.3", "10.1.2.4"),
            ("0.0.0.0/0", "255.255.255.255", "2001:db8::1"),
            ("2001:db8::/32", "2001:db8:1::1", "2001:db9::1"),
            ("::ffff:10.0.0.0/104", "10.1.2.3", "11.1.2.3"),
            ("::1/128", "::1", "::2"),
            ("::/0", "2001:db8::1", "1.2.3.4"),
        ] {
            let network = network(text);
            assert!(network.contains(inside.parse().unwrap()), "{inside} is in {text}");
            assert!(!network.contains(outside.parse().unwrap()), "{outside} is not in {text}");
        }
        for text in ["10.0.0.0", "10.0.0.0/33", "::/129", "::ffff:10.0.0.0/129", "x/8", "10.0.0.0/"]
        {
            assert_eq!(Network::parse(text), None, "{text}");
        }
    }

    #[test]
    fn a_blocked_path_stays_blocked_with_escapes() {
        let admission =
            HttpAdmission { blocked: vec!["/v1/kv/secret".to_owned()], ..HttpAdmission::default() };
        let ask = |path| admit(&admission, Method::Get, path, Some("127.0.0.1"));
        assert_eq!(ask("/v1/kv/public"), Ok(()));
        assert_eq!(ask("/v1/kv/secret"), Err(Error::Blocked));
        assert_eq!(ask("/v1/kv/secret/one"), Err(Error::Blocked));
        assert_eq!(ask("/v1/kv/%73ecret"), Err(Error::Blocked));
        assert_eq!(ask("/%76%31/kv/secret"), Err(Error::Blocked));
    }

    #[test]
    fn each_client_may_evaluate_flags_but_not_change_them() {
        let (writers, blocked) = (vec![network("10.0.0.0/8")], vec!["/v1/kv/flags/b".to_owned()]);
        let admission = HttpAdmission { writers, blocked, ..HttpAdmission::default() };
        let ask = |path| admit(&admission, Method::Post, path, Some("192.0.2.1"));
        for path in [flags::ALL, flags::ONE, flags::SETS] {
            assert_eq!(ask(path), Ok(()));
        }
        assert_eq!(ask("/ui/dc1/flags/a"), Err(Error::Restricted));
        assert_eq!(ask("/ui/dc1/flags/b"), Err(Error::Blocked));
    }

    #[test]
    fn a_page_is_blocked_together_with_the_endpoints_for_the_same_data() {
        let admission =
            HttpAdmission { blocked: vec!["/v1/health/".to_owned()], ..HttpAdmission::default() };
        let ask = |path| admit(&admission, Method::Get, path, None);
        assert_eq!(ask("/ui/dc1/services"), Err(Error::Blocked));
        assert_eq!(ask("/ui/dc1/services/web"), Err(Error::Blocked));
        assert_eq!(ask("/v1/dns/service/web"), Err(Error::Blocked));
        assert_eq!(ask("/ui/dc1/assets/ui.css"), Ok(()));
        assert_eq!(ask("/v1/operator/status"), Err(Error::Blocked));
        let with_ui = HttpAdmission { ui: Some("/ui/".into()), ..admission.clone() };
        assert_eq!(with_ui.locate("/ui/dc1/status").unwrap_err().headers[0].1, "../dc1/services");

        let admission = HttpAdmission { blocked: vec!["/v1/operator/".to_owned()], ..admission };
        let ask = |query| {
            admission.admit(&Request::new(Method::Get, "/ui/dc1/kv/a/", query, Default::default()))
        };
        assert_eq!(["", "consumers=auto"].map(ask), [Ok(()), Err(Error::Blocked)]);
    }

    #[test]
    fn only_pages_of_the_web_interface_may_send_its_forms() {
        let sender =
            |site, origin| Sender { site, origin, host: Some("a:8500"), ..Sender::default() };
        let cases = [
            (sender(Some("same-origin"), None), true),
            (sender(Some("same-site"), Some("http://a:8500")), false),
            (sender(Some("cross-site"), None), false),
            (sender(None, Some("http://a:8500")), true),
            (sender(None, Some("http://b:8500")), false),
            (sender(None, Some("null")), false),
            (sender(None, None), false),
        ];
        let ask = |method, path, sender: &Sender<'_>| {
            let request = Request::new(method, path, "", Bytes::new());
            HttpAdmission::default().admit_form(&request, sender)
        };
        for (sender, is_admitted) in cases {
            assert_eq!(
                ask(Method::Post, "/ui/dc1/kv/a", &sender).is_ok(),
                is_admitted,
                "{sender:?}"
            );
            assert_eq!(ask(Method::Get, "/ui/dc1/kv/a", &sender), Ok(()));
            assert_eq!(ask(Method::Put, "/v1/kv/a", &sender), Ok(()));
        }
    }

    #[test]
    fn the_web_interface_has_the_configured_path() {
        let at = |ui: Option<&str>| HttpAdmission {
            ui: ui.map(str::to_owned),
            ..HttpAdmission::default()
        };
        let cases = [
            (None, "/ui/dc1/services", "404"),
            (None, "/", "/"),
            (Some("/ui/"), "/ui/dc1/services", "/ui/dc1/services"),
            (Some("/ui/"), "/ui", "to /ui/"),
            (Some("/ui/"), "/", "to /ui/"),
            (Some("/ui/"), "/v1/kv/ui/a", "/v1/kv/ui/a"),
            (Some("/consul/"), "/consul/dc1/services", "/ui/dc1/services"),
            (Some("/consul/"), "/consul", "to /consul/"),
            (Some("/consul/"), "/other", "/other"),
            (Some("/"), "/", "/ui/"),
            (Some("/"), "/dc1/services", "/ui/dc1/services"),
            (Some("/"), "/v1/kv/a", "/v1/kv/a"),
            (Some("/"), "/ofrep/v1/evaluate/flags", "/ofrep/v1/evaluate/flags"),
        ];
        for (ui, path, want) in cases {
            let found = at(ui).locate(path).map(Cow::into_owned);
            let found = found.unwrap_or_else(|it| match it.headers.first() {
                Some((_, location)) => format!("to {location}"),
                None => it.status.to_string(),
            });
            assert_eq!(found, want, "{ui:?} {path}");
        }
    }

    #[test]
    fn only_clients_of_the_listed_networks_may_write() {
        let admission =
            HttpAdmission { writers: vec![network("10.0.0.0/8")], ..HttpAdmission::default() };
        for method in [Method::Get, Method::Head, Method::Options] {
            assert_eq!(admit(&admission, method, "/v1/kv/a", Some("192.0.2.1")), Ok(()));
        }
        for method in [Method::Put, Method::Post, Method::Delete, Method::Patch, Method::Other] {
            assert_eq!(admit(&admission, method, "/v1/kv/a", Some("10.1.1.1")), Ok(()));
            assert_eq!(
                admit(&admission, method, "/v1/kv/a", Some("192.0.2.1")),
                Err(Error::Restricted)
            );
            assert_eq!(admit(&admission, method, "/v1/kv/a", None), Err(Error::Restricted));
            assert_eq!(admit(&HttpAdmission::default(), method, "/v1/kv/a", None), Ok(()));
        }
    }
}
