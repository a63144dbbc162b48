//! `/v1/config/*`: configuration entries. Two fields set the [`LookupPolicy`] of a service. Routers, splitters and resolvers
//! direct the clients of xDS. The rest has no effect.

pub mod intentions;
pub(crate) mod kind;

use std::borrow::Cow;

use serde_json::Value;
use tribune_acl::{Needs, Resource};
use tribune_base::id::Index;
use tribune_local::definition::{DecodeError, Shape, UnknownFields};
use tribune_state::Topic;
use tribune_state::mesh::{
    self, Command, ConfigEntry, LookupPolicy, PROXY_DEFAULTS, SERVICE_INTENTIONS,
};

use crate::ask::Ask;
use crate::endpoint::Endpoint;
use crate::evaluate::{Answer, Evaluate, QueryContext};
use crate::filter::{Document, Filter, Rows};
use crate::plan::{Context, Plan, WriteAnswer};
use crate::wire::body;
use crate::wire::error::{self, Error};
use crate::wire::http::Method::{Delete, Get, Put};
use crate::wire::json::{Json, List, Raw};

pub(crate) const ENDPOINTS: &[Endpoint] =
    &[Put.at("/v1/config", write), Get.at("/v1/config/", read), Delete.at("/v1/config/", delete)];

/// A query for configuration entries.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[allow(missing_docs)] // The fields are the parameters of the endpoint.
pub enum Query {
    /// One entry.
    One { kind: String, name: String },
    /// The entries of a kind, or all entries if it is empty.
    List { kind: String, filter: Option<Filter> },
}

impl Evaluate for Query {
    fn topic(&self) -> Topic {
        mesh::Topic.into()
    }

    fn needs(&self, _: &Context, needs: &mut Needs<'_>) {
        let Self::One { kind, name } = self else { return };
        match kind.as_str() {
            PROXY_DEFAULTS => {}
            SERVICE_INTENTIONS => needs.read(Resource::Intention, name),
            _ => needs.read(Resource::Service, name),
        }
    }

    fn evaluate(&self, cx: &QueryContext<'_>) -> Result<Answer, Error> {
        match self {
            Self::One { kind, name } => {
                let absent =
                    || Error::not_found(format!("Config entry not found for {kind:?} / {name:?}"));
                let entry = match kind.as_str() {
                    SERVICE_INTENTIONS => intentions::one(cx.snapshot, name).map(Cow::Owned),
                    _ => cx.snapshot.config_entry(kind, name).map(Cow::Borrowed),
                };
                Ok(Json::of(&document(&*entry.ok_or_else(absent)?)).into())
            }
            Self::List { kind, filter } => {
                let is_wanted = |it: &str| kind.is_empty() || it == kind;
                let stored = cx.snapshot.config_entries();
                let stored =
                    stored.filter(|it| is_wanted(&it.kind) && it.kind != SERVICE_INTENTIONS);
                let views = is_wanted(SERVICE_INTENTIONS).then(|| intentions::all(cx.snapshot));
                let views = views.into_iter().flatten().map(Cow::Owned);
                let mut entries: Vec<_> = stored.map(Cow::Borrowed).chain(views).collect();
                let filter = filter.as_ref().map(|it| kind::shape(kind).map(|shape| (it, shape)));
                let filter = filter.transpose()?;
                // A parsed entry is much larger than its text, so only one exists at a time.
                if let Some((filter, shape)) = filter {
                    entries.retain(|it| {
                        filter.accepts_within(&Document(shape, &document(it)), cx.steps)
                    });
                }
                Ok(cx.json(&List(entries.iter().map(|it| Raw(document(it).to_string())))).into())
            }
        }
    }

    fn is_discovery(&self) -> bool {
        false
    }
}

fn read(ask: &Ask<'_>) -> Result<Plan, Error> {
    let (kind, name) = kind_and_name(ask);
    let shape = if kind.is_empty() { Shape::Object(&[]) } else { kind::shape(&kind)? };
    if !name.is_empty() {
        return ask.read(Query::One { kind, name });
    }
    ask.read(Query::List { kind, filter: ask.filter(Rows::Documents(shape))? })
}

fn write(ask: &Ask<'_>) -> Result<Plan, Error> {
    let entry = parse(&limited_body(ask)?).map_err(|error| {
        let Error::BadRequest(_) = error else { return error };
        Error::bad(format!("Bad request: Request decoding failed: {}", body::reason(&error)))
    })?;
    check_subset(&document(&entry))?;
    ask.commit(Command::SetEntry { entry: entry.into(), cas: ask.number("cas")?.map(Index) })
}

fn check_subset(entry: &Value) -> Result<(), Error> {
    match entry["DefaultSubset"].as_str() {
        Some(name) if entry["Subsets"].get(name).is_none() => {
            Err(Error::bad(format!("DefaultSubset {name:?} is not a valid subset")))
        }
        Some(_) | None => Ok(()),
    }
}

