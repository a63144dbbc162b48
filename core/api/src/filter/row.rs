//! The fields of rows that filters can use. Their names are those of the answers.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::Value as Json;
use tribune_local::definition::Shape;
use tribune_local::definition::mesh::{PORTS, PROXY};
use tribune_state::mesh::{Intention, split_name};
use tribune_state::{Check, HealthInstance, Instance, Node, Service, ServiceAddress};

use crate::v1::agent::{AgentService, Member};
use crate::v1::catalog::{connect, place};
use crate::v1::connect::action;

/// A row of an answer.
pub(crate) trait Row {
    /// The value of the field at `path`. `None` if rows of this type do not have it.
    fn field(&self, path: &[String]) -> Option<Value<'_>>;

    /// The length of the JSON that [`field`](Self::field) parses for this path.
    fn parsed_len(&self, _: &[String]) -> usize {
        0
    }
}

/// The value of a field.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Value<'a> {
    Text(Cow<'a, str>),
    Bool(bool),
    Number(i64),
    List(&'a [String]),
    /// The names in an object, whose values cannot be compared.
    Keys(Vec<&'a str>),
    /// The length of a list of structures.
    Count(usize),
    /// This object lacks the name, but others may have it.
    Absent,
    /// The value in each element of a list of structures.
    Any(Vec<Self>),
}

/// The types of rows.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Rows {
    Documents(Shape),
    Intentions,
    Nodes,
    Instances,
    Services,
    AgentServices,
    Checks,
    HealthInstances,
    Members,
}

/// Calls `call` with an empty row of a type, which has all available fields.
pub(super) fn with_sample<T>(rows: Rows, call: impl FnOnce(&dyn Row) -> T) -> T {
    let (node, service, check) = (Node::default(), Service::default(), Check::default());
    match rows {
        Rows::Documents(shape) => call(&Document(shape, &Json::Null)),
        Rows::Intentions => call(&Intention::default()),
        Rows::Nodes => call(&node),
        Rows::Instances => call(&Instance { node: &node, service: &service }),
        Rows::Services => call(&service),
        Rows::AgentServices => call(&AgentService::of(&service, "")),
        Rows::Checks => call(&check),
        Rows::HealthInstances => {
            call(&HealthInstance { node: &node, service: &service, checks: vec![&check] })
        }
        Rows::Members => call(&Member::sample()),
    }
}

impl Row for Node {
    fn field(&self, path: &[String]) -> Option<Value<'_>> {
        let (name, rest) = path.split_first()?;
        match name.as_str() {
            "TaggedAddresses" => map(self.tagged_addresses.as_ref(), rest),
            "Meta" => map(self.meta.as_ref(), rest),
            _ if !rest.is_empty() => None,
            "ID" => Some(Value::Text(node_id(self))),
            "Node" => Some(text(&self.name)),
            "Address" => Some(text(&self.address)),
            "Datacenter" => Some(text(&self.datacenter)),
            "PeerName" => Some(text("")),
            _ => None,
        }
    }
}

impl Row for Service {
    fn parsed_len(&self, path: &[String]) -> usize {
        let names = |field| path.iter().take(2).any(|it| it.ends_with(field));
        let proxy =
            self.mesh.as_ref().and_then(|it| it.proxy.as_deref()).filter(|_| names("Proxy"));
        let place = place::stored(self).filter(|_| names("Ports") || names("SocketPath"));
        proxy.or(place).map_or(0, str::len)
    }

