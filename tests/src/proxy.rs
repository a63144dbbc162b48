//! Reverse proxies in front of an agent.

use std::net::{SocketAddr, TcpStream};

use crate::agent::eventually;
use crate::child::clean_command;
use crate::delivery::{Running, Workplace};
use crate::ports::Ports;

/// A proxy that runs until the value is dropped.
#[derive(Debug)]
pub struct ReverseProxy {
    /// Where it listens.
    pub addr: SocketAddr,
    _process: Running,
    _place: Workplace,
    _ports: Ports,
}

impl ReverseProxy {
    /// Starts nginx with `proxy_pass`, the directives in `more`, and otherwise its defaults.
    pub fn nginx(agent: SocketAddr, more: &str) -> Self {
        let folders = ["client_body", "fastcgi", "proxy", "scgi", "uwsgi"];
        let folders = folders.map(|it| format!("{it}_temp_path temp;")).concat();
        Self::start("nginx -e stderr -p . -c settings", |addr| {
            format!(
                "daemon off; master_process off; pid nginx.pid; events {{}}
                 http {{ access_log off; {folders} server {{ listen {addr}; location / {{ proxy_pass http://{agent}; {more} }} }} }}"
            )
        })
    }

    /// Starts `haproxy` with its defaults.
    pub fn haproxy(agent: SocketAddr) -> Self {
        Self::start("haproxy -db -f settings", |addr| {
            format!(
                "global\nmaxconn 100\nlisten agent\nmode http\nbind {addr}\nserver agent {agent}\n"
            )
        })
    }

    fn start(line: &str, settings: impl FnOnce(SocketAddr) -> String) -> Self {
        let ports = Ports::reserve();
        let addr = SocketAddr::from(([127, 0, 0, 1], ports.list()[0]));
        let place = Workplace::new(addr);
        place.write("settings", settings(addr));
        let (program, arguments) = line.split_once(' ').expect("the line has arguments");
        let mut command = clean_command(program);
        let process = place.start(command.args(arguments.split(' ')).current_dir(&place.dir));
        eventually("the proxy listens", || TcpStream::connect(addr).is_ok());
        Self { addr, _process: process, _place: place, _ports: ports }
    }
}