fn delete(ask: &Ask<'_>) -> Result<Plan, Error> {
    let (kind, name) = kind_and_name(ask);
    if name.is_empty() {
        return Err(Error::not_found("Must provide both a kind and name to delete"));
    }
    kind::shape(&kind)?;
    let cas = ask.number("cas")?.map(Index);
    let answer = if cas.is_some() { WriteAnswer::Bool } else { WriteAnswer::EmptyObject };
    Ok(ask.commit_in("", Command::DeleteEntry { kind, name, cas }, answer))
}

fn kind_and_name(ask: &Ask<'_>) -> (String, String) {
    let path = ask.rest_text();
    let (kind, name) = path.split_once('/').unwrap_or((&path, ""));
    (kind.to_owned(), name.to_owned())
}

/// Parses a body that is stored as a whole, and so has the same limit as the value of a key.
pub(crate) fn limited_body(ask: &Ask<'_>) -> Result<Value, Error> {
    let (len, max) = (ask.request.body.len() as u64, ask.context.kv_value_max as u64);
    if max < len {
        return Err(Error::BodyTooLarge { len, max, setting: "limits.kv_max_value_size" });
    }
    body::parse(&ask.request.body)
}

/// Reads an entry from a request or a file.
///
/// # Errors
///
/// The kind or a field is unknown, or a value is invalid.
pub fn parse(value: &Value) -> Result<ConfigEntry, Error> {
    let kind = value["Kind"].as_str().or_else(|| value["kind"].as_str());
    let kind = kind
        .ok_or_else(|| Error::bad("Payload does not contain a kind/Kind key at the top level"))?;
    let (shape, mut value) = (kind::shape(kind)?, value.clone());
    shape.coerce(&mut value);
    let mut entry = shape.read(&value, "", UnknownFields::Refused).map_err(|error| {
        let DecodeError::UnknownField(name) = error else {
            return Error::bad(error.to_string());
        };
        Error::bad(error::list(&[format!("invalid config key {name:?}")]))
    })?;
    entry["Kind"] = kind.into();
    if kind == PROXY_DEFAULTS {
        entry["Name"] = "global".into();
    }
    complete_protocol(&mut entry, "");
    let listeners = entry.get_mut("Listeners").and_then(Value::as_array_mut);
    listeners.into_iter().flatten().for_each(|it| complete_protocol(it, "tcp"));
    let name = |it: &Value| {
        it["Name"].as_str().map(str::to_owned).ok_or_else(|| Error::bad("Name is required"))
    };
    if kind == SERVICE_INTENTIONS {
        name(&entry)?;
        intentions::read(&entry)?;
    }
    Ok(ConfigEntry {
        kind: kind.to_owned(),
        name: name(&entry)?,
        services: links(&entry).map(|it| name(it.1)).collect::<Result<_, _>>()?,
        json: entry.to_string(),
        policy: policy(&entry)?,
        ..ConfigEntry::default()
    })
}

/// What an entry sets for the lookups of its service.
///
/// # Errors
///
/// The value of a field is unknown.
pub fn policy(entry: &Value) -> Result<Option<LookupPolicy>, Error> {
    match entry["PrioritizeByLocality"]["Mode"].as_str().unwrap_or_default() {
        _ if entry["FailOpen"] == true => Ok(Some(LookupPolicy::FAIL_OPEN)),
        "failover" => Ok(Some(LookupPolicy::PREFER_ZONE)),
        "" | "none" => Ok(None),
        mode => Err(Error::bad(format!(
            "PrioritizeByLocality.Mode cannot be {mode:?}. Use failover or none"
        ))),
    }
}

fn complete_protocol(object: &mut Value, default: &str) {
    if let Some(Value::String(protocol)) = object.get_mut("Protocol") {
        *protocol =
            if protocol.is_empty() { default } else { protocol.as_str() }.to_ascii_lowercase();
    }
}

/// An entry as the API shows it.
pub(crate) fn document(entry: &ConfigEntry) -> Value {
    let mut document = Value::Object(serde_json::from_str(&entry.json).unwrap_or_default());
    // Terraform's provider fails without this field.
    if document["Kind"] == "service-defaults" && document["TransparentProxy"].is_null() {
        document["TransparentProxy"] = serde_json::json!({});
    }
    document["CreateIndex"] = entry.create.0.into();
    document["ModifyIndex"] = entry.modify.0.into();
    document
}

/// The services in the entry of a gateway, each after the object that lists it: a listener, or the entry.
pub(crate) fn links(entry: &Value) -> impl Iterator<Item = (&Value, &Value)> {
    let lists = entry["Listeners"].as_array().into_iter().flatten().chain([entry]);
    lists.flat_map(|list| {
        list["Services"].as_array().into_iter().flatten().map(move |it| (list, it))
    })
}
