//! The fields of a service definition that concern the service mesh: `Proxy`, `Connect`, `Locality`, `SocketPath`
//! and `Ports`.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::{Map, Value, json};
use tribune_base::time::Duration;
use tribune_state::catalog::{Locality, Mesh};

use super::decode::{self, DecodeError, Field, UnknownFields};
use super::shape::Shape::{self, Always, Bool, Int, List, Object, Opaque, Text};
use super::{CheckDefinition, InvalidService, ServiceDefinition, as_items, write};

/// The settings of a service in the service mesh.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct MeshDefinition {
    /// Has the shape [`PROXY`].
    #[serde(skip_serializing_if = "Option::is_none")]
    proxy: Option<Box<Value>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    locality: Option<Box<Value>>,
    #[serde(skip_serializing_if = "String::is_empty")]
    socket_path: String,
    /// The items of a list of the shape [`PORTS`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ports: Vec<Value>,
    #[serde(skip_serializing_if = "write::is_default")]
    connect: Connect,
    /// Whether the agent has registered the service for another one, and removes it with that one.
    #[serde(skip_serializing_if = "write::is_default")]
    pub(crate) is_sidecar: bool,
}

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Connect {
    native: bool,
    /// Persisted in its own file.
    #[serde(skip)]
    sidecar: Option<Box<ServiceDefinition>>,
}

impl MeshDefinition {
    /// Reads the field `Proxy`.
    ///
    /// # Errors
    ///
    /// A field is unknown, or has another type.
    pub fn read_proxy(&mut self, value: &Value, policy: UnknownFields) -> Result<(), DecodeError> {
        let proxy = PROXY.read(value, ".Proxy", policy)?;
        self.proxy = (!PROXY.omits(&proxy)).then(|| proxy.into());
        Ok(())
    }

    /// Sets the default type of upstreams. Agents do that, but the catalog does not.
    pub(super) fn complete_upstreams(&mut self) {
        let upstreams = self.proxy.as_mut().and_then(|it| it.get_mut("Upstreams")?.as_array_mut());
        for upstream in upstreams.into_iter().flatten().filter(|it| it["DestinationType"] == "") {
            upstream["DestinationType"] = "service".into();
        }
    }

    /// Reads the field `Locality`.
    ///
    /// # Errors
    ///
    /// A field is unknown, or has another type.
    pub fn read_locality(
        &mut self,
        value: &Value,
        policy: UnknownFields,
    ) -> Result<(), DecodeError> {
        let locality = LOCALITY.read(value, ".Locality", policy)?;
        self.locality = (!LOCALITY.omits(&locality)).then(|| locality.into());
        Ok(())
    }

    /// Reads the field `SocketPath`.
    ///
    /// # Errors
    ///
    /// It has another type.
    pub fn read_socket_path(&mut self, value: &Value) -> Result<(), DecodeError> {
        self.socket_path = Field { value, at: ".SocketPath" }.string()?;
        Ok(())
    }

    /// Reads the field `Ports`.
    ///
    /// # Errors
    ///
    /// A field is unknown, or has another type.
    pub fn read_ports(&mut self, value: &Value, policy: UnknownFields) -> Result<(), DecodeError> {
        self.ports = as_items(&PORTS.read(value, ".Ports", policy)?).to_vec();
        Ok(())
    }

    /// The port of a service with this `Port`. Without one, it is the default among its `Ports`.
    pub fn port_or_default(&self, port: i64) -> i64 {
        let default = self.ports.iter().find(|it| it["Default"] == true);
        default.filter(|_| port == 0).and_then(|it| it["Port"].as_i64()).unwrap_or(port)
    }

    /// Reads the field `Connect`.
    ///
    /// # Errors
    ///
    /// A field is unknown, or has another type.
    pub fn read_connect(
        &mut self,
        value: &Value,
        policy: UnknownFields,
    ) -> Result<(), DecodeError> {
        for value in as_items(value) {
            let field = Field { value, at: ".Connect" };
            for (name, value) in field.object("structs.ServiceConnect")?.into_iter().flatten() {
                match decode::normalized(name).as_str() {
                    "native" => self.connect.native = Field { value, ..field }.bool()?,
                    "sidecarservice" => {
                        let sidecar = as_items(value)
                            .last()
                            .map(|it| ServiceDefinition::from_value(it, policy));
                        self.connect.sidecar = sidecar.transpose()?.map(Box::new);
                    }
                    _ if value.is_null() => {}
                    _ => decode::unknown(name, policy)?,
                }
            }
        }
        Ok(())
    }

