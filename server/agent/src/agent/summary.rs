//! The summary of its addresses with which an agent starts.

use std::io::{self, Write as _};
use std::net::SocketAddr;

use super::{edge, settings};
use crate::config::{Config, Listen};
use crate::text::inert;

/// Writes to the standard error, because programs parse the log on the standard output. Those that read JSON often take
/// both streams, so they get no summary.
pub(super) fn print(config: &Config) {
    if !config.log.json {
        _ = io::stderr().write_all(inert(&text(config)).as_bytes());
    }
}

fn text(config: &Config) -> String {
    let role = if config.server { "server" } else { "client agent" };
    let http = config.http_listen.iter().map(|it| match it {
        Listen::Tcp(address) => format!("http://{address}"),
        Listen::Unix(path) => format!("unix://{}", path.display()),
    });
    let api =
        Vec::from_iter(http.chain(config.https_listen.iter().map(|it| format!("https://{it}"))));
    let dns = Vec::from_iter(config.dns_listen.iter().map(SocketAddr::to_string));
    let data = match &config.data_dir {
        Some(dir) if !config.dev => dir.display().to_string(),
        Some(_) | None => "in memory, until the agent stops".to_owned(),
    };
    let rows = [
        ("Node", format!("{}, a {role} of {}", config.node_name, config.datacenter)),
        ("Web interface", edge::ui_url(config).unwrap_or_default()),
        ("HTTP API", api.join(", ")),
        ("DNS", dns.join(", ")),
        ("Cluster", SocketAddr::new(config.advertise_addr, config.ports.serf_lan).to_string()),
        ("Data", data),
    ];
    let mut text = format!("==> Starting Tribune {}\n", settings::VERSION);
    for (name, value) in rows.iter().filter(|it| !it.1.is_empty()) {
        text += &format!("{name:>17}: {value}\n");
    }
    text + "\n"
}
