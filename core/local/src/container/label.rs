//! Makes services of a container's labels and variables, which have the names that Registrator gave them.
//!
//! Images carry labels and variables too. So none runs a command or chooses the host that a check calls, and
//! no variable becomes metadata.
//!
//! `SERVICE_NAME=dns` names the services of both protocols of a port `dns-53`. A UDP port gets no check if its TCP port is
//! unreachable.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use tribune_base::duration;
use tribune_base::time::Duration;
use tribune_state::catalog::SERVERS_SERVICE;

use super::address::Host;
use super::engine::{Inspection, Port};
use crate::definition::{CheckDefinition, ServiceDefinition};

/// The services that a container asks for.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Offer {
    pub(crate) services: Vec<ServiceDefinition>,
    /// Why a service is missing or a setting has no effect.
    pub(crate) problems: Vec<String>,
}

/// The settings of a container by their ports and their key.
struct Settings<'a>(BTreeMap<(Scope, String), &'a str>);

/// The ports that a setting is for. A later variant wins.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
enum Scope {
    All,
    /// The ports with this number, for TCP and UDP.
    Number(u16),
    Port(Port),
}

/// The settings of one port.
#[derive(Clone, Copy)]
struct OfPort<'a> {
    all: &'a Settings<'a>,
    port: Port,
}

/// Returns the services of `container`. `place` has its addresses: itself, or the container whose networks it uses.
pub(super) fn offer(container: &Inspection, place: Option<&Inspection>, host: &Host) -> Offer {
    let settings = Settings::new(container);
    let mut offer = Offer { services: Vec::new(), problems: settings.notices() };
    let has_names = settings.0.keys().any(|it| it.1 == "NAME");
    let has_others = settings.0.keys().any(|it| it.1 == "TAGS" || it.1.starts_with("CHECK_"));
    let takes_all = host.config.registers_all || !has_names && has_others;
    if !takes_all && !has_names || settings.0.contains_key(&(Scope::All, "IGNORE".into())) {
        return Offer::default();
    }
    let Some(place) = place else {
        offer.problems.push("the container whose networks it uses does not run".into());
        return offer;
    };
    let of = |port| OfPort { all: &settings, port };
    let is_reachable = |it: &OfPort<'_>| {
        !host.uses_published(place, it.get("NETWORK"))
            || place.ports.get(&it.port).is_some_and(|it| !it.is_empty())
    };
    let exposed: Vec<_> = container.ports.keys().copied().map(of).collect();
    let count = exposed.iter().filter(|it| is_reachable(it)).count();
    let named = settings.unexposed(container).into_iter().map(of);
    let ports = exposed.into_iter().chain(named).filter(|it| it.get("IGNORE").is_none());
    let ports: Vec<_> = ports.filter(|it| takes_all || it.get("NAME").is_some()).collect();
    let is_asked = has_names || has_others;
    if ports.is_empty() && container.ports.is_empty() && is_asked {
        offer
            .problems
            .push("the container exposes no port: use -p, --expose or SERVICE_<port>_NAME".into());
    }
    for it in ports {
        // An image may expose more ports than its user publishes.
        if !is_reachable(&it) && it.own("NAME").is_none() && (count != 0 || !is_asked) {
            continue;
        }
        if let Err(why) = offer.add(it, container, place, 1 < count, host) {
            offer.problems.push(format!("port {}: {why}", it.port.number));
        }
    }
    offer
}

impl Offer {
    /// Adds the service of a port. A TCP port must come before the UDP port with its number.
    fn add(
        &mut self,
        settings: OfPort<'_>,
        container: &Inspection,
        place: &Inspection,
        is_one_of_several: bool,
        host: &Host,
    ) -> Result<(), String> {
        let Port { number, is_udp } = settings.port;
        let locate = |port| host.locate(place, port, settings.get("NETWORK"));
        let address = locate(settings.port)?;
        // Checks connect over TCP, so that of a UDP port goes to the TCP port with the same number.
        let tcp = Port { number, is_udp: false };
        let has_tcp = container.ports.contains_key(&tcp);
        // A check for all ports is meant for the container's TCP ports, if it has any.
        let is_for_others = container.ports.keys().any(|it| !it.is_udp)
            && TCP_CHECKS.iter().all(|it| settings.own(it).is_none());
        let target = locate(tcp).ok().filter(|_| !is_udp || has_tcp || !is_for_others);
        let mut service = settings.service(container, address, target, is_one_of_several, host)?;
        let is_taken = |id: &str| self.services.iter().any(|it| it.id == id);
        if is_udp && has_tcp && is_taken(&service.id) {
            service.id += UDP_SUFFIX;
        }
        if is_taken(&service.id) {
            return Err(format!(
                "another port has the id {:?}: use SERVICE_{number}_ID",
                service.id
            ));
        }
        if service.checks.is_empty() && TCP_CHECKS.iter().any(|it| settings.on(it).is_some()) {
            self.problems.push(format!(
                "port {number}: a UDP port gets no check over TCP, unless {number}/tcp is reachable too"
            ));
        }
        self.services.push(service);
        Ok(())
    }
}

