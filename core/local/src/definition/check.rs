//! The definitions of checks in requests, configuration files and persisted files.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use serde_json::Value;
use tribune_base::secret::Secret;
use tribune_base::time::Duration;

use super::decode::{self, DecodeError, Field, UnknownFields};
use super::write;

/// The definition of a health check. [`CheckDefinition::kind`] returns the kind of check that it describes.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
#[allow(missing_docs)] // The fields are those of the API.
pub struct CheckDefinition {
    #[serde(rename = "ID", skip_serializing_if = "String::is_empty")]
    pub id: String,
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub notes: String,
    #[serde(rename = "ServiceID", skip_serializing_if = "String::is_empty")]
    pub service_id: String,
    /// The initial status. Critical if it is empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub status: String,
    #[serde(rename = "Args", skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub shell: String,
    #[serde(rename = "DockerContainerID", skip_serializing_if = "String::is_empty")]
    pub docker_container_id: String,
    #[serde(rename = "HTTP", skip_serializing_if = "String::is_empty")]
    pub http: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub method: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub header: BTreeMap<String, Vec<String>>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub body: String,
    #[serde(skip_serializing_if = "write::is_default")]
    pub disable_redirects: bool,
    #[serde(rename = "TLSSkipVerify", skip_serializing_if = "write::is_default")]
    pub tls_skip_verify: bool,
    #[serde(rename = "TLSServerName", skip_serializing_if = "String::is_empty")]
    pub tls_server_name: String,
    #[serde(rename = "TCP", skip_serializing_if = "String::is_empty")]
    pub tcp: String,
    #[serde(rename = "TCPUseTLS", skip_serializing_if = "write::is_default")]
    pub tcp_use_tls: bool,
    #[serde(rename = "UDP", skip_serializing_if = "String::is_empty")]
    pub udp: String,
    #[serde(rename = "GRPC", skip_serializing_if = "String::is_empty")]
    pub grpc: String,
    #[serde(rename = "GRPCUseTLS", skip_serializing_if = "write::is_default")]
    pub grpc_use_tls: bool,
    #[serde(rename = "H2PING", skip_serializing_if = "String::is_empty")]
    pub h2ping: String,
    #[serde(rename = "H2PingUseTLS", skip_serializing_if = "Option::is_none")]
    pub h2ping_use_tls: Option<bool>,
    #[serde(rename = "OSService", skip_serializing_if = "String::is_empty")]
    pub os_service: String,
    #[serde(
        rename = "TTL",
        skip_serializing_if = "Duration::is_zero",
        serialize_with = "write::duration"
    )]
    pub ttl: Duration,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub alias_node: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub alias_service: String,
    #[serde(skip_serializing_if = "Duration::is_zero", serialize_with = "write::duration")]
    pub interval: Duration,
    #[serde(skip_serializing_if = "Duration::is_zero", serialize_with = "write::duration")]
    pub timeout: Duration,
    #[serde(skip_serializing_if = "write::is_default")]
    pub success_before_passing: u32,
    #[serde(skip_serializing_if = "write::is_default")]
    pub failures_before_warning: u32,
    #[serde(skip_serializing_if = "write::is_default")]
    pub failures_before_critical: u32,
    #[serde(skip_serializing_if = "Duration::is_zero", serialize_with = "write::duration")]
    pub deregister_critical_service_after: Duration,
    /// The maximum length of the output in bytes. Zero stands for the agent's limit. Negative values are
    /// refused.
    #[serde(skip_serializing_if = "write::is_default")]
    pub output_max_size: i64,
    #[serde(skip)]
    pub token: String,
}

/// The kind of a check.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum CheckKind {
    /// Clients have to report at least once in this time.
    Ttl(Duration),
    /// The check copies the worst status of other checks.
    Alias {
        /// The node of the target. Empty for this node.
        node: String,
        /// The id of the target service. Empty for the node itself.
        service: String,
    },
    /// The agent runs the check itself.
    Probe {
        /// What to do in each run.
        spec: CheckSpec,
        /// The time between two runs, as in the definition. The agent raises it to its minimum.
        interval: Duration,
        /// The maximum duration of a run.
        timeout: Duration,
    },
    /// This agent may not run this kind of check. The check is critical, and its output gives the
    /// reason.
    Unsupported(Unsupported),
}

