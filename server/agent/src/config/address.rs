//! Resolves the addresses in the configuration.

mod select;
pub(super) mod template;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use template::TemplateError;
pub(crate) use template::expand;
use tribune_io::net::with_ipv6;

use super::check::Checker;
use super::runtime::{Listen, Ports};

/// All addresses of an agent.
#[derive(Clone, Debug)]
pub(crate) struct Addresses {
    pub(crate) bind: IpAddr,
    pub(crate) advertise: IpAddr,
    pub(crate) advertise_wan: IpAddr,
    pub(crate) serf_lan: IpAddr,
    pub(crate) serf_wan: IpAddr,
    pub(crate) ports: Ports,
    pub(crate) dns: Vec<SocketAddr>,
    pub(crate) http: Vec<Listen>,
    pub(crate) https: Vec<SocketAddr>,
    pub(crate) xds: Vec<Listen>,
}

impl Addresses {
    pub(crate) fn read(checker: &mut Checker<'_>) -> Self {
        let ports = ports(checker);
        let bind = single_ip(checker, "bind_addr").unwrap_or(ANY);
        let serf_lan = single_ip(checker, "serf_lan").unwrap_or(bind);
        let serf_wan = single_ip(checker, "serf_wan").unwrap_or(bind);
        let advertise = match single_ip(checker, "advertise_addr") {
            None if bind.is_unspecified() => detect(checker, bind),
            address => address.unwrap_or(bind),
        };
        if checker.settings.some_text("advertise_addr").is_some() && advertise.is_unspecified() {
            checker.report("advertise_addr", NOT_ADVERTISED);
        }
        let advertise_wan = single_ip(checker, "advertise_addr_wan").unwrap_or(advertise);
        if checker.settings.some_text("advertise_addr_wan").is_some()
            && advertise_wan.is_unspecified()
        {
            let message = NOT_ADVERTISED.replace("address", "WAN address");
            checker.report("advertise_addr_wan", message);
        }
        // As in Go, 0.0.0.0 must include an advertised address of IPv6.
        let needs_ipv6 = advertise.is_ipv6() || advertise_wan.is_ipv6();
        let [bind, serf_lan, serf_wan] = [bind, serf_lan, serf_wan].map(|it| {
            if needs_ipv6 { with_ipv6((it, 0).into(), std::iter::empty()).ip() } else { it }
        });
        let clients = match ips(checker, "client_addr") {
            clients if clients.is_empty() => vec![Ipv4Addr::LOCALHOST.into()],
            clients => clients,
        };
        let dns = sockets(checker, ("DNS", "addresses.dns"), &clients, ports.dns);
        let https_port = port(checker, "ports.https", 0);
        let https = sockets(checker, ("HTTPS", "addresses.https"), &clients, https_port);
        let http = http(checker, &clients, ports.http);
        let xds_port = port(checker, "ports.xds", 0);
        let xds = listeners(checker, "addresses.xds", clients, xds_port);
        if xds.is_empty() && checker.settings.some_text("addresses.xds").is_some() {
            checker.warn("addresses.xds has no effect without ports.xds");
        }
        let addresses = Self {
            bind,
            advertise,
            advertise_wan,
            serf_lan,
            serf_wan,
            ports,
            dns,
            http,
            https,
            xds,
        };
        addresses.check_distinct(checker);
        addresses
    }

    /// Reports two listeners that use the same address.
    fn check_distinct(&self, checker: &mut Checker<'_>) {
        let mut taken: Vec<(&str, &str, Listen)> = Vec::new();
        let tcp = |ip, port| Listen::Tcp(SocketAddr::new(ip, port));
        let dns = self.dns.iter().map(|it| ("DNS", "ports.dns", Listen::Tcp(*it)));
        let http = self.http.iter().map(|it| ("HTTP", "ports.http", it.clone()));
        let https = self.https.iter().map(|it| ("HTTPS", "ports.https", Listen::Tcp(*it)));
        let rpc = [("Server RPC", "ports.server", tcp(self.bind, self.ports.server))];
        let lan = [("Serf LAN", "ports.serf_lan", tcp(self.serf_lan, self.ports.serf_lan))];
        let wan =
            self.ports.serf_wan.map(|it| ("Serf WAN", "ports.serf_wan", tcp(self.serf_wan, it)));
        let xds = self.xds.iter().map(|it| ("xDS", "ports.xds", it.clone()));
        let all = dns.chain(http).chain(https).chain(rpc).chain(lan).chain(wan).chain(xds);
        for (name, path, listen) in all {
            if let Some((other, ..)) = taken.iter().find(|it| it.2 == listen) {
                let address = match &listen {
                    Listen::Tcp(address) => address.to_string(),
                    Listen::Unix(path) => path.display().to_string(),
                };
                let message = format!("{name} address {address} already configured for {other}");
                checker.report(path, message);
            }
            taken.push((name, path, listen));
        }
    }
}

fn ports(checker: &mut Checker<'_>) -> Ports {
    // A required port gets its default if the configuration is wrong, so that the other checks can
    // continue.
    let mut required = |path, default| {
        let port = port(checker, path, default);
        port.unwrap_or_else(|| {
            checker.report(path, format!("{path} must be a port between 1 and 65535"));
            default
        })
    };
    let server = required("ports.server", 8300);
    let serf_lan = required("ports.serf_lan", 8301);
    Ports {
        dns: port(checker, "ports.dns", 8600),
        http: port(checker, "ports.http", 8500),
        server,
        serf_lan,
        serf_wan: port(checker, "ports.serf_wan", 8302),
    }
}