    /// Checks the settings for a service with this kind and port.
    ///
    /// # Errors
    ///
    /// The first rule that they break.
    pub fn validate(&self, kind: &str, port: i64) -> Result<(), InvalidService> {
        let (is_proxy, sidecar) = (kind == CONNECT_PROXY, self.connect.sidecar.as_ref());
        let upstreams = self.proxy.as_ref().map_or(&[][..], |it| as_items(&it["Upstreams"]));
        let problem = if let Some(problem) = self.problem_of_ports(port) {
            problem
        } else if is_proxy && self.destination(kind).is_none() {
            "Proxy.DestinationServiceName must be non-empty for Connect proxy services"
        } else if is_proxy && port == 0 && self.socket_path.is_empty() {
            "Port must be set for a Connect proxy"
        } else if is_proxy && self.connect.native {
            "A Proxy cannot also be Connect Native, only typical services"
        } else if kind == "mesh-gateway" && port == 0 {
            "Port must be non-zero for a mesh-gateway"
        } else if upstreams.iter().any(|it| it["DestinationName"].is_null()) {
            "upstream destination name cannot be empty"
        } else if sidecar.is_some_and(|it| !it.id.is_empty()) {
            "A SidecarService cannot specify an ID as this is managed by the agent"
        } else if sidecar.is_some_and(|it| it.mesh.connect.sidecar.is_some()) {
            "A SidecarService cannot have a nested SidecarService"
        } else {
            return Ok(());
        };
        Err(InvalidService::Mesh(problem))
    }

    fn problem_of_ports(&self, port: i64) -> Option<&'static str> {
        let names: BTreeSet<_> = self.ports.iter().filter_map(|it| it["Name"].as_str()).collect();
        let is_valid =
            |it: &Value| it["Port"].as_i64().is_some_and(|it| (1..=65_535).contains(&it));
        Some(if self.ports.is_empty() {
            return None;
        } else if names.len() != self.ports.len() {
            "Each of the Ports needs a Name of its own"
        } else if !self.ports.iter().all(is_valid) {
            "Each of the Ports needs a Port from 1 to 65535"
        } else if self.ports.iter().filter(|it| it["Default"] == true).count() != 1 {
            "Exactly one of the Ports must be the Default"
        } else if port != self.port_or_default(0) {
            "Port differs from the Default among the Ports: leave it out"
        } else {
            return None;
        })
    }

    /// The name of the service behind a proxy. `None` for services of other kinds.
    pub fn destination(&self, kind: &str) -> Option<&str> {
        self.proxy.as_ref().filter(|_| kind == CONNECT_PROXY)?["DestinationServiceName"].as_str()
    }

    /// The settings as the catalog stores them for a service of this kind.
    pub fn row(&self, kind: &str) -> Option<Box<Mesh>> {
        self.row_at(kind, None)
    }

    /// The same at an agent with this locality, which applies unless the service names its own.
    pub(crate) fn row_at(&self, kind: &str, agent: Option<&Locality>) -> Option<Box<Mesh>> {
        let row = Mesh {
            destination: self.destination(kind).unwrap_or_default().to_owned(),
            native: self.connect.native,
            locality: self.place(agent),
            proxy: self.proxy.as_ref().map(ToString::to_string),
        };
        (row != Mesh::default()).then(|| row.into())
    }

    /// The value of [`Mesh::locality`].
    fn place(&self, agent: Option<&Locality>) -> Option<String> {
        let mut place: Map<_, _> =
            self.locality.as_ref().and_then(|it| it.as_object()).cloned().unwrap_or_default();
        if let Some(Locality { region, zone }) = agent
            && place.values().all(|it| it == "")
        {
            place.insert("Region".to_owned(), region.as_str().into());
            place.insert("Zone".to_owned(), zone.as_str().into());
        }
        if !self.socket_path.is_empty() {
            place.insert("SocketPath".to_owned(), self.socket_path.as_str().into());
        }
        if !self.ports.is_empty() {
            place.insert("Ports".to_owned(), self.ports.as_slice().into());
        }
        (!place.is_empty()).then(|| Value::from(place).to_string())
    }
}

impl ServiceDefinition {
    /// The complete definition of the service's sidecar, if it asks for one. `free_port` is for a sidecar
    /// that names no port.
    pub fn sidecar(&self, free_port: impl FnOnce() -> i64) -> Option<Self> {
        let mut it = *self.mesh.connect.sidecar.clone()?;
        (it.id, it.mesh.is_sidecar) = (sidecar_name(self.id()), true);
        fill(&mut it.name, || sidecar_name(&self.name));
        fill(&mut it.kind, || CONNECT_PROXY.to_owned());
        fill(&mut it.address, || self.address.clone());
        fill(&mut it.tags, || self.tags.clone());
        fill(&mut it.meta, || self.meta.clone());
        fill(&mut it.token, || self.token.clone());
        fill(&mut it.mesh.locality, || self.mesh.locality.clone());
        fill(&mut it.port, free_port);
        let mut proxy = it.mesh.proxy.take().map_or_else(|| json!({}), |it| *it);
        fill(&mut proxy["DestinationServiceName"], || self.name.as_str().into());
        fill(&mut proxy["DestinationServiceID"], || self.id().into());
        if self.port == 0 && !self.mesh.socket_path.is_empty() {
            fill(&mut proxy["LocalServiceSocketPath"], || self.mesh.socket_path.as_str().into());
        }
        if proxy.get("LocalServiceSocketPath").is_none() {
            fill(&mut proxy["LocalServiceAddress"], || LOOPBACK.into());
            fill(&mut proxy["LocalServicePort"], || self.port.into());
        }
        it.mesh
            .read_proxy(&proxy, UnknownFields::Refused)
            .expect("the defaults have the right types");
        fill(&mut it.checks, || self.sidecar_checks(&it.address, it.port));
        Some(it)
    }