/// The part of an environment variable that the agent keeps. Its value may be a secret, unless it is a setting.
pub(super) fn variable(assignment: &str) -> Option<(String, String)> {
    let (name, value) = assignment.split_once('=')?;
    let (_, key) = split(name)?;
    let value = if is_setting(&key) { value } else { key.starts_with("CHECK_").then_some("-")? };
    Some((name.to_owned(), value.to_owned()))
}

impl<'a> Settings<'a> {
    /// A label wins over a variable. An empty value counts as none.
    fn new(container: &'a Inspection) -> Self {
        let pairs = container.variables.iter().chain(&container.labels);
        let mut all: BTreeMap<_, _> =
            pairs.filter_map(|(name, value)| Some((split(name)?, value.trim()))).collect();
        all.retain(|_, value| !value.is_empty());
        Self(all)
    }

    /// The ports that have a name of their own, and so need not be exposed.
    fn unexposed(&self, container: &Inspection) -> BTreeSet<Port> {
        let mut ports = BTreeSet::new();
        for (scope, _) in self.0.keys().filter(|it| it.1 == "NAME") {
            if !container.ports.keys().any(|it| scope.includes(*it)) {
                ports.extend(match *scope {
                    Scope::All => None,
                    Scope::Number(number) => Some(Port { number, is_udp: false }),
                    Scope::Port(port) => Some(port),
                });
            }
        }
        ports
    }

    fn notices(&self) -> Vec<String> {
        let keys: BTreeSet<_> = self.0.keys().map(|it| it.1.as_str()).collect();
        let notice = |key: &str| {
            let why = match key {
                "CHECK_SCRIPT" | "CHECK_CMD" => {
                    "a container cannot run commands on the host. Use HEALTHCHECK"
                }
                "CHECK_DEREGISTER_AFTER" => "a service stays as long as its container runs",
                _ => "there is no such setting",
            };
            format!("{PREFIX}{key} is ignored: {why}")
        };
        keys.into_iter()
            .filter(|it| it.starts_with("CHECK_") && !is_setting(it))
            .map(notice)
            .collect()
    }
}

impl Scope {
    fn includes(self, port: Port) -> bool {
        [Self::All, Self::Number(port.number), Self::Port(port)].contains(&self)
    }
}

