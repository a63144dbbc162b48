//! Creates a network for tests: one namespace per server, and links that can be cut.

use std::net::{IpAddr, Ipv4Addr};
use std::process::{self, Command};
use std::sync::atomic::{AtomicU32, Ordering};

use crate::agent::Place;

/// Network namespaces that are connected by a bridge. They are deleted when the value is dropped.
///
/// This process is connected to the bridge, too, and reaches all servers regardless of cut links. Tests can
/// thus send requests to a server that is partitioned from the others.
#[derive(Debug)]
pub struct Network {
    bridge: String,
    /// The places at which servers can run.
    pub places: Vec<Place>,
}

impl Network {
    /// Creates a network with `count` places. Returns `None` without the necessary privileges.
    pub fn create(count: u8) -> Option<Self> {
        // The tests of one process run at the same time, and each needs its own names and addresses.
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let id = process::id() * 4 + COUNT.fetch_add(1, Ordering::Relaxed);
        let bridge = format!("tb{id}");
        let ip = |host| Ipv4Addr::new(10, 128 + (id >> 8 & 127) as u8, (id & 255) as u8, host);
        ip_command(&format!("link add {bridge} type bridge")).then_some(())?;
        let mut network = Self { bridge: bridge.clone(), places: Vec::new() };
        let up = ip_command(&format!("addr add {}/24 dev {bridge}", ip(254)))
            && ip_command(&format!("link set {bridge} up"));
        up.then_some(())?;
        for n in 1..=count {
            let (name, port) = (format!("{bridge}-{n}"), format!("{bridge}.{n}"));
            ip_command(&format!("netns add {name}")).then_some(())?;
            network.places.push(Place { ip: ip(n).into(), namespace: Some(name.clone()) });
            let linked = [
                format!("link add {port} type veth peer name eth0 netns {name}"),
                format!("link set {port} master {bridge} up"),
                format!("-n {name} addr add {}/24 dev eth0", ip(n)),
                format!("-n {name} link set eth0 up"),
                format!("-n {name} link set lo up"),
            ];
            linked.iter().all(|it| ip_command(it)).then_some(())?;
        }
        Some(network)
    }

    /// Drops all packets from `from` to `to` from now on, without an error for the sender.
    pub fn cut(&self, from: usize, to: usize) {
        // Send the frames to a hardware address that does not exist.
        let unused = "lladdr 02:00:00:00:00:01 dev eth0 nud permanent";
        let (from, to) = (self.namespace(from), self.ip(to));
        assert!(ip_command(&format!("-n {from} neigh replace {to} {unused}")));
    }

    /// Drops all packets between two places, in both directions.
    pub fn partition(&self, one: usize, other: usize) {
        self.cut(one, other);
        self.cut(other, one);
    }

    /// Restores all links.
    pub fn heal(&self) {
        for from in 0..self.places.len() {
            let from = self.namespace(from);
            assert!(ip_command(&format!("-n {from} neigh flush dev eth0 nud permanent")));
        }
    }

    fn namespace(&self, place: usize) -> &str {
        self.places[place].namespace.as_deref().expect("each place has a namespace")
    }

    fn ip(&self, place: usize) -> IpAddr {
        self.places[place].ip
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for place in 0..self.places.len() {
            ip_command(&format!("netns del {}", self.namespace(place)));
        }
        ip_command(&format!("link del {}", self.bridge));
    }
}

/// Runs `ip` and returns whether it succeeded.
fn ip_command(arguments: &str) -> bool {
    let run = Command::new("ip").args(arguments.split(' ')).output();
    run.is_ok_and(|it| it.status.success())
}
