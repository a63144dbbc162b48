//! The annotations of a Service, with the names and the meanings that consul-k8s gives them.

use std::collections::BTreeMap;

use tribune_local::definition::{InvalidMeta, ReservedKeys, validate_meta};

use crate::mapping::Mapping;
use crate::objects::{Port, Service};
use crate::rows::{Instance, MARK, Weights};

pub(crate) const PREFIX: &str = "consul.hashicorp.com/service-";

/// What the annotations ask for.
#[derive(Debug)]
pub(crate) struct Annotations<'a> {
    pub(crate) is_synced: bool,
    /// What all instances have in common. `None`: an annotation is invalid, and a guess could misdirect clients.
    pub(crate) template: Option<(Instance, PortChoice<'a>)>,
    pub(crate) problems: Vec<String>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum PortChoice<'a> {
    /// A port of the Service, whose number depends on the kind of instance.
    Of(&'a Port),
    Number(u16),
}

impl<'a> Annotations<'a> {
    pub(crate) fn of(service: &'a Service, mapping: &Mapping, is_synced_by_default: bool) -> Self {
        let mut reader = Reader { service, problems: Vec::new() };
        let is_synced = reader.require("sync", is_synced_by_default, |it| {
            tribune_base::text::parse_bool(it).ok_or("must be true or false")
        });
        if is_synced == Some(false) {
            return Self { is_synced: false, template: None, problems: Vec::new() };
        }
        let default = mapping.default_name(&service.metadata.full_name());
        let mut name = reader.require("name", default, parse_name);
        if name.take_if(|it| it == "consul").is_some() {
            reader.report("name", "it is required, because consul is the name of the servers");
        }
        if let Some(name) = name.as_ref().filter(|it| 63 < it.len() || it.contains('.')) {
            reader.problems.push(format!(
                "DNS cannot resolve {name}: it has a dot, or more than 63 characters"
            ));
        }
        let first = service.spec.ports.first().map_or(PortChoice::Number(0), PortChoice::Of);
        let port = reader.require("port", first, |text| {
            let named = service.spec.ports.iter().find(|it| it.name == text && !text.is_empty());
            let number = || text.parse().ok().map(PortChoice::Number);
            named
                .map(PortChoice::Of)
                .or_else(number)
                .ok_or("is no number, and no port of the Service")
        });
        let passing = reader.prefer("weight", 1_u16, |it| {
            it.parse().ok().filter(|it| *it != 0).ok_or("must be a number from 1 to 65535")
        });
        let own = reader
            .prefer("tags", Vec::new(), parse_tags)
            .into_iter()
            .filter(|it| *it != mapping.tag);
        let tags =
            [mapping.tag.clone()].into_iter().chain(own).filter(|it| !it.is_empty()).collect();
        let meta = reader.meta();
        let weights = Weights { passing: i64::from(passing), warning: 1 };
        let instance =
            name.map(|name| Instance { name, tags, meta, weights, ..Instance::default() });
        Self {
            is_synced: true,
            template: is_synced.and(instance).zip(port),
            problems: reader.problems,
        }
    }
}

struct Reader<'a> {
    service: &'a Service,
    problems: Vec<String>,
}

impl Reader<'_> {
    /// Reads an annotation without which no instance can be added.
    fn require<T>(
        &mut self,
        key: &str,
        default: T,
        parse: impl FnOnce(&str) -> Result<T, &'static str>,
    ) -> Option<T> {
        let Some(text) = self.service.metadata.annotations.get(key) else { return Some(default) };
        let report =
            |why| self.report(key, &format!("{} {why}, so no instance is added", quoted(text)));
        parse(text.trim()).map_err(report).ok()
    }

    /// Reads an annotation that instances can do without.
    fn prefer<T>(
        &mut self,
        key: &str,
        default: T,
        parse: impl FnOnce(&str) -> Result<T, &'static str>,
    ) -> T {
        let Some(text) = self.service.metadata.annotations.get(key) else { return default };
        let report = |why| self.report(key, &format!("{} {why}, so it is ignored", quoted(text)));
        parse(text.trim()).map_err(report).unwrap_or(default)
    }

    fn meta(&mut self) -> BTreeMap<String, String> {
        let Service { metadata, spec, .. } = self.service;
        let ports = spec.ports.iter().filter(|it| !it.name.is_empty()).take(PORTS_MAX);
        let ports =
            ports.filter_map(|it| Some((format!("port-{}", it.name), it.port?.to_string())));
        let mut meta: BTreeMap<_, _> = ports.collect();
        let own =
            metadata.annotations.iter().filter_map(|it| Some((it.0.strip_prefix("meta-")?, it.1)));
        for (count, (key, value)) in own.enumerate() {
            let pair = BTreeMap::from([(key.to_owned(), value.clone())]);
            let why = match validate_meta(&pair, ReservedKeys::Refused) {
                _ if count == META_MAX => format!("A Service may have {META_MAX} such annotations"),
                Ok(()) => {
                    meta.extend(pair);
                    continue;
                }
                Err(InvalidMeta::Pair { reason, .. }) => reason,
                Err(error @ InvalidMeta::TooMany) => error.to_string(),
            };
            self.report(&format!("meta-{key}"), &format!("{why}, so it is ignored"));
            if count == META_MAX {
                break;
            }
        }
        let source = [("external-source", "kubernetes"), ("external-k8s-ns", &metadata.namespace)];
        let fixed = source.into_iter().chain([(MARK, "kubernetes")]);
        meta.extend(fixed.map(|(key, value)| (key.to_owned(), value.to_owned())));
        meta
    }

    fn report(&mut self, key: &str, text: &str) {
        self.problems.push(format!("{PREFIX}{key}: {text}"));
    }
}

fn quoted(text: &str) -> String {
    format!("{:?}", &text[..text.floor_char_boundary(60)])
}

fn parse_name(text: &str) -> Result<String, &'static str> {
    let is_plain = text.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it));
    if text.eq_ignore_ascii_case("consul") {
        Err("is the name of the servers")
    } else if is_plain && (1..=128).contains(&text.len()) {
        Ok(text.to_owned())
    } else {
        Err("must have 1 to 128 letters, digits, dashes, underscores or dots")
    }
}

/// Commas separate the tags, unless a backslash precedes them.
fn parse_tags(text: &str) -> Result<Vec<String>, &'static str> {
    let text = text.replace("\\,", "\0");
    let tags = text.split(',').map(|it| it.trim().replace('\0', ",")).collect();
    if text.len() <= 8 << 10 { Ok(tags) } else { Err("is longer than 8 KiB") }
}

/// With the keys of the sync, these stay within the 64 keys of an instance.
const META_MAX: usize = 40;
const PORTS_MAX: usize = 16;
