//! The definitions of prepared queries in request bodies.

use tribune_base::duration;
use tribune_base::id::{SessionId, Uuid};
use tribune_base::time::Duration;
use tribune_local::definition::{ReservedKeys, validate_meta};
use tribune_state::PreparedQuery;
use tribune_state::prepared_query::{Failover, ServiceQuery, Template};

use super::template;
use crate::limits::Limits;
use crate::v1::acl::HIDDEN;
use crate::v1::catalog::registration::is_ignorable;
use crate::wire::body::{self, Field};
use crate::wire::error::{Error, uuid_error_text};

/// Parses and checks the definition of a new query.
pub(super) fn read_new(body: &[u8], limits: &Limits) -> Result<PreparedQuery, Error> {
    // Unlike an update, a creation needs a body.
    let unchecked = read_value(&body::parse(body)?)?;
    if !unchecked.id.is_empty() {
        return Err(Error::bad("ID must be empty when creating a new prepared query"));
    }
    unchecked.check(limits)
}

/// Parses and checks the new definition of the query `id`. The id in the body is ignored.
pub(super) fn read_for(id: Uuid, body: &[u8], limits: &Limits) -> Result<PreparedQuery, Error> {
    Ok(PreparedQuery { id, ..read(body)?.check(limits)? })
}

/// The content of a body, before [`UncheckedQuery::check`].
struct UncheckedQuery {
    id: String,
    session: String,
    /// All other fields.
    query: PreparedQuery,
}

fn read(body: &[u8]) -> Result<UncheckedQuery, Error> {
    // An empty body is a query without a service, which the check refuses.
    read_value(&if body.is_empty() { serde_json::Value::Null } else { body::parse(body)? })
}