impl<'a> OfPort<'a> {
    /// The value of a key that names this port.
    fn own(self, key: &str) -> Option<&'a str> {
        let scopes = [Scope::Port(self.port), Scope::Number(self.port.number)];
        scopes.into_iter().find_map(|it| self.all.0.get(&(it, key.to_owned())).copied())
    }

    fn get(self, key: &str) -> Option<&'a str> {
        self.own(key).or_else(|| self.all.0.get(&(Scope::All, key.to_owned())).copied())
    }

    /// The value of a key that `false` switches off.
    fn on(self, key: &str) -> Option<&'a str> {
        self.get(key).filter(|it| !it.eq_ignore_ascii_case("false"))
    }

    fn span(self, key: &str) -> Result<Option<Duration>, String> {
        self.on(key).map(duration::parse).transpose().map_err(|why| format!("{PREFIX}{key}: {why}"))
    }

    /// `target` is the address for a check over TCP.
    fn service(
        self,
        container: &Inspection,
        address: SocketAddr,
        target: Option<SocketAddr>,
        is_one_of_several: bool,
        host: &Host,
    ) -> Result<ServiceDefinition, String> {
        let Port { number, is_udp } = self.port;
        let mut name = self.get("NAME").unwrap_or_else(|| default_name(container)).to_owned();
        if is_one_of_several && self.own("NAME").is_none() {
            name += &format!("-{number}");
        }
        let default_id = || {
            format!(
                "{}:{}:{number}{}",
                host.node,
                container.name,
                if is_udp { UDP_SUFFIX } else { "" }
            )
        };
        let mut tags = split_tags(self.get("TAGS").unwrap_or_default());
        tags.extend(host.config.tags.iter().cloned().chain(is_udp.then(|| "udp".to_owned())));
        // Keys with this port come after those without one, and replace them.
        let meta = self.all.0.iter().filter(|((scope, key), _)| {
            scope.includes(self.port) && !is_setting(key) && !key.starts_with("CHECK_")
        });
        let service = ServiceDefinition {
            id: self.get("ID").map_or_else(default_id, str::to_owned),
            name,
            tags,
            address: address.ip().to_string(),
            port: address.port().into(),
            meta: meta.map(|((_, key), value)| (key.to_lowercase(), (*value).to_owned())).collect(),
            checks: self.check(target)?.into_iter().collect(),
            ..ServiceDefinition::default()
        };

        if let Some(text) = [&service.name, &service.id]
            .into_iter()
            .chain(&service.tags)
            .find(|it| it.contains(char::is_control))
        {
            return Err(format!("{text:?} contains a control character"));
        }
        if service.name.contains(['"', '\'']) {
            return Err(format!(
                "the name {} contains quotes: remove them from {PREFIX}NAME",
                service.name
            ));
        }
        if service.id == SERVERS_SERVICE {
            return Err(format!("the id {SERVERS_SERVICE:?} is that of the servers"));
        }
        service.validate().map_err(|it| it.to_string())?;
        Ok(service)
    }

    /// A port has at most one check besides that of its container.
    fn check(self, target: Option<SocketAddr>) -> Result<Option<CheckDefinition>, String> {
        let mut check = CheckDefinition {
            status: self.get("CHECK_INITIAL_STATUS").unwrap_or_default().to_owned(),
            interval: self.span("CHECK_INTERVAL")?.unwrap_or(INTERVAL),
            timeout: self.span("CHECK_TIMEOUT")?.unwrap_or_default(),
            tls_skip_verify: self.on("CHECK_TLS_SKIP_VERIFY").is_some(),
            ..CheckDefinition::default()
        };
        let web =
            ["CHECK_HTTP", "CHECK_HTTPS"].into_iter().find_map(|key| Some((key, self.on(key)?)));
        if let Some(((key, path), address)) = web.zip(target) {
            if !path.starts_with('/') {
                return Err(format!(
                    "{PREFIX}{key} must be a path that starts with /, not {path:?}"
                ));
            }
            check.http = format!("{}://{address}{path}", key["CHECK_".len()..].to_lowercase());
            check.method = self.get(&format!("{key}_METHOD")).unwrap_or_default().to_owned();
        } else if let Some(ttl) = self.span("CHECK_TTL")? {
            (check.ttl, check.interval) = (ttl, Duration::ZERO);
        } else if let Some(address) = self.on("CHECK_TCP").and(target) {
            check.tcp = address.to_string();
        } else if let Some(address) = self.on("CHECK_GRPC").and(target) {
            check.grpc = address.to_string();
            check.grpc_use_tls = self.on("CHECK_GRPC_USE_TLS").is_some();
        } else {
            return Ok(None);
        }
        Ok(Some(check))
    }
}

/// Splits a name such as `SERVICE_80_NAME` or `SERVICE_53_UDP_IGNORE` into its ports and its key.
fn split(name: &str) -> Option<(Scope, String)> {
    let rest = name.strip_prefix(PREFIX)?.to_ascii_uppercase();
    let with_port = rest.split_once('_').and_then(|(port, key)| Some((port.parse().ok()?, key)));
    let Some((number, key)) = with_port else { return Some((Scope::All, rest)) };
    Some(match key.split_once('_') {
        // Metadata can begin with the name of a protocol too.
        Some((protocol @ ("TCP" | "UDP"), key)) if is_setting(key) => {
            (Scope::Port(Port { number, is_udp: protocol == "UDP" }), key.to_owned())
        }
        _ => (Scope::Number(number), key.to_owned()),
    })
}

fn is_setting(key: &str) -> bool {
    KEYS.split(' ').any(|it| it == key)
}

/// `registry:5000/team/web:1.2` gives `web`. A container from an image without a name gives its own.
fn default_name(container: &Inspection) -> &str {
    let path = container.image.split('@').next().unwrap_or_default();
    let name = path.rsplit('/').next().and_then(|it| it.split(':').next());
    name.filter(|it| !["", "sha256"].contains(it)).unwrap_or(&container.name)
}

/// Splits a list at commas. `\,` is a comma in a tag.
fn split_tags(list: &str) -> Vec<String> {
    let marked = list.replace("\\,", "\0");
    let tags = marked.split(',').map(|it| it.trim().replace('\0', ","));
    tags.filter(|it| !it.is_empty()).collect()
}

pub(super) const PREFIX: &str = "SERVICE_";

const KEYS: &str = "NAME ID TAGS IGNORE NETWORK CHECK_HTTP CHECK_HTTP_METHOD CHECK_HTTPS CHECK_HTTPS_METHOD CHECK_TCP \
                    CHECK_TTL CHECK_GRPC CHECK_GRPC_USE_TLS CHECK_TLS_SKIP_VERIFY CHECK_INTERVAL CHECK_TIMEOUT \
                    CHECK_INITIAL_STATUS";

/// The checks that connect over TCP.
const TCP_CHECKS: [&str; 4] = ["CHECK_HTTP", "CHECK_HTTPS", "CHECK_TCP", "CHECK_GRPC"];

const UDP_SUFFIX: &str = ":udp";

const INTERVAL: Duration = Duration::from_secs(10);
