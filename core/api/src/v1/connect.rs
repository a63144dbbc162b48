//! `/v1/connect/intentions/*`: intentions. Tribune stores and evaluates them, but enforces none.

use std::cmp::Reverse;

use tribune_acl::{Access, Needs, Resource};
use tribune_base::id::Uuid;
use tribune_base::secret::Digest;
use tribune_state::Topic;
use tribune_state::mesh::{self, Command, Intention, WILDCARD, split_name};

use crate::ask::{Ask, distinct};
use crate::endpoint::{Endpoint, Listing, Properties};
use crate::evaluate::{Answer, Evaluate, QueryContext};
use crate::filter::{Filter, Rows};
use crate::plan::{Context, Plan, WriteAnswer};
use crate::v1::config::limited_body;
use crate::wire::body::Field;
use crate::wire::error::uuid_error_text;
use crate::wire::error::{self, Error};
use crate::wire::http::Method::{Delete, Get, Post, Put};
use crate::wire::json::{Base64, Json, Render, object};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Get.at("/v1/connect/intentions", |ask| ask.read(Query::List(ask.filter(Rows::Intentions)?))),
    Post.at("/v1/connect/intentions", |ask| {
        let command = Command::CreateIntention(validated(decode(ask)?)?);
        Ok(ask.commit_in("", command, WriteAnswer::Id(Uuid(0))))
    }),
    Get.at("/v1/connect/intentions/", |ask| ask.read(Query::ById(id(ask)?))),
    Put.at("/v1/connect/intentions/", |ask| {
        let id = id(ask)?;
        let command = Command::UpdateIntention(validated(Intention { id, ..decode(ask)? })?);
        Ok(ask.commit_in("", command, WriteAnswer::Id(id)))
    }),
    Delete.at("/v1/connect/intentions/", |ask| ask.commit(Command::DeleteIntention(id(ask)?))),
    Get.at("/v1/connect/intentions/exact", |ask| ask.read(Query::Exact(names(ask)?))),
    Put.at("/v1/connect/intentions/exact", |ask| {
        let [source, destination] = names(ask)?;
        ask.commit(Command::SetIntention(validated(Intention {
            source,
            destination,
            ..decode(ask)?
        })?))
    }),
    Delete.at("/v1/connect/intentions/exact", |ask| {
        let [source, destination] = names(ask)?;
        ask.commit(Command::UnsetIntention { source, destination })
    }),
    Get.at("/v1/connect/intentions/check", |ask| ask.read(Query::Check(names(ask)?))),
    Get.at("/v1/connect/intentions/match", matching).with(Properties::cached(Listing::Intentions)),
];

/// A query for intentions.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Query {
    /// All intentions, by precedence.
    List(Option<Filter>),
    /// The intention with this id.
    ById(Uuid),
    /// The intention with this source and destination.
    Exact([String; 2]),
    /// Whether this source may connect to this destination.
    Check([String; 2]),
    /// The intentions that apply to some services, by precedence.
    Match {
        /// The services, as the client has written them.
        names: Vec<String>,
        /// Whether they are sources, or else destinations.
        are_sources: bool,
    },
}

impl Evaluate for Query {
    fn topic(&self) -> Topic {
        mesh::Topic.into()
    }

    fn needs(&self, _: &Context, needs: &mut Needs<'_>) {
        match self {
            Self::List(_) | Self::ById(_) | Self::Exact(_) => {}
            Self::Check([_, destination]) => needs.read(Resource::Service, destination),
            Self::Match { names, .. } => {
                names.iter().for_each(|it| needs.read(Resource::Intention, service(it)));
            }
        }
    }

    fn evaluate(&self, cx: &QueryContext<'_>) -> Result<Answer, Error> {
        let rows = cx.snapshot;
        let one = |it: Option<&Intention>| {
            it.map(Json::of).ok_or_else(|| Error::not_found("Intention not found"))
        };
        let json = match self {
            Self::List(filter) => {
                let wanted = rows.intentions().filter(|row| {
                    filter.as_ref().is_none_or(|it| it.accepts_within(*row, cx.steps))
                });
                cx.json(&by_precedence(wanted.collect()))
            }
            Self::ById(id) => one(rows.intention(*id))?,
            Self::Exact([source, destination]) => one(rows.intention_between(source, destination))?,
            Self::Check([source, destination]) => {
                let default = !cx.context.acl.is_on()
                    || rows.snapshot().acl_status().settings.default == Access::Write;
                let allowed = rows
                    .allows_connection(
                        source,
                        destination,
                        cx.context.acl.allows_connections.unwrap_or(default),
                    )
                    .ok_or(Error::PermissionDenied)?;
                cx.json(&object! { "Allowed": allowed })
            }
            Self::Match { names, are_sources } => {
                // Each name scans all intentions, and repeats those with a wildcard.
                let (limit, scan) = (cx.answer_max, 8 * rows.snapshot().all().intentions().count());
                let mut json = Json::with_capacity(1 << 10);
                for name in distinct(names.iter()).into_iter().take_while(|_| cx.steps.take(scan)) {
                    let found = rows
                        .intentions_of(service(name), *are_sources)
                        .ok_or(Error::PermissionDenied)?;
                    json.raw(",");
                    name.render(&mut json);
                    json.raw(":");
                    by_precedence(found).render(&mut json);
                    json = json.within(limit)?;
                }
                json.enclose(0, *b"{}");
                json
            }
        };
        Ok(json.into())
    }