/// Returns the port at `path`. Zero and negative numbers mean `None`: the listener is off.
fn port(checker: &mut Checker<'_>, path: &str, default: u16) -> Option<u16> {
    let number = checker.settings.int(path).unwrap_or_else(|| default.into()).max(0);
    match u16::try_from(number) {
        Ok(port) => (port != 0).then_some(port),
        Err(_) => {
            checker.report(path, format!("{path}: invalid port: {number}"));
            Some(default)
        }
    }
}

/// Returns the addresses of the listener `name`: those at `path`, or else those for all `clients`.
fn sockets(
    checker: &mut Checker<'_>,
    (name, path): (&str, &str),
    clients: &[IpAddr],
    port: Option<u16>,
) -> Vec<SocketAddr> {
    let mut addresses = clients.to_vec();
    if let Some(words) = words(checker, path) {
        if words.iter().any(|it| it.starts_with(UNIX)) {
            checker.report(path, format!("{name} address cannot be a unix socket"));
        }
        let ips = words.into_iter().filter(|it| !it.starts_with(UNIX)).collect();
        addresses = parse(checker, path, ips);
    }
    let Some(port) = port else { return Vec::new() };
    addresses.into_iter().map(|it| SocketAddr::new(it, port)).collect()
}

fn http(checker: &mut Checker<'_>, clients: &[IpAddr], port: Option<u16>) -> Vec<Listen> {
    let mut addresses = clients.to_vec();
    // Tokens must not cross the network in plain text.
    if checker.flag("secure", false) && !clients.iter().all(IpAddr::is_loopback) {
        addresses = vec![Ipv4Addr::LOCALHOST.into()];
    }
    listeners(checker, "addresses.http", addresses, port)
}

/// Returns the Unix sockets and the addresses at `path`, or else the default `addresses`.
fn listeners(
    checker: &mut Checker<'_>,
    path: &str,
    mut addresses: Vec<IpAddr>,
    port: Option<u16>,
) -> Vec<Listen> {
    let mut sockets = Vec::new();
    if let Some(words) = words(checker, path) {
        let (unix, ips): (Vec<_>, _) = words.into_iter().partition(|it| it.starts_with(UNIX));
        sockets = unix.iter().map(|it| Listen::Unix(PathBuf::from(&it[UNIX.len()..]))).collect();
        addresses = parse(checker, path, ips);
    }
    // Without a port, only the Unix sockets are left.
    let ips = if port.is_some() { addresses } else { Vec::new() };
    let tcp = ips.into_iter().zip(std::iter::repeat(port.unwrap_or(0)));
    sockets.into_iter().chain(tcp.map(|it| Listen::Tcp(it.into()))).collect()
}

/// Returns the address at which other agents reach this machine, in the address family of `bind`.
fn detect(checker: &mut Checker<'_>, bind: IpAddr) -> IpAddr {
    let host = checker.host;
    let (what, found): (_, Vec<IpAddr>) = match bind {
        IpAddr::V4(_) => {
            ("private IPv4", host.private_v4().into_iter().map(IpAddr::from).collect())
        }
        IpAddr::V6(_) => ("public IPv6", host.public_v6().into_iter().map(IpAddr::from).collect()),
    };
    match found.as_slice() {
        [address] => return *address,
        [] if host.is_stand_in => {
            checker.warn(format!("No {what} address found. An agent on this machine needs bind_addr or advertise_addr"));
            return STAND_IN;
        }
        [] => checker.report(
            "advertise_addr",
            format!(
                "No {what} address found. Set bind_addr or advertise_addr to the address at which \
                 other agents reach this one"
            ),
        ),
        _ => checker.report(
            "advertise_addr",
            format!(
                "Multiple {what} addresses found. \
                 Please configure one with 'bind' and/or 'advertise'."
            ),
        ),
    }
    bind
}

fn single_ip(checker: &mut Checker<'_>, path: &str) -> Option<IpAddr> {
    let addresses = ips(checker, path);
    if 1 < addresses.len() {
        let message = format!(
            "{path} cannot contain multiple addresses. Use 'addresses.{{dns,http,https}}' instead."
        );
        checker.report(path, message);
    }
    addresses.first().copied()
}

fn ips(checker: &mut Checker<'_>, path: &str) -> Vec<IpAddr> {
    let words = words(checker, path).unwrap_or_default();
    parse(checker, path, words)
}

fn parse(checker: &mut Checker<'_>, path: &str, words: Vec<String>) -> Vec<IpAddr> {
    let mut addresses = Vec::new();
    for word in words {
        let bare = word.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(&word);
        match bare.parse() {
            Ok(address) => addresses.push(address),
            Err(_) => checker.report(path, format!("{path}: invalid ip address: {word}")),
        }
    }
    addresses
}

/// Returns the words at `path` after expanding templates. `None` if the setting is missing or empty.
fn words(checker: &mut Checker<'_>, path: &str) -> Option<Vec<String>> {
    let text = checker.settings.some_text(path)?;
    match expand(text, checker.host) {
        Ok(text) => Some(text.split_whitespace().map(str::to_owned).collect()),
        Err(error @ TemplateError::NoAddress) if checker.host.is_stand_in => {
            checker.warn(format!("{path}: {text}: {error}. An agent would not start here"));
            Some(vec![STAND_IN.to_string()])
        }
        Err(error) => {
            checker.report(path, format!("{path}: error parsing {text:?}: {error}"));
            Some(Vec::new())
        }
    }
}

const ANY: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
/// Stands for an address of another machine (RFC 5737).
const STAND_IN: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
const UNIX: &str = "unix://";
const NOT_ADVERTISED: &str = "Advertise address cannot be 0.0.0.0, :: or [::]";
