//! Resolves the addresses in the configuration.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use tribune_api::admission::Network;

use super::check::Checker;
use super::host::Host;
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
        let clients = match ips(checker, "client_addr") {
            clients if clients.is_empty() => vec![Ipv4Addr::LOCALHOST.into()],
            clients => clients,
        };
        let dns = sockets(checker, ("DNS", "addresses.dns"), &clients, ports.dns);
        let https_port = port(checker, "ports.https", 0);
        let https = sockets(checker, ("HTTPS", "addresses.https"), &clients, https_port);
        let http = http(checker, &clients, ports.http);
        let addresses =
            Self { bind, advertise, advertise_wan, serf_lan, serf_wan, ports, dns, http, https };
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
        for (name, path, listen) in dns.chain(http).chain(https).chain(rpc).chain(lan).chain(wan) {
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
    let mut sockets = Vec::new();
    if let Some(words) = words(checker, "addresses.http") {
        let (unix, ips): (Vec<_>, _) = words.into_iter().partition(|it| it.starts_with(UNIX));
        sockets = unix.iter().map(|it| Listen::Unix(PathBuf::from(&it[UNIX.len()..]))).collect();
        addresses = parse(checker, "addresses.http", ips);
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
        Err(error) => {
            checker.report(path, format!("{path}: error parsing {text:?}: {error}"));
            Some(Vec::new())
        }
    }
}

/// The reason why a template cannot be expanded. The operator can write the address instead.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum TemplateError {
    /// `{{` without `}}`.
    #[error("unclosed template")]
    Unclosed,
    /// The template is not among the supported ones.
    #[error(
        "unsupported template {0:?}: use GetPrivateIP, GetPublicIP, GetInterfaceIP \"name\", or \
         GetPrivateInterfaces | include \"network\" \"10.0.0.0/8\" | attr \"address\""
    )]
    Unsupported(String),
    /// The machine has no such address.
    #[error("template {0:?}: no such address on this machine")]
    NoAddress(String),
}

/// Expands templates like `{{ GetPrivateIP }}`.
pub(crate) fn expand(text: &str, host: &Host) -> Result<String, TemplateError> {
    let Some((head, rest)) = text.split_once("{{") else { return Ok(text.to_owned()) };
    let (template, tail) = rest.split_once("}}").ok_or(TemplateError::Unclosed)?;
    let words: Vec<_> = template.split_whitespace().collect();
    let v4 = |it: Vec<Ipv4Addr>| it.into_iter().map(IpAddr::from).collect::<Vec<_>>();
    let found = match words.as_slice() {
        ["GetPrivateIP"] => v4(host.private_v4().into_iter().take(1).collect()),
        ["GetPrivateIPs"] => v4(host.private_v4()),
        ["GetPublicIP"] => v4(host.public_v4().into_iter().take(1).collect()),
        ["GetPublicIPs"] => v4(host.public_v4()),
        ["GetInterfaceIP", name] => host.interface(unquoted(name)).into_iter().take(1).collect(),
        ["GetInterfaceIPs", name] => host.interface(unquoted(name)),
        [
            source @ ("GetPrivateInterfaces" | "GetAllInterfaces"),
            "|",
            "include",
            "\"network\"",
            network,
            "|",
            "attr",
            "\"address\"",
        ] => {
            let network = Network::parse(unquoted(network))
                .ok_or_else(|| TemplateError::Unsupported(template.trim().to_owned()))?;
            let is_private = *source == "GetPrivateInterfaces";
            let addresses =
                if is_private { host.private_v4() } else { host.v4.iter().copied().collect() };
            v4(addresses).into_iter().filter(|it| network.contains(*it)).collect()
        }
        _ => return Err(TemplateError::Unsupported(template.trim().to_owned())),
    };
    if found.is_empty() {
        return Err(TemplateError::NoAddress(template.trim().to_owned()));
    }
    let found: Vec<_> = found.iter().map(IpAddr::to_string).collect();
    Ok(format!("{head}{}{}", found.join(" "), expand(tail, host)?))
}

fn unquoted(word: &str) -> &str {
    word.trim_matches(['"', '\'', '`'])
}

const ANY: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
const UNIX: &str = "unix://";
const NOT_ADVERTISED: &str = "Advertise address cannot be 0.0.0.0, :: or [::]";

#[test]
fn address_templates_are_expanded_or_rejected() {
    let host = Host {
        v4: ["10.0.0.7", "192.168.1.2", "8.8.4.4", "127.0.0.1"]
            .map(|it| it.parse().unwrap())
            .into(),
        networks: vec![("eth1".into(), [192, 168, 1, 0].into(), [255, 255, 255, 0].into())],
        ..Host::default()
    };
    let cases = [
        ("1.2.3.4", Ok("1.2.3.4")),
        ("{{ GetPrivateIP }}", Ok("10.0.0.7")),
        ("{{GetPrivateIPs}}", Ok("10.0.0.7 192.168.1.2")),
        ("{{ GetPublicIP }} ::1", Ok("8.8.4.4 ::1")),
        ("{{ GetInterfaceIP \"eth1\" }}", Ok("192.168.1.2")),
        ("{{ GetInterfaceIP \"lo\" }}", Ok("127.0.0.1")),
        (
            "{{ GetPrivateInterfaces | include \"network\" \"192.168.0.0/16\" | attr \"address\" }}",
            Ok("192.168.1.2"),
        ),
        (
            "{{ GetInterfaceIP \"eth9\" }}",
            Err(TemplateError::NoAddress("GetInterfaceIP \"eth9\"".into())),
        ),
        ("{{ nope }}", Err(TemplateError::Unsupported("nope".into()))),
        ("{{ GetPrivateIP", Err(TemplateError::Unclosed)),
    ];
    for (text, want) in cases {
        assert_eq!(expand(text, &host), want.map(str::to_owned), "{text}");
    }
}