    fn is_discovery(&self) -> bool {
        false
    }
}

object! { Intention, it =>
    "ID": it.id,
    "Description": it.description,
    "SourceNS": split_name(&it.source)[0],
    "SourceName": split_name(&it.source)[1],
    "DestinationNS": split_name(&it.destination)[0],
    "DestinationName": split_name(&it.destination)[1],
    "SourceType": "consul",
    "Action": action(it),
    "DefaultAddr": "",
    "DefaultPort": 0_u64,
    "Meta": it.meta,
    "Precedence": it.precedence(),
    "CreatedAt": format!("{:#}", it.created_at),
    "UpdatedAt": format!("{:#}", it.updated_at),
    "Hash": Base64(&Digest::of(&[&tribune_base::cbor::encode(it)]).0),
    "CreateIndex": it.create,
    "ModifyIndex": it.modify,
}

pub(crate) const fn action(intention: &Intention) -> &'static str {
    if intention.allows { "allow" } else { "deny" }
}

fn by_precedence(mut intentions: Vec<&Intention>) -> Vec<&Intention> {
    intentions.sort_by_key(|it| Reverse(it.precedence()));
    intentions
}

fn matching(ask: &Ask<'_>) -> Result<Plan, Error> {
    let are_sources = match required(ask, "by")? {
        "source" => true,
        "destination" => false,
        _ => return Err(Error::bad("'by' parameter must be one of 'source' or 'destination'")),
    };
    required(ask, "name")?;
    ask.read(Query::Match { names: ask.params("name").map(str::to_owned).collect(), are_sources })
}

fn id(ask: &Ask<'_>) -> Result<Uuid, Error> {
    let text = ask.rest_text();
    text.parse().map_err(|why| {
        let why = uuid_error_text(&text, why);
        Error::bad(format!("Bad request: failed intention lookup: index error: {why}"))
    })
}

/// The source and the destination in the parameters.
fn names(ask: &Ask<'_>) -> Result<[String; 2], Error> {
    Ok([required(ask, "source")?, required(ask, "destination")?].map(|it| service(it).to_owned()))
}

/// The name of a service without the default partition and namespace.
fn service(name: &str) -> &str {
    name.trim_start_matches("default/")
}

fn required<'a>(ask: &'a Ask<'_>, name: &str) -> Result<&'a str, Error> {
    ask.filled(name).ok_or_else(|| Error::bad(format!("required query parameter '{name}' not set")))
}

fn decode(ask: &Ask<'_>) -> Result<Intention, Error> {
    let (mut it, mut action) = (Intention::default(), String::new());
    let mut namespaces = [String::new(), String::new()];
    Field::body(&limited_body(ask)?).each("structs.Intention", |name, field| {
        match name {
            "sourcename" => it.source = field.string()?,
            "destinationname" => it.destination = field.string()?,
            "action" => action = field.string()?,
            "description" => it.description = field.string()?,
            "meta" => it.meta = field.map()?.unwrap_or_default(),
            // Clients send back what they read.
            "id" | "precedence" | "createdat" | "updatedat" | "hash" | "createindex"
            | "modifyindex" => {}
            _ if field.is_unset() => {}
            "sourcetype" if field.raw() == "consul" => {}
            "sourcens" => namespaces[0] = field.string()? + "/",
            "destinationns" => namespaces[1] = field.string()? + "/",
            "sourcepartition" | "destinationpartition" if field.raw() == "default" => {}
            "permissions" => return Err(Error::Unsupported("intentions with Permissions are")),
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    for (name, namespace) in [&mut it.source, &mut it.destination].into_iter().zip(namespaces) {
        *name = service(&(namespace + name)).to_owned();
    }
    Ok(Intention { allows: allows(&action)?, ..it })
}

pub(crate) fn allows(action: &str) -> Result<bool, Error> {
    match action {
        "allow" | "deny" => Ok(action == "allow"),
        _ => Err(invalid("Action must be set to 'allow' or 'deny'".to_owned())),
    }
}

pub(crate) fn validated(it: Intention) -> Result<Box<Intention>, Error> {
    for (field, name) in [("SourceName", &it.source), ("DestinationName", &it.destination)] {
        let [namespace, name] = split_name(name);
        if name.is_empty() {
            return Err(invalid(format!("{field} must be set")));
        }
        if name != WILDCARD && name.contains(WILDCARD)
            || namespace.contains(WILDCARD) && [namespace, name] != [WILDCARD; 2]
        {
            let problem = "wildcard character '*' cannot be used with partial values";
            return Err(invalid(format!("{field}: {problem}")));
        }
    }
    Ok(it.into())
}

pub(crate) fn invalid(reason: String) -> Error {
    Error::bad(error::list(&[reason]))
}