    /// The default checks of a sidecar: it listens, and its service is healthy.
    fn sidecar_checks(&self, host: &str, port: i64) -> Vec<CheckDefinition> {
        let tcp = match host {
            "" => format!("{LOOPBACK}:{port}"),
            _ if host.contains(':') => format!("[{host}]:{port}"),
            _ => format!("{host}:{port}"),
        };
        let named = |it: &str| CheckDefinition {
            name: format!("Connect Sidecar {it}"),
            ..CheckDefinition::default()
        };
        vec![
            CheckDefinition { tcp, interval: Duration::from_secs(10), ..named("Listening") },
            CheckDefinition {
                alias_service: self.id().to_owned(),
                ..named(&format!("Aliasing {}", self.id()))
            },
        ]
    }
}

/// The name or id of the sidecar of the service with this name or id.
pub(crate) fn sidecar_name(service: &str) -> String {
    format!("{service}-sidecar-proxy")
}

/// Sets a field that the definition has left out.
fn fill<T: Default + PartialEq>(field: &mut T, value: impl FnOnce() -> T) {
    if write::is_default(field) {
        *field = value();
    }
}

const CONNECT_PROXY: &str = "connect-proxy";
const LOOPBACK: &str = "127.0.0.1";

/// The field `Proxy` of a service.
pub const PROXY: Shape = Object(&[
    ("DestinationServiceName", Text),
    ("DestinationServiceID", Text),
    ("LocalServiceAddress", Text),
    ("LocalServicePort", Int),
    ("LocalServiceSocketPath", Text),
    ("Mode", Text),
    ("MutualTLSMode", Text),
    ("TransparentProxy", TRANSPARENT_PROXY),
    ("Config", Opaque),
    ("Upstreams", List(&UPSTREAM)),
    ("MeshGateway", MESH_GATEWAY),
    ("Expose", EXPOSE),
    ("AccessLogs", ACCESS_LOGS),
    ("EnvoyExtensions", List(&EXTENSION)),
]);

const LOCALITY: Shape = Object(&[("Region", Always(&Text)), ("Zone", Always(&Text))]);

/// The field `Ports` of a service.
pub const PORTS: Shape =
    List(&Object(&[("Name", Text), ("Port", Int), ("Default", Always(&Bool))]));

const UPSTREAM: Shape = Object(&[
    ("DestinationType", Always(&Text)),
    ("DestinationPeer", Text),
    ("DestinationName", Text),
    ("Datacenter", Text),
    ("LocalBindAddress", Text),
    ("LocalBindPort", Int),
    ("LocalBindSocketPath", Text),
    ("LocalBindSocketMode", Text),
    ("Config", Opaque),
    ("MeshGateway", MESH_GATEWAY),
    ("CentrallyConfigured", Bool),
]);

/// How a proxy reaches other datacenters.
pub const MESH_GATEWAY: Shape = Always(&Object(&[("Mode", Text)]));

/// The paths that a proxy serves to clients outside the mesh.
pub const EXPOSE: Shape = Always(&Object(&[("Checks", Bool), ("Paths", List(&PATH))]));

const PATH: Shape = Object(&[
    ("ListenerPort", Int),
    ("Path", Text),
    ("LocalPathPort", Int),
    ("Protocol", Text),
    ("ParsedFromCheck", Always(&Bool)),
]);

/// How a proxy intercepts connections.
pub const TRANSPARENT_PROXY: Shape =
    Object(&[("OutboundListenerPort", Int), ("DialedDirectly", Bool)]);

/// How a proxy logs connections.
pub const ACCESS_LOGS: Shape = Object(&[
    ("Enabled", Bool),
    ("DisableListenerLogs", Bool),
    ("Type", Text),
    ("Path", Text),
    ("JSONFormat", Text),
    ("TextFormat", Text),
]);

/// An extension of a proxy.
pub const EXTENSION: Shape = Object(&[
    ("Name", Text),
    ("Required", Bool),
    ("Arguments", Opaque),
    ("ConsulVersion", Text),
    ("EnvoyVersion", Text),
]);