    fn field(&self, path: &[String]) -> Option<Value<'_>> {
        let (name, rest) = path.split_first()?;
        let rest_names: Vec<_> = rest.iter().map(String::as_str).collect();
        match (name.as_str(), rest_names.as_slice()) {
            ("TaggedAddresses", _) => addresses(self.tagged_addresses.as_ref(), rest),
            ("Meta", _) => map(self.meta.as_ref(), rest),
            ("Weights", ["Passing"]) => Some(Value::Number(self.weights.passing)),
            ("Weights", ["Warning"]) => Some(Value::Number(self.weights.warning)),
            ("Connect", ["Native"]) => Some(Value::Bool(connect(self).is_some())),
            ("Proxy", _) => {
                let proxy =
                    self.mesh.as_ref().and_then(|it| serde_json::from_str(it.proxy.as_ref()?).ok());
                in_document(PROXY, &proxy.unwrap_or_default(), rest)
            }
            ("Ports", _) => in_document(PORTS, &place::ports(self).unwrap_or_default(), rest),
            ("SocketPath", _) => {
                in_document(Shape::Text, &place::socket_path(self).unwrap_or_default(), rest)
            }
            (_, [_, ..]) => None,
            ("PeerName", _) => Some(text("")),
            ("Kind", _) => Some(text(&self.kind)),
            ("ID", _) => Some(text(&self.id)),
            ("Service", _) => Some(text(&self.name)),
            ("Tags", _) => Some(Value::List(&self.tags)),
            ("Address", _) => Some(text(&self.address)),
            ("Port", _) => Some(Value::Number(self.port)),
            ("EnableTagOverride", _) => Some(Value::Bool(self.enable_tag_override)),
            _ => None,
        }
    }
}

impl Row for AgentService<'_> {
    fn parsed_len(&self, path: &[String]) -> usize {
        self.service.parsed_len(path)
    }

    fn field(&self, path: &[String]) -> Option<Value<'_>> {
        if path == ["Datacenter"] { Some(text(self.datacenter)) } else { self.service.field(path) }
    }
}

impl Row for Instance<'_> {
    fn parsed_len(&self, path: &[String]) -> usize {
        self.service.parsed_len(path)
    }

    fn field(&self, path: &[String]) -> Option<Value<'_>> {
        let (name, rest) = path.split_first()?;
        if name == "NodeMeta" {
            return map(self.node.meta.as_ref(), rest);
        }
        let Some(of_service) = name.strip_prefix("Service") else {
            return if name == "Meta" { None } else { self.node.field(path) };
        };
        // The fields of the service have the prefix `Service`. Its name is the only exception.
        let own = match of_service {
            "Name" => "Service",
            "Service" | "" => return None,
            other => other,
        };
        let own: Vec<String> = [own.to_owned()].into_iter().chain(rest.iter().cloned()).collect();
        self.service.field(&own)
    }
}

impl Row for Check {
    fn field(&self, path: &[String]) -> Option<Value<'_>> {
        let [name] = path else { return None };
        Some(match name.as_str() {
            "Node" => text(&self.node),
            "CheckID" => text(&self.id),
            "Name" => text(&self.name),
            "Status" => text(self.status_word()),
            "Notes" => text(&self.notes),
            "Output" => text(&self.output),
            "ServiceID" => text(&self.service_id),
            "ServiceName" => text(&self.service_name),
            "ServiceTags" => Value::List(&self.service_tags),
            "Type" => text(self.kind_word()),
            "ExposedPort" => Value::Number(0),
            "PeerName" => text(""),
            _ => return None,
        })
    }
}

impl Row for HealthInstance<'_> {
    fn parsed_len(&self, path: &[String]) -> usize {
        self.service.parsed_len(path)
    }

    fn field(&self, path: &[String]) -> Option<Value<'_>> {
        let (name, rest) = path.split_first()?;
        match name.as_str() {
            "Node" => self.node.field(rest),
            "Service" => self.service.field(rest),
            "Checks" if rest.is_empty() => Some(Value::Count(self.checks.len())),
            "Checks" => {
                let each = self.checks.iter().map(|it| it.field(rest));
                each.collect::<Option<Vec<_>>>().map(Value::Any)
            }
            _ => None,
        }
    }
}

