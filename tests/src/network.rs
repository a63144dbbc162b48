//! Creates a network for tests: one namespace per server, and links that can be cut.

use std::fs::File;
use std::io::Write as _;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsFd as _;
use std::process::{self, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::agent::Place;
use crate::child::clean_command;

/// Network namespaces that are connected by a bridge. They are deleted when the value is dropped.
///
/// The bridge has a namespace of its own, where no firewall of the machine applies: Docker's drops the traffic
/// of bridges. The creating thread enters that namespace, together with the threads and processes that it starts.
/// It reaches all servers regardless of cut links, so tests can send requests to a partitioned server.
#[derive(Debug)]
pub struct Network {
    /// The name of the bridge's namespace.
    hub: String,
    /// The namespace to which the thread returns.
    home: File,
    /// The places at which servers can run.
    pub places: Vec<Place>,
}

impl Network {
    /// The address of the creating thread.
    pub const BRIDGE: Ipv4Addr = Ipv4Addr::new(10, 128, 0, 254);

    /// Creates a network with `count` places.
    ///
    /// # Panics
    ///
    /// If the privileges are missing.
    pub fn create(count: u8) -> Self {
        Self::try_create(count).expect("`ip netns` needs root")
    }

    fn try_create(count: u8) -> Option<Self> {
        // The tests of one process run at the same time, and each needs its own names.
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let hub = format!("tb{}-{}", process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let ip = |host| Ipv4Addr::new(10, 128, 0, host);
        let home = File::open("/proc/thread-self/ns/net").ok()?;
        ip_command(&format!("netns add {hub}")).then_some(())?;
        let mut network = Self { hub: hub.clone(), home, places: Vec::new() };
        enter(&File::open(format!("/var/run/netns/{hub}")).ok()?).then_some(())?;
        let address = format!("addr add {}/24 dev hub", Self::BRIDGE);
        let bridged = ["link set lo up", "link add hub type bridge", &address, "link set hub up"];
        bridged.into_iter().all(ip_command).then_some(())?;
        for n in 1..=count {
            let name = format!("{hub}-{n}");
            ip_command(&format!("netns add {name}")).then_some(())?;
            network.places.push(Place { ip: ip(n).into(), namespace: Some(name.clone()) });
            let linked = [
                format!("link add port{n} type veth peer name eth0 netns {name}"),
                format!("link set port{n} master hub up"),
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
        self.cut_all(&[from], &[to]);
    }

    /// The same from each of these places to each of those, apart from itself.
    pub fn cut_all(&self, from: &[usize], to: &[usize]) {
        // Send the frames to a hardware address that does not exist.
        let unused = "lladdr 02:00:00:00:00:01 dev eth0 nud permanent";
        for sender in from {
            let mut ip = clean_command("ip");
            ip.args(["-n", self.namespace(*sender), "-batch", "-"]).stdin(Stdio::piped());
            let mut ip = ip.spawn().expect("`ip` is installed");
            let mut input = ip.stdin.take().expect("the input is a pipe");
            for receiver in to.iter().filter(|it| *it != sender) {
                writeln!(input, "neigh replace {} {unused}", self.ip(*receiver))
                    .expect("`ip` reads");
            }
            drop(input);
            assert!(ip.wait().is_ok_and(|it| it.success()));
        }
    }

    /// Undoes [`cut`](Self::cut).
    pub fn restore(&self, from: usize, to: usize) {
        let (from, to) = (self.namespace(from), self.ip(to));
        assert!(ip_command(&format!("-n {from} neigh del {to} dev eth0")));
    }

    /// Drops all packets between two places, in both directions.
    pub fn partition(&self, one: usize, other: usize) {
        self.cut(one, other);
        self.cut(other, one);
    }

    /// Drops all packets between a place and the others.
    pub fn isolate(&self, place: usize) {
        (0..self.places.len()).filter(|it| *it != place).for_each(|it| self.partition(place, it));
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
        enter(&self.home);
        ip_command(&format!("netns del {}", self.hub));
    }
}

/// Moves this thread into a network namespace, and returns whether that succeeded.
fn enter(namespace: &File) -> bool {
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).is_ok()
}

/// Runs `ip` and returns whether it succeeded.
fn ip_command(arguments: &str) -> bool {
    let run = clean_command("ip").args(arguments.split(' ')).output();
    run.is_ok_and(|it| it.status.success())
}