fn read_value(body: &serde_json::Value) -> Result<UncheckedQuery, Error> {
    let (mut id, mut session) = (String::new(), String::new());
    let mut query = PreparedQuery::default();
    Field::body(body).each("structs.PreparedQuery", |name, field| {
        match name {
            "id" => id = field.string()?,
            "name" => query.name = field.string()?,
            "session" => session = field.string()?,
            "token" if field.string()? == HIDDEN => {
                return Err(Error::bad("Bad Token '<hidden>': send the token itself, or none"));
            }
            "token" => query.token = field.string()?,
            "template" => query.template = read_template(field)?,
            "service" => query.service = read_service(field)?,
            "dns" => query.dns_ttl = read_ttl(field)?,
            // Clients send back what they read.
            "createindex" | "modifyindex" => _ = field.uint("uint64")?,
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    Ok(UncheckedQuery { id, session, query })
}

fn read_template(field: &Field<'_>) -> Result<Template, Error> {
    let mut template = Template::default();
    field.each("structs.QueryTemplateOptions", |name, field| {
        match name {
            "type" => template.kind = field.string()?,
            "regexp" => template.regexp = field.string()?,
            "removeemptytags" => template.remove_empty_tags = field.bool()?,
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    Ok(template)
}

fn read_service(field: &Field<'_>) -> Result<ServiceQuery, Error> {
    let mut service = ServiceQuery::default();
    let list = |field: &Field<'_>| -> Result<_, Error> {
        Ok(if field.is_null() { None } else { Some(field.strings()?) })
    };
    field.each("structs.ServiceQuery", |name, field| {
        match name {
            "service" => service.service = field.string()?,
            "failover" => service.failover = read_failover(field)?,
            "onlypassing" => service.only_passing = field.bool()?,
            "ignorecheckids" => service.ignore_check_ids = list(field)?,
            "near" => service.near = field.string()?,
            "tags" => service.tags = list(field)?,
            "nodemeta" => service.node_meta = field.map()?,
            "servicemeta" => service.service_meta = field.map()?,
            "connect" => service.connect = field.bool()?,
            _ => return is_own_cluster(name, field),
        }
        Ok(true)
    })?;
    Ok(service)
}

fn read_failover(field: &Field<'_>) -> Result<Failover, Error> {
    let (mut failover, mut targets) = (Failover::default(), Vec::new());
    field.each("structs.QueryDatacenterOptions", |name, field| {
        match name {
            "nearestn" => {
                let number = field.int()?;
                failover.nearest_n = u64::try_from(number)
                    .map_err(|_| invalid(&format!("Bad NearestN '{number}', must be >= 0")))?;
            }
            "datacenters" if field.is_null() => {}
            "datacenters" => failover.datacenters = Some(field.strings()?),
            "targets" => {
                let list = field.list("[]structs.QueryFailoverTarget")?;
                targets = list.iter().map(read_target).collect::<Result<_, _>>()?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    if targets.is_empty() {
        return Ok(failover);
    }
    if failover.nearest_n != 0 || failover.datacenters.is_some_and(|it| !it.is_empty()) {
        return Err(invalid("Targets cannot be populated with NearestN or Datacenters"));
    }
    Ok(Failover::to_targets(targets))
}

/// Returns the datacenter of a target.
fn read_target(field: &Field<'_>) -> Result<String, Error> {
    let mut datacenter = String::new();
    field.each("structs.QueryFailoverTarget", |name, field| {
        match name {
            "datacenter" => datacenter = field.string()?,
            _ => return is_own_cluster(name, field),
        }
        Ok(true)
    })?;
    Ok(datacenter)
}

/// Whether this is a field that could select other clusters, and does not.
fn is_own_cluster(name: &str, field: &Field<'_>) -> Result<bool, Error> {
    match name {
        "peer" | "samenessgroup" if field.string()?.is_empty() => Ok(true),
        "peer" | "samenessgroup" => Err(Error::Unsupported("peering is")),
        _ => Ok(is_ignorable(name, field)),
    }
}

fn read_ttl(field: &Field<'_>) -> Result<String, Error> {
    let mut ttl = String::new();
    field.each("structs.QueryDNSOptions", |name, field| {
        if name == "ttl" {
            ttl = field.string()?;
        }
        Ok(name == "ttl")
    })?;
    Ok(ttl)
}

fn read_session(text: &str) -> Result<Option<SessionId>, Error> {
    if text.is_empty() {
        return Ok(None);
    }
    let session = text.parse().map_err(|why| {
        Error::bad(format!("invalid session: index error: {}", uuid_error_text(text, why)))
    })?;
    Ok(Some(SessionId(session)))
}

impl UncheckedQuery {
    /// The query, if it is valid on its own. Whether it conflicts with other queries depends on the
    /// state.
    fn check(self, limits: &Limits) -> Result<PreparedQuery, Error> {
        let query = self.query;
        if query.name.is_empty() && !query.is_template() && self.session.is_empty() {
            return Err(invalid("Must be bound to a session"));
        }
        if query.service.service.is_empty() {
            return Err(invalid("Must provide a Service name to query"));
        }
        let meta = query.service.node_meta.as_ref();
        if let Some(Err(why)) = meta.map(|it| validate_meta(it, ReservedKeys::Allowed)) {
            return Err(invalid(&why.to_string()));
        }
        check_ttl(&query.dns_ttl)?;
        limits.check_names([&query.name])?;
        template::check(&query).map_err(|error| {
            let Error::BadRequest(why) = error else { return error };
            Error::bad(format!("failed compiling template: {why}"))
        })?;
        Ok(PreparedQuery { session: read_session(&self.session)?, ..query })
    }
}

fn check_ttl(text: &str) -> Result<(), Error> {
    if let Some(Ok(below_zero)) = text.strip_prefix('-').map(duration::parse) {
        let nanos = below_zero.as_nanos();
        return Err(invalid(&format!("DNS TTL '-{nanos}', must be >=0")));
    }
    match ttl(text) {
        Ok(_) => Ok(()),
        Err(why) => Err(invalid(&format!("Bad DNS TTL '{text}': {why}"))),
    }
}

/// Parses how long DNS clients may cache the answer; `None` if the query does not set it.
pub(crate) fn ttl(text: &str) -> Result<Option<Duration>, duration::DurationError> {
    if text.is_empty() { Ok(None) } else { duration::parse(text).map(Some) }
}

fn invalid(why: &str) -> Error {
    Error::bad(format!("Invalid prepared query: {why}"))
}
