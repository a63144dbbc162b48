//! How the leader or another monitor runs the check of an external node.

use tribune_state::Definition;

use crate::wire::body::Field;
use crate::wire::error::Error;
use crate::wire::json::{Raw, object};

/// Reads the definition in a registration; `None` if it is empty. Unknown fields are ignored,
/// because only the monitor that registered them uses them.
pub(crate) fn read(field: &Field<'_>) -> Result<Option<Definition>, Error> {
    let mut it = Definition::default();
    field.each("structs.HealthCheckDefinition", |name, field| {
        match name {
            "interval" => it.interval = field.duration()?,
            "timeout" => it.timeout = field.duration()?,
            "deregistercriticalserviceafter" => {
                it.deregister_critical_service_after = field.duration()?;
            }
            "http" => it.http = field.string()?,
            "tlsskipverify" => it.tls_skip_verify = field.bool()?,
            "header" => it.header = field.string_lists()?,
            "method" => it.method = field.string()?,
            "body" => it.body = field.string()?,
            "tcp" => it.tcp = field.string()?,
            "udp" => it.udp = field.string()?,
            "outputmaxsize" => it.output_max_size = field.uint("uint")?,
            "scriptargs" => it.script_args = field.strings()?,
            "dockercontainerid" => it.docker_container_id = field.string()?,
            "shell" => it.shell = field.string()?,
            "grpc" => it.grpc = field.string()?,
            "grpcusetls" => it.grpc_use_tls = field.bool()?,
            "aliasnode" => it.alias_node = field.string()?,
            "aliasservice" => it.alias_service = field.string()?,
            "ttl" => it.ttl = field.duration()?,
            "h2pingusetls" => it.h2ping_use_tls = Some(field.bool()?),
            _ if field.is_unset() => {}
            "h2ping" => it.h2ping = Some(field.string()?),
            "tlsservername" => it.tls_server_name = Some(field.string()?),
            "tcpusetls" => it.tcp_use_tls = Some(field.bool()?),
            "disableredirects" => it.disable_redirects = Some(field.bool()?),
            "sessionname" => it.session_name = Some(field.string()?),
            _ => {}
        }
        Ok(true)
    })?;
    Ok((it != Definition::default()).then_some(it))
}

// The original omits everything that a registration does not say. The TTL is in nanoseconds.
object! { Definition, it =>
    "Interval"?: it.interval,
    "Timeout"?: it.timeout,
    "DeregisterCriticalServiceAfter"?: it.deregister_critical_service_after,
    "HTTP"?: it.http,
    "TLSSkipVerify"?: it.tls_skip_verify,
    "Header"?: it.header,
    "Method"?: it.method,
    "Body"?: it.body,
    "TCP"?: it.tcp,
    "UDP"?: it.udp,
    "OutputMaxSize"?: it.output_max_size,
    "ScriptArgs"?: it.script_args,
    "DockerContainerID"?: it.docker_container_id,
    "Shell"?: it.shell,
    "GRPC"?: it.grpc,
    "GRPCUseTLS"?: it.grpc_use_tls,
    "H2PING"?: it.h2ping,
    "H2PingUseTLS"?: it.h2ping_use_tls.map(|it| Raw(it.to_string())),
    "TLSServerName"?: it.tls_server_name,
    "TCPUseTLS"?: it.tcp_use_tls,
    "DisableRedirects"?: it.disable_redirects,
    "SessionName"?: it.session_name,
    "AliasNode"?: it.alias_node,
    "AliasService"?: it.alias_service,
    "TTL"?: u64::try_from(it.ttl.as_nanos()).unwrap_or(u64::MAX),
}
