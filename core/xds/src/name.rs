//! The names that clients dial. They are those of DNS, whose end may be left out.
//!
//! ```text
//!   web    v2.web    web.service.dc2    v2.web.service.dc2.consul    web.service.grpc.port    grpc.port.web
//! ```
//!
//! A number after a colon is ignored.

use tribune_api::balance::TagAndPort;
use tribune_api::dns::Config;
use tribune_api::dns::name::{self, Lookup};

use crate::source::Selection;

/// What a name asks for.
#[derive(Debug, Eq, PartialEq)]
pub(crate) enum Name {
    /// A service, as its splitter and its resolver direct. The tag is empty, or only names a port.
    Service(Selection),
    /// The instances with a tag or in a datacenter. No entry selects among them.
    Exact(Selection),
}

impl Name {
    pub(crate) fn service(&self) -> &str {
        let (Self::Service(selection) | Self::Exact(selection)) = self;
        &selection.service
    }
}

/// The name of the cluster that has only the split with this label.
pub(crate) fn of_split(name: &str, label: &str) -> String {
    format!("{name}{SPLIT}{label}")
}

/// Reverts [`of_split`], if this is such a name.
pub(crate) fn split_in(name: &str) -> (&str, Option<&str>) {
    name.split_once(SPLIT).map_or((name, None), |it| (it.0, Some(it.1)))
}

const SPLIT: &str = "#split=";

/// The length of the longest name that a client can ask for.
pub(crate) const LEN_MAX: usize = 512;

/// Upper and lower case are equal. A port at the end has no meaning, but many programs insist on one.
///
/// # Errors
///
/// The name is none of a service.
pub(crate) fn parse(name: &str, zone: &Config) -> Result<Name, String> {
    let (name, _) = split_in(name);
    let port = name.rsplit_once(':').filter(|it| it.1.parse::<u16>().is_ok());
    let name = port.map_or(name, |it| it.0).trim_end_matches('.').to_ascii_lowercase();
    let domain = &zone.domain;
    for full in [name.clone(), format!("{name}.{domain}"), format!("{name}.service.{domain}")] {
        let (Ok(parsed), port) = name::parse_with_port(&full, zone) else { continue };
        match parsed.lookup {
            Lookup::Service { name, tag } | Lookup::Location { name, tag } if !name.is_empty() => {
                let port = port.map(|it| format!("{it}.port"));
                let tag = Vec::from_iter(tag.into_iter().chain(port.as_deref())).join(".");
                let has_tag =
                    TagAndPort::in_tag(&tag).map_or(!tag.is_empty(), |it| it.tag.is_some());
                let datacenter = parsed.datacenter.filter(|it| *it != zone.datacenter);
                let selection = Selection {
                    service: name.to_owned(),
                    tag,
                    filter: String::new(),
                    datacenter: datacenter.unwrap_or_default().to_owned(),
                };
                let is_exact = has_tag || parsed.datacenter.is_some();
                return Ok(if is_exact {
                    Name::Exact(selection)
                } else {
                    Name::Service(selection)
                });
            }
            Lookup::Mesh(..) | Lookup::Node(_) | Lookup::PreparedQuery(_) if full == name => break,
            Lookup::Apex
            | Lookup::Inner
            | Lookup::Service { .. }
            | Lookup::Location { .. }
            | Lookup::Mesh(..)
            | Lookup::Node(_)
            | Lookup::Address(_)
            | Lookup::PreparedQuery(_)
            | Lookup::Reverse(_) => {}
        }
    }
    Err("this is not the name of a service: use SERVICE, TAG.SERVICE or SERVICE.service.DATACENTER"
        .into())
}

#[test]
fn names_are_those_of_dns_with_or_without_their_end() {
    let parsed = |name| match parse(name, &Config::new("dc1")) {
        Ok(Name::Service(it)) => it.to_string(),
        Ok(Name::Exact(it)) => format!("{}|{}|{}", it.tag, it.service, it.datacenter),
        Err(_) => "-".to_owned(),
    };
    for (names, expected) in [
        ("web Web web:443 web.service web.service.consul. _web._tcp.service.consul", "web"),
        ("v2.web v2.web.service.consul v2.web.service.dc1 _web._v2.service.consul", "v2|web|"),
        ("grpc.port.web web.service.grpc.port web.service.grpc.port.consul", "grpc.port.web"),
        ("v2.grpc.port.web v2.web.service.grpc.port", "v2.grpc.port|web|"),
        ("web:443#split=a", "web"),
        ("1.2.web", "1.2|web|"),
        ("web.service.dc2 web.service.dc2.consul web.service.dc2.dc.consul", "|web|dc2"),
        ("web.service.dc1", "|web|"),
        ("consul", "consul"),
        ("service", "service"),
        ("node", "node"),
        ("grpc.query", "grpc|query|"),
        (". :80 db.query.consul n1.node.consul web.connect.consul", "-"),
    ] {
        names.split(' ').for_each(|name| assert_eq!(parsed(name), expected, "{name}"));
    }
}
