//! Where an instance is, besides its address: the fields `Locality`, `SocketPath` and `Ports`, which one JSON
//! object in its row holds.

use serde_json::{Map, Value};
use tribune_state::Service;

/// The field `Locality` of a service, unless it is empty.
pub(crate) fn locality(service: &Service) -> Option<Value> {
    let mut fields = parse(stored(service)?);
    fields.retain(|name, _| name != SOCKET_PATH && name != PORTS);
    (!fields.is_empty()).then(|| fields.into())
}

/// The field `SocketPath` of a service, unless it is empty.
pub(crate) fn socket_path(service: &Service) -> Option<Value> {
    field(service, SOCKET_PATH)
}

/// The field `Ports` of a service, unless it is empty.
pub(crate) fn ports(service: &Service) -> Option<Value> {
    field(service, PORTS)
}

/// The JSON that the other functions parse.
pub(crate) fn stored(service: &Service) -> Option<&str> {
    service.mesh.as_ref()?.locality.as_deref()
}

fn field(service: &Service, name: &str) -> Option<Value> {
    parse(stored(service).filter(|it| it.contains(name))?).remove(name)
}

fn parse(json: &str) -> Map<String, Value> {
    serde_json::from_str(json).unwrap_or_default()
}

const SOCKET_PATH: &str = "SocketPath";
const PORTS: &str = "Ports";