/// A kind of check that an agent accepts, although it may not run it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Unsupported {
    /// A program in a Docker container.
    Docker,
}

/// A check that the shell can run.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum CheckSpec {
    /// Sends an HTTP request. A status of 2xx is passing, 429 is warning, and all others are critical.
    Http {
        /// The URL, with the scheme `http` or `https`.
        url: String,
        /// The method. The default is `GET`.
        method: String,
        /// The header fields. A name can occur several times.
        headers: Vec<(String, String)>,
        /// The body of the request.
        body: String,
        /// Whether to follow up to ten redirections.
        follow_redirects: bool,
        /// The settings for `https`.
        tls: Tls,
        /// The maximum length of the response to keep, in bytes.
        output_max: usize,
    },
    /// Opens a TCP connection. The check is passing if the server accepts it.
    Tcp {
        /// `host:port`.
        address: String,
        /// The settings for TLS. `None` for a connection without it.
        tls: Option<Tls>,
    },
    /// Sends a datagram. The check is passing if it is not refused.
    Udp {
        /// `host:port`.
        address: String,
    },
    /// Calls the health service of gRPC. The check is passing if the status is `SERVING`.
    Grpc {
        /// `host:port`, or `host:port/service`.
        target: String,
        /// The settings for TLS. `None` for a connection without it.
        tls: Option<Tls>,
    },
    /// Sends a ping over HTTP/2. The check is passing if the server acknowledges it.
    H2Ping {
        /// `host:port`.
        address: String,
        /// The settings for TLS. `None` for a connection without it.
        tls: Option<Tls>,
    },
    /// Asks systemd for the state of a unit. The check is passing if the unit is active.
    OsService {
        /// The name of the unit.
        name: String,
    },
    /// Reads the checks of another node from the catalog, and copies their worst status.
    Alias {
        /// The name of the node.
        node: String,
        /// The id of a service there. Empty for the node itself.
        service: String,
        /// The token of the registration. Empty for the agent's default token.
        token: Secret,
    },
    /// Runs a program. Exit code 0 is passing, 1 is warning, and all others are critical.
    Script {
        /// The program and its arguments. Never empty.
        args: Vec<String>,
        /// The maximum length of the output to keep, in bytes.
        output_max: usize,
    },
    /// Runs a program in a container, with the exit codes of [`Script`](Self::Script).
    Docker {
        /// The id or the name of the container.
        container: String,
        /// The program and its arguments. Never empty.
        args: Vec<String>,
        /// The maximum length of the output to keep, in bytes.
        output_max: usize,
    },
}

/// How to verify the server in a TLS handshake.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Tls {
    /// Whether to accept any certificate.
    pub skip_verify: bool,
    /// The name to send and to verify. If it is empty, that of the host.
    pub server_name: String,
}

/// The reason why a check definition is invalid.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[allow(missing_docs)] // The error messages explain the variants.
pub enum InvalidCheck {
    #[error("Interval and TTL cannot both be specified")]
    IntervalAndTtl,
    #[error("Interval must be > 0 for Script, HTTP, or TCP checks")]
    NoInterval,
    #[error("Interval cannot be set for Alias checks")]
    AliasWithInterval,
    #[error("TTL must be not be set for Alias checks")]
    AliasWithTtl,
    #[error("TTL must be > 0 for TTL checks")]
    NoTtl,
    #[error("MaxOutputMaxSize must be positive")]
    OutputMaxSize,
}

impl CheckDefinition {
    /// The id of the check, if it is registered by itself.
    pub fn id(&self) -> &str {
        if self.id.is_empty() { &self.name } else { &self.id }
    }

    /// Reads the body of a request.
    ///
    /// # Errors
    ///
    /// The body is malformed. The message is that of the original's decoder.
    pub fn from_json(body: &[u8]) -> Result<Self, DecodeError> {
        Self::from_value(&decode::parse(body)?, UnknownFields::Refused)
    }

    /// Reads a value from a configuration file or a persisted file.
    ///
    /// # Errors
    ///
    /// As [`from_json`](Self::from_json).
    pub fn from_value(value: &Value, unknown: UnknownFields) -> Result<Self, DecodeError> {
        Self::decode(value, "", unknown)
    }

