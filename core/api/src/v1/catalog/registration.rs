//! The bodies of `/v1/catalog/register` and `/v1/catalog/deregister`.

use std::collections::BTreeMap;

use serde_json::Value;
use tribune_base::id::{Index, NodeId, Uuid};
use tribune_local::definition::{MeshDefinition, UnknownFields};
use tribune_local::truncate;
use tribune_state::catalog::copied_len;
use tribune_state::{Check, Deregistration, Registration, Service, ServiceAddress, Weights};

use super::definition;
use crate::plan::Context;
use crate::wire::body::Field;
use crate::wire::error::Error;

/// A request with its datacenter. Empty: the body does not name one.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Addressed<T> {
    pub(super) datacenter: String,
    pub(super) body: T,
}

/// Parses and checks a registration.
pub(super) fn register(body: &Value, context: &Context) -> Result<Addressed<Registration>, Error> {
    let mut id = String::new();
    let mut wanted = String::new();
    let mut it = Registration { datacenter: context.datacenter.clone(), ..Registration::default() };
    let mut single = None;
    Field::body(body).each("structs.RegisterRequest", |name, field| {
        match name {
            "datacenter" => wanted = field.string()?,
            "id" => id = field.string()?,
            "node" => it.node = field.string()?,
            "address" => it.address = field.string()?,
            "taggedaddresses" => it.tagged_addresses = field.map()?,
            "nodemeta" => it.node_meta = field.map()?,
            "service" if field.is_null() => {}
            "service" => it.services = vec![service(field)?],
            "check" if field.is_null() => {}
            "check" => single = Some(check(field, context)?),
            "checks" => {
                let checks = field.list("structs.HealthChecks")?;
                it.checks = checks.iter().map(|it| check(it, context)).collect::<Result<_, _>>()?;
            }
            "skipnodeupdate" => it.skip_node_update = field.bool()?,
            // As in Consul, only the token of the request counts.
            "token" => _ = field.string()?,
            "createindex" | "modifyindex" | "locality" => {}
            _ => return Ok(is_ignorable(name, field)),
        }
        Ok(true)
    })?;
    it.checks.extend(single);
    if it.node.is_empty() {
        return Err(Error::bad("Must provide node"));
    }
    if it.address.is_empty() && !it.skip_node_update {
        return Err(Error::bad("Must provide address if SkipNodeUpdate is not set"));
    }
    if !id.is_empty() {
        let bad = |error| Error::bad(format!("Bad node ID: {error}"));
        it.id = Some(NodeId(id.parse::<Uuid>().map_err(bad)?));
    }
    // Each check gets a copy of the name.
    context.limits.check_names([&it.node])?;
    context.limits.check_copies(it.checks.len(), copied_len(&[&it.node], &[]))?;
    it.services.iter_mut().try_for_each(complete_service)?;
    it.checks.iter_mut().try_for_each(|check| complete_check(check, &it.node))?;
    Ok(Addressed { datacenter: wanted, body: it })
}

/// Parses and checks a deregistration.
pub(super) fn deregister(body: &Value) -> Result<Addressed<Deregistration>, Error> {
    let mut datacenter = String::new();
    let mut it = Deregistration::default();
    Field::body(body).each("structs.DeregisterRequest", |name, field| {
        match name {
            "datacenter" => datacenter = field.string()?,
            "node" => it.node = field.string()?,
            "serviceid" => it.service_id = field.string()?,
            "checkid" => it.check_id = field.string()?,
            // Some clients send these, which have no effect.
            "address" | "token" => _ = field.string()?,
            _ => return Ok(is_ignorable(name, field)),
        }
        Ok(true)
    })?;
    if it.node.is_empty() {
        return Err(Error::bad("Must provide node"));
    }
    Ok(Addressed { datacenter, body: it })
}

pub(crate) fn service(field: &Field<'_>) -> Result<Service, Error> {
    let (mut service, mut mesh) = (Service::default(), MeshDefinition::default());
    field.each("structs.NodeService", |name, field| {
        match name {
            "id" => service.id = field.string()?,
            "service" => service.name = field.string()?,
            "tags" => service.tags = field.strings()?,
            "address" => service.address = field.string()?,
            "taggedaddresses" => service.tagged_addresses = addresses(field)?,
            "meta" => service.meta = field.map()?,
            "port" => service.port = field.int()?,
            "weights" if field.is_null() => {}
            "weights" => service.weights = weights(field)?,
            "enabletagoverride" => service.enable_tag_override = field.bool()?,
            "kind" => service.kind = field.string()?.into(),
            "proxy" => mesh.read_proxy(field.raw(), UnknownFields::Refused)?,
            "connect" => mesh.read_connect(field.raw(), UnknownFields::Refused)?,
            // Clients send back what they read. The state computes these fields.
            "createindex" | "contenthash" | "datacenter" => {}
            // Only transactions use it.
            "modifyindex" => service.modify = Index(field.uint("uint64")?),
            "locality" => mesh.read_locality(field.raw(), UnknownFields::Refused)?,
            "socketpath" => mesh.read_socket_path(field.raw())?,
            "ports" => mesh.read_ports(field.raw(), UnknownFields::Refused)?,
            _ => return Ok(is_ignorable(name, field)),
        }
        Ok(true)
    })?;
    service.port = mesh.port_or_default(service.port);
    mesh.validate(&service.kind, service.port).map_err(|it| Error::bad(it.to_string()))?;
    service.mesh = mesh.row(&service.kind);
    Ok(service)
}

