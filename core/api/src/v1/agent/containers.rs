//! `/v1/agent/containers`: the containers of this agent's engine, with their services or the reasons for having none.

use tribune_acl::{Access, Resource, Visibility};
use tribune_local::container::Summary;
use tribune_local::{LocalServices, ServiceHealth};

use crate::sort;
use crate::wire::json::{Json, object};

/// A container with the services that the caller may see.
struct Container<'a>(Summary<'a>, Vec<Service<'a>>);

struct Service<'a>(ServiceHealth<'a>);

pub(super) fn list(local: &LocalServices, visibility: &Visibility, len_max: usize) -> Json {
    let sees = |name: &str| visibility.permits(Resource::Service, name.as_bytes(), Access::Read);
    let all = local.containers();
    let is_enabled = all.is_some();
    let mut containers = Vec::new();
    for mut summary in all.into_iter().flatten() {
        let services = summary.services.iter().filter_map(|it| local.health_of_service(it));
        let (seen, hidden): (Vec<_>, Vec<_>) = services.partition(|it| sees(&it.service.name));
        if !hidden.is_empty() {
            summary.problems.push("it has a service for which your token lacks service:read");
        }
        containers.push(Container(summary, seen.into_iter().map(Service).collect()));
    }
    sort::by_key(&mut containers, |it| it.0.name);
    let error = local.engine_error().unwrap_or_default();
    let list = object! { "Enabled": is_enabled, "EngineError": error, "Containers": containers };
    Json::up_to(&list, len_max)
}

object! { Container<'_>, it =>
    "ID": it.0.id,
    "Name": it.0.name,
    "Image": it.0.image,
    "State": it.0.state,
    "Services": it.1,
    "Problems": it.0.problems,
}

object! { Service<'_>, it =>
    "ID": it.0.service.id,
    "Service": it.0.service.name,
    "Address": it.0.service.address,
    "Port": it.0.service.port,
    "Status": it.0.status.as_str(),
}
