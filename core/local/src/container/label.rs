//! Makes services of a container's labels and variables, which have the names that Registrator gave them.
//!
//! Images carry labels and variables too. So none runs a command or chooses the host that a check calls, and
//! no variable becomes metadata.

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

/// The settings of a container by port and key. Those without a port are for all ports.
struct Settings<'a>(BTreeMap<(Option<u16>, String), &'a str>);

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
    if !takes_all && !has_names || settings.0.contains_key(&(None, "IGNORE".into())) {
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
    // A port that has a name of its own need not be exposed.
    let named = settings.0.keys().filter(|it| it.1 == "NAME").filter_map(|it| it.0);
    let named = named.filter(|number| exposed.iter().all(|it| it.port.number != *number));
    let named: Vec<_> = named.map(|number| of(Port { number, is_udp: false })).collect();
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
        let address = host.locate(place, it.port, it.get("NETWORK"));
        match address.and_then(|address| it.service(container, address, 1 < count, host)) {
            Ok(service) if offer.services.iter().any(|it| it.id == service.id) => {
                let Port { number, .. } = it.port;
                offer.problems.push(format!(
                    "port {number}: another port has the id {:?}: use SERVICE_{number}_ID",
                    service.id
                ));
            }
            Ok(service) => offer.services.push(service),
            Err(why) => offer.problems.push(format!("port {}: {why}", it.port.number)),
        }
    }
    offer
}

/// The part of an environment variable that the agent keeps. Its value may be a secret, unless it is a setting.
pub(super) fn variable((name, value): (&str, &str)) -> Option<(String, String)> {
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

impl<'a> OfPort<'a> {
    /// The value of a key that names this port.
    fn own(self, key: &str) -> Option<&'a str> {
        self.all.0.get(&(Some(self.port.number), key.to_owned())).copied()
    }

    fn get(self, key: &str) -> Option<&'a str> {
        self.own(key).or_else(|| self.all.0.get(&(None, key.to_owned())).copied())
    }

    /// The value of a key that `false` switches off.
    fn on(self, key: &str) -> Option<&'a str> {
        self.get(key).filter(|it| !it.eq_ignore_ascii_case("false"))
    }

    fn span(self, key: &str) -> Result<Option<Duration>, String> {
        self.on(key).map(duration::parse).transpose().map_err(|why| format!("{PREFIX}{key}: {why}"))
    }

    fn service(
        self,
        container: &Inspection,
        address: SocketAddr,
        is_one_of_several: bool,
        host: &Host,
    ) -> Result<ServiceDefinition, String> {
        let Port { number, is_udp } = self.port;
        let mut name = self.get("NAME").unwrap_or_else(|| default_name(container)).to_owned();
        if is_one_of_several && self.own("NAME").is_none() {
            name += &format!("-{number}");
        }
        let default_id = || {
            format!("{}:{}:{number}{}", host.node, container.name, if is_udp { ":udp" } else { "" })
        };
        let mut tags = split_tags(self.get("TAGS").unwrap_or_default());
        tags.extend(host.config.tags.iter().cloned().chain(is_udp.then(|| "udp".to_owned())));
        // Keys with this port come after those without one, and replace them.
        let meta = self.all.0.iter().filter(|((port, key), _)| {
            port.is_none_or(|it| it == number) && !is_setting(key) && !key.starts_with("CHECK_")
        });
        let service = ServiceDefinition {
            id: self.get("ID").map_or_else(default_id, str::to_owned),
            name,
            tags,
            address: address.ip().to_string(),
            port: address.port().into(),
            meta: meta.map(|((_, key), value)| (key.to_lowercase(), (*value).to_owned())).collect(),
            checks: self.check(address)?.into_iter().collect(),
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
    fn check(self, address: SocketAddr) -> Result<Option<CheckDefinition>, String> {
        let mut check = CheckDefinition {
            status: self.get("CHECK_INITIAL_STATUS").unwrap_or_default().to_owned(),
            interval: self.span("CHECK_INTERVAL")?.unwrap_or(INTERVAL),
            timeout: self.span("CHECK_TIMEOUT")?.unwrap_or_default(),
            tls_skip_verify: self.on("CHECK_TLS_SKIP_VERIFY").is_some(),
            ..CheckDefinition::default()
        };
        let web =
            ["CHECK_HTTP", "CHECK_HTTPS"].into_iter().find_map(|key| Some((key, self.on(key)?)));
        if let Some((key, path)) = web {
            if !path.starts_with('/') {
                return Err(format!(
                    "{PREFIX}{key} must be a path that starts with /, not {path:?}"
                ));
            }
            check.http = format!("{}://{address}{path}", key["CHECK_".len()..].to_lowercase());
            check.method = self.get(&format!("{key}_METHOD")).unwrap_or_default().to_owned();
        } else if let Some(ttl) = self.span("CHECK_TTL")? {
            (check.ttl, check.interval) = (ttl, Duration::ZERO);
        } else if self.on("CHECK_TCP").is_some() {
            check.tcp = address.to_string();
        } else if self.on("CHECK_GRPC").is_some() {
            check.grpc = address.to_string();
            check.grpc_use_tls = self.on("CHECK_GRPC_USE_TLS").is_some();
        } else {
            return Ok(None);
        }
        Ok(Some(check))
    }
}

/// Splits `SERVICE_80_NAME` into its port and its key.
fn split(name: &str) -> Option<(Option<u16>, String)> {
    let rest = name.strip_prefix(PREFIX)?;
    let with_port =
        rest.split_once('_').and_then(|(port, key)| Some((Some(port.parse().ok()?), key)));
    let (port, key) = with_port.unwrap_or((None, rest));
    Some((port, key.to_ascii_uppercase()))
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

const INTERVAL: Duration = Duration::from_secs(10);