fn weights(field: &Field<'_>) -> Result<Weights, Error> {
    let mut weights = Weights { passing: 0, warning: 0 };
    field.each("structs.Weights", |name, field| {
        match name {
            "passing" => weights.passing = field.int()?,
            "warning" => weights.warning = field.int()?,
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    // Clients that do not know weights send zeros.
    Ok(if weights.passing < 1 { Weights::default() } else { weights })
}

fn addresses(field: &Field<'_>) -> Result<Option<BTreeMap<String, ServiceAddress>>, Error> {
    let Some(entries) = field.entries("map[string]structs.ServiceAddress")? else {
        return Ok(None);
    };
    let read = |(tag, field): (&str, Field<'_>)| {
        let mut address = ServiceAddress::default();
        field.each("structs.ServiceAddress", |name, field| {
            match name {
                "address" => address.address = field.string()?,
                "port" => address.port = field.int()?,
                _ => return Ok(false),
            }
            Ok(true)
        })?;
        Ok((tag.to_owned(), address))
    };
    entries.into_iter().map(read).collect::<Result<_, Error>>().map(Some)
}

pub(crate) fn check(field: &Field<'_>, context: &Context) -> Result<Check, Error> {
    let (mut check, mut status) = (Check::default(), String::new());
    field.each("structs.HealthCheck", |name, field| {
        match name {
            "node" => check.node = field.string()?,
            "checkid" => check.id = field.string()?,
            "name" => check.name = field.string()?,
            "status" => status = field.string()?,
            "notes" => check.notes = field.string()?,
            "output" => check.output = field.string()?,
            "serviceid" => check.service_id = field.string()?,
            "type" => check.kind = field.string()?,
            "definition" => check.definition = definition::read(field)?.map(Box::new),
            // Clients send back what they read. The state computes these fields.
            "servicename" | "servicetags" | "createindex" => {}
            // Only transactions use it.
            "modifyindex" => check.modify = Index(field.uint("uint64")?),
            "exposedport" | "interval" | "timeout" => return Ok(field.is_unset()),
            _ => return Ok(is_ignorable(name, field)),
        }
        Ok(true)
    })?;
    if let Some(definition) = check.definition.as_ref().filter(|_| check.kind.is_empty()) {
        definition.kind().clone_into(&mut check.kind);
    }
    // A refusal would leave the old status in place.
    let len_max = context.limits.text_max();
    if len_max < check.output.len() {
        check.output = truncate(&check.output, len_max.saturating_sub(TRUNCATION_NOTE_MAX));
    }
    check.set_status_word(&status);
    Ok(check)
}

const TRUNCATION_NOTE_MAX: usize = 64;

pub(crate) fn complete_service(service: &mut Service) -> Result<(), Error> {
    if service.name.is_empty() {
        let with = if service.id.is_empty() { "" } else { " with ID" };
        return Err(Error::bad(format!("Must provide service name{with}")));
    }
    if service.id.is_empty() {
        service.id.clone_from(&service.name);
    }
    if ["0.0.0.0", "::", "[::]"].contains(&service.address.as_str()) {
        return Err(Error::bad("Invalid service address"));
    }
    Ok(())
}

pub(crate) fn complete_check(check: &mut Check, node: &str) -> Result<(), Error> {
    if check.id.is_empty() {
        check.id.clone_from(&check.name);
    }
    if check.id.is_empty() {
        return Err(Error::bad("Must provide a check name or a CheckID"));
    }
    if check.node.is_empty() {
        node.clone_into(&mut check.node);
    }
    if !check.node.eq_ignore_ascii_case(node) {
        let text = format!("check node {:?} does not match node {node:?}", check.node);
        return Err(Error::bad(text));
    }
    Ok(())
}

/// Whether this field of newer clients has its default value, with which it can be ignored.
pub(crate) fn is_ignorable(name: &str, field: &Field<'_>) -> bool {
    let known = ["namespace", "partition", "peername", "locality"].contains(&name);
    let default = || field.string().is_ok_and(|it| it == "default");
    known && (field.is_unset() || default())
}