    /// Reads a check. `at` is its path in a service definition, or empty for a check without one.
    pub(super) fn decode(
        value: &Value,
        at: &str,
        policy: UnknownFields,
    ) -> Result<Self, DecodeError> {
        let mut check = Self::default();
        let Some(fields) = (Field { value, at }).object("structs.CheckDefinition")? else {
            return Ok(check);
        };
        for (name, value) in fields {
            // For a check of a service, the errors of the original contain only the path of the check.
            let own = format!(".{name}");
            let field = Field { value, at: if at.is_empty() { &own } else { at } };
            if !check.decode_target(name, field)? && !check.decode_setting(name, field)? {
                decode::unknown(name, policy)?;
            }
        }
        Ok(check)
    }

    /// Reads a field that describes what to check. Returns `false` if `name` is not such a field.
    fn decode_target(&mut self, name: &str, field: Field<'_>) -> Result<bool, DecodeError> {
        match decode::normalized(name).as_str() {
            "id" | "checkid" => self.id = field.string()?,
            "name" => self.name = field.string()?,
            "notes" => self.notes = field.string()?,
            "serviceid" => self.service_id = field.string()?,
            "status" => self.status = field.string()?,
            "args" | "scriptargs" => self.args = field.strings()?,
            "shell" => self.shell = field.string()?,
            "dockercontainerid" => self.docker_container_id = field.string()?,
            "http" => self.http = field.string()?,
            "tcp" => self.tcp = field.string()?,
            "udp" => self.udp = field.string()?,
            "grpc" => self.grpc = field.string()?,
            "h2ping" => self.h2ping = field.string()?,
            "osservice" => self.os_service = field.string()?,
            "ttl" => self.ttl = field.duration()?,
            "aliasnode" => self.alias_node = field.string()?,
            "aliasservice" => self.alias_service = field.string()?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Reads a field that describes how to check. Returns `false` if `name` is not such a field.
    fn decode_setting(&mut self, name: &str, field: Field<'_>) -> Result<bool, DecodeError> {
        // A negative threshold counts as zero.
        let count = |it: i64| u32::try_from(it.max(0)).unwrap_or(u32::MAX);
        match decode::normalized(name).as_str() {
            "method" => self.method = field.string()?,
            "header" => self.header = field.string_list_map()?,
            "body" => self.body = field.string()?,
            "disableredirects" => self.disable_redirects = field.bool()?,
            "tlsskipverify" => self.tls_skip_verify = field.bool()?,
            "tlsservername" => self.tls_server_name = field.string()?,
            "tcpusetls" => self.tcp_use_tls = field.bool()?,
            "grpcusetls" => self.grpc_use_tls = field.bool()?,
            "h2pingusetls" => self.h2ping_use_tls = Some(field.bool()?),
            "interval" => self.interval = field.duration()?,
            "timeout" => self.timeout = field.duration()?,
            "successbeforepassing" => self.success_before_passing = count(field.int()?),
            "failuresbeforewarning" => self.failures_before_warning = count(field.int()?),
            "failuresbeforecritical" => self.failures_before_critical = count(field.int()?),
            "deregistercriticalserviceafter" => {
                self.deregister_critical_service_after = field.duration()?;
            }
            "outputmaxsize" => self.output_max_size = field.int()?,
            "token" => self.token = field.string()?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// The kind of check that the definition describes.
    ///
    /// # Errors
    ///
    /// The fields contradict each other, or a required one is missing.
    pub fn kind(&self, output_max: usize) -> Result<CheckKind, InvalidCheck> {
        let alias = !self.alias_node.is_empty() || !self.alias_service.is_empty();

        let spec = self.spec(self.output_max(output_max));
        let probes = spec.is_some();
        if !self.interval.is_zero() && !self.ttl.is_zero() {
            return Err(InvalidCheck::IntervalAndTtl);
        }
        if probes && self.interval.is_zero() {
            return Err(InvalidCheck::NoInterval);
        }
        if probes && alias {
            return Err(InvalidCheck::AliasWithInterval);
        }
        if alias && !self.ttl.is_zero() {
            return Err(InvalidCheck::AliasWithTtl);
        }
        if !probes && !alias && self.ttl.is_zero() {
            return Err(InvalidCheck::NoTtl);
        }
        if self.output_max_size < 0 {
            return Err(InvalidCheck::OutputMaxSize);
        }
        if alias {
            let (node, service) = (self.alias_node.clone(), self.alias_service.clone());
            return Ok(CheckKind::Alias { node, service });
        }
        if let Some(spec) = spec {
            let timeout = if self.timeout.is_zero() { spec.timeout() } else { self.timeout };
            return Ok(CheckKind::Probe { spec, interval: self.interval, timeout });
        }
        Ok(CheckKind::Ttl(self.ttl))
    }

    /// The maximum length of the output: the check's own limit, but at most the agent's.
    pub fn output_max(&self, agent_max: usize) -> usize {
        let own = usize::try_from(self.output_max_size).unwrap_or(usize::MAX);
        if own == 0 { agent_max } else { own.min(agent_max) }
    }

    /// What to do in a run, if the agent runs the check itself.
    fn spec(&self, output_max: usize) -> Option<CheckSpec> {
        if !self.http.is_empty() {
            return Some(self.http_spec(output_max));
        }
        if !self.tcp.is_empty() {
            let tls = self.tcp_use_tls.then(|| self.tls());
            return Some(CheckSpec::Tcp { address: self.tcp.clone(), tls });
        }
        if !self.udp.is_empty() {
            return Some(CheckSpec::Udp { address: self.udp.clone() });
        }
        if !self.grpc.is_empty() {
            let tls = self.grpc_use_tls.then(|| self.tls());
            return Some(CheckSpec::Grpc { target: self.grpc.clone(), tls });
        }
        if !self.h2ping.is_empty() {
            let tls = self.h2ping_use_tls.unwrap_or(true).then(|| self.tls());
            return Some(CheckSpec::H2Ping { address: self.h2ping.clone(), tls });
        }
        if !self.os_service.is_empty() {
            return Some(CheckSpec::OsService { name: self.os_service.clone() });
        }
        // `shell` has no effect, because no shell interprets the arguments.
        let (args, container) = (self.args.clone(), self.docker_container_id.clone());
        match (args.is_empty(), container.is_empty()) {
            (true, _) => None,
            (false, true) => Some(CheckSpec::Script { args, output_max }),
            (false, false) => Some(CheckSpec::Docker { container, args, output_max }),
        }
    }

    fn tls(&self) -> Tls {
        Tls { skip_verify: self.tls_skip_verify, server_name: self.tls_server_name.clone() }
    }

    fn http_spec(&self, output_max: usize) -> CheckSpec {
        let pairs = self.header.iter().flat_map(|(name, values)| {
            values.iter().map(move |value| (name.clone(), value.clone()))
        });
        CheckSpec::Http {
            url: self.http.clone(),
            method: if self.method.is_empty() { "GET".into() } else { self.method.clone() },
            headers: pairs.collect(),
            body: self.body.clone(),
            follow_redirects: !self.disable_redirects,
            tls: self.tls(),
            output_max,
        }
    }
}

impl CheckKind {
    /// The kind as the catalog shows it.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Ttl(_) => "ttl",
            Self::Alias { .. } => "alias",
            Self::Probe { spec, .. } => spec.name(),
            Self::Unsupported(it) => it.name(),
        }
    }
}

impl Unsupported {
    /// The kind as the catalog shows it.
    const fn name(self) -> &'static str {
        match self {
            Self::Docker => "docker",
        }
    }
}

impl fmt::Display for Unsupported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Docker => {
                "This Docker check stays critical, because it needs enable_local_script_checks, or \
                             enable_script_checks if it was registered through the API"
            }
        })
    }
}

impl CheckSpec {
    /// The kind as the catalog shows it.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Http { .. } => "http",
            Self::Tcp { .. } => "tcp",
            Self::Udp { .. } => "udp",
            Self::Grpc { .. } => "grpc",
            Self::H2Ping { .. } => "h2ping",
            Self::OsService { .. } => "os_service",
            Self::Alias { .. } => "alias",
            Self::Script { .. } => "script",
            Self::Docker { .. } => "docker",
        }
    }

    /// The default for the maximum duration of a run.
    pub(crate) const fn timeout(&self) -> Duration {
        Duration::from_secs(if matches!(self, Self::Script { .. } | Self::Docker { .. }) {
            30
        } else {
            10
        })
    }
}
