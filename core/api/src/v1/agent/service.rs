//! `/v1/agent/service/<id>`, where clients can wait for a change of the service.

use tribune_base::time::Duration;
use tribune_local::LocalServices;

use super::render::{self, AgentService};
use crate::wire::error::Error;
use crate::wire::http::Response;
use crate::wire::json::Json;

/// A request for one service of the agent.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ServiceRead {
    /// The id of the service.
    pub id: String,
    /// Whether the client wants indented JSON.
    pub pretty: bool,
    /// The hash of the answer that the client has. The client waits until the hash changes.
    pub seen: Option<String>,
    /// How long the client waits.
    pub wait: Duration,
}

impl ServiceRead {
    /// The response with the service as it is now.
    pub fn answer(&self, local: &LocalServices) -> Response {
        let Some((json, hash)) = self.render(local) else {
            return Error::not_found(format!("unknown service ID: {}", self.id)).into();
        };
        json.response(self.pretty).with_header("X-Consul-ContentHash", hash)
    }

    /// Whether the client already has this answer.
    pub fn is_known(&self, local: &LocalServices) -> bool {
        let Some(seen) = &self.seen else { return false };
        self.render(local).is_some_and(|it| it.1 == *seen)
    }

    fn render(&self, local: &LocalServices) -> Option<(Json, String)> {
        let service = AgentService::of(local.service(&self.id)?, &local.config().datacenter);
        Some(render::service_with_hash(service))
    }
}