impl Row for Member {
    fn field(&self, path: &[String]) -> Option<Value<'_>> {
        let (name, rest) = path.split_first()?;
        match name.as_str() {
            "Tags" => map(Some(&self.tags), rest),
            _ if !rest.is_empty() => None,
            "Name" => Some(text(&self.name)),
            "Addr" => Some(Value::Text(self.address.to_string().into())),
            "Port" => Some(Value::Number(self.port.into())),
            "Status" => Some(Value::Number(self.status as i64)),
            _ => None,
        }
    }
}

impl Row for Intention {
    fn field(&self, path: &[String]) -> Option<Value<'_>> {
        let (name, rest) = path.split_first()?;
        Some(match name.as_str() {
            "Meta" => map(Some(&self.meta), rest)?,
            _ if !rest.is_empty() => return None,
            "ID" => Value::Text(self.id.to_string().into()),
            "Description" => text(&self.description),
            "SourceNS" => text(split_name(&self.source)[0]),
            "DestinationNS" => text(split_name(&self.destination)[0]),
            "SourceName" => text(split_name(&self.source)[1]),
            "SourceType" => text("consul"),
            "DestinationName" => text(split_name(&self.destination)[1]),
            "Action" => text(action(self)),
            "Precedence" => Value::Number(self.precedence() as i64),
            _ => return None,
        })
    }
}

/// A row that is stored as JSON.
pub(crate) struct Document<'a>(pub(crate) Shape, pub(crate) &'a Json);

impl Row for Document<'_> {
    fn field(&self, path: &[String]) -> Option<Value<'_>> {
        in_document(self.0, self.1, path)
    }
}

fn in_document(shape: Shape, json: &Json, path: &[String]) -> Option<Value<'static>> {
    match (shape, path) {
        (Shape::Always(shape), _) => in_document(*shape, json, path),
        (Shape::Text | Shape::Duration, []) => {
            Some(Value::Text(json.as_str().unwrap_or_default().to_owned().into()))
        }
        (Shape::Int, []) => Some(Value::Number(json.as_i64().unwrap_or_default())),
        (Shape::Bool, []) => Some(Value::Bool(json == true)),
        (Shape::List(_), []) => Some(Value::Count(json.as_array().map_or(0, Vec::len))),
        (Shape::List(shape), _) => {
            // An empty list has no unknown fields either.
            in_document(*shape, &Json::Null, path)?;
            let items = json.as_array().into_iter().flatten();
            Some(Value::Any(items.filter_map(|it| in_document(*shape, it, path)).collect()))
        }
        (Shape::Map(shape), [name, rest @ ..]) => in_document(*shape, &json[name], rest),
        (Shape::Object(fields), [name, rest @ ..]) => {
            in_document(fields.iter().find(|it| it.0 == name)?.1, &json[name], rest)
        }
        _ => None,
    }
}

fn text(text: &str) -> Value<'_> {
    Value::Text(Cow::Borrowed(text))
}

fn node_id(node: &Node) -> Cow<'_, str> {
    node.id.map_or(Cow::Borrowed(""), |it| Cow::Owned(it.to_string()))
}

fn map<'a>(map: Option<&'a BTreeMap<String, String>>, rest: &[String]) -> Option<Value<'a>> {
    match rest {
        [] => Some(Value::Keys(map.into_iter().flatten().map(|(key, _)| key.as_str()).collect())),
        [key] => Some(map.and_then(|it| it.get(key)).map_or(Value::Absent, |it| text(it))),
        _ => None,
    }
}

fn addresses<'a>(
    map: Option<&'a BTreeMap<String, ServiceAddress>>,
    rest: &[String],
) -> Option<Value<'a>> {
    let [key, field] = rest else {
        let keys = || map.into_iter().flatten().map(|(key, _)| key.as_str()).collect();
        return rest.is_empty().then(|| Value::Keys(keys()));
    };
    let address = map.and_then(|it| it.get(key));
    match field.as_str() {
        "Address" => Some(address.map_or(Value::Absent, |it| text(&it.address))),
        "Port" => Some(address.map_or(Value::Absent, |it| Value::Number(it.port))),
        _ => None,
    }
}
