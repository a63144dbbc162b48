//! Detects the name and the addresses of this machine.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::SockaddrStorage;

use crate::platform;

/// The properties of the machine that a configuration can refer to. Tests fill in the fields of other
/// machines.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Host {
    /// The machine's name as the kernel reports it, with or without a domain.
    pub name: String,
    /// The IPv4 addresses of its interfaces that are up.
    pub v4: BTreeSet<Ipv4Addr>,
    /// Their IPv6 addresses, with their interfaces.
    pub v6: Vec<(String, Ipv6Addr)>,
    /// The addresses of all interfaces, in the order of the kernel.
    pub addresses: Vec<InterfaceAddress>,
    /// Whether the configuration may be meant for another machine. A missing address is then only a warning.
    pub is_stand_in: bool,
    /// The id of this start of the kernel.
    pub boot_id: String,
    /// The variable `DOCKER_HOST`.
    pub docker_host: Option<String>,
}

/// An address of a network interface.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct InterfaceAddress {
    /// The name of the interface.
    pub name: String,
    /// The address.
    pub ip: IpAddr,
    /// The length of the network's prefix.
    pub bits: u32,
    /// Those of `up`, `broadcast`, `loopback`, `point-to-point` and `multicast` that the interface has.
    pub flags: Vec<String>,
    /// Whether the interface has the default route.
    pub is_default: bool,
}

impl Host {
    /// Detects the properties of this machine. Those that cannot be detected stay empty, which is an error
    /// only if the configuration needs them.
    pub fn probe() -> Self {
        let default = platform::default_interface();
        let addresses = getifaddrs().into_iter().flatten().filter_map(|it| {
            let bits = match ip_of(&it.netmask?)? {
                IpAddr::V4(mask) => mask.to_bits().count_ones(),
                IpAddr::V6(mask) => mask.to_bits().count_ones(),
            };
            let flags =
                FLAGS.iter().filter(|flag| it.flags.contains(flag.0)).map(|it| it.1.to_owned());
            // An address may have a label, such as `eth0:1`.
            let name = it.interface_name.split(':').next()?.to_owned();
            let is_default = default.as_ref() == Some(&name);
            Some(InterfaceAddress {
                name,
                ip: ip_of(&it.address?)?,
                bits,
                flags: flags.collect(),
                is_default,
            })
        });
        let name = tribune_client::host_name();
        let boot_id = platform::boot_id();
        let docker_host = std::env::var("DOCKER_HOST").ok().filter(|it| !it.is_empty());
        Self { name, boot_id, docker_host, ..Self::with(addresses.collect()) }
    }

    pub(super) fn with(addresses: Vec<InterfaceAddress>) -> Self {
        let mut host = Self::default();
        for it in addresses.iter().filter(|it| it.flags.iter().any(|it| it == "up")) {
            match it.ip {
                IpAddr::V4(ip) => _ = host.v4.insert(ip),
                IpAddr::V6(ip) => host.v6.push((it.name.clone(), ip)),
            }
        }
        Self { addresses, ..host }
    }

    /// Returns the IPv4 addresses that are not routed on the internet (RFC 6890), except loopback and
    /// link-local ones.
    pub fn private_v4(&self) -> Vec<Ipv4Addr> {
        self.v4.iter().copied().filter(is_private).collect()
    }

    /// Returns the IPv6 addresses that are routed on the internet (`2000::/3`).
    pub fn public_v6(&self) -> Vec<Ipv6Addr> {
        self.v6.iter().map(|it| it.1).filter(|it| it.segments()[0] >> 13 == 1).collect()
    }
}

pub(super) fn is_private(address: &Ipv4Addr) -> bool {
    let [a, b, ..] = address.octets();
    address.is_private()
        || address.is_documentation() // Used in test networks.
        || (a == 100 && (64..128).contains(&b)) // Shared, RFC 6598.
        || (a == 198 && (18..20).contains(&b)) // Benchmarks, RFC 2544.
}

fn ip_of(address: &SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|it| it.ip().into());
    v4.or_else(|| address.as_sockaddr_in6().map(|it| it.ip().into()))
}

const FLAGS: [(InterfaceFlags, &str); 5] = [
    (InterfaceFlags::IFF_UP, "up"),
    (InterfaceFlags::IFF_BROADCAST, "broadcast"),
    (InterfaceFlags::IFF_LOOPBACK, "loopback"),
    (InterfaceFlags::IFF_POINTOPOINT, "point-to-point"),
    (InterfaceFlags::IFF_MULTICAST, "multicast"),
];

#[test]
fn the_kernel_tells_the_interfaces() {
    let host = Host::probe();
    let loopback = host.addresses.iter().find(|it| it.ip == Ipv4Addr::LOCALHOST).unwrap();
    assert_eq!(
        (loopback.bits, &loopback.flags[..]),
        (8, &["up", "loopback"].map(String::from)[..])
    );
}
