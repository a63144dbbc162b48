//! Filters, orders and attributes of the addresses of interfaces, with the names that go-sockaddr documents.
//!
//! Unlike in go-sockaddr, `include "rfc"` knows only 1918, 2544, 3927, 4193, 5737, 6598 and 6890, and `attr` has no
//! numeric forms such as `hex`.

use std::cmp::Ordering;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use regex::Regex;
use tribune_api::admission::Network;

use crate::config::host::{self, InterfaceAddress};

pub(super) type Addresses = Vec<InterfaceAddress>;

/// The private or the public addresses that other machines can reach, the best one first.
pub(super) fn reachable(all: &Addresses, private: bool) -> Addresses {
    let is_wanted = |it: &&InterfaceAddress| {
        has(it, "up") && is_forwardable(it.ip) && is_private(it.ip) == private
    };
    let mut found: Addresses = all.iter().filter(is_wanted).cloned().collect();
    found.sort_by_key(|it| (!it.is_default, it.ip.is_ipv6(), it.bits));
    found
}

/// The addresses of the interface with this name, or else of those that match it. Link-local ones are useless
/// without their interface.
pub(super) fn named(all: &Addresses, pattern: &str) -> Result<Addresses, String> {
    let mut found: Addresses = all.iter().filter(|it| it.name == pattern).cloned().collect();
    if found.is_empty() {
        found = filter(all.clone(), "name", pattern, true)?;
    }
    found.retain(|it| is_forwardable(it.ip) || it.ip.is_loopback());
    found.sort_by_key(|it| (it.ip.is_loopback(), it.ip.is_ipv6(), it.bits));
    Ok(found)
}

/// Keeps the addresses that match, or those that do not.
pub(super) fn filter(
    mut list: Addresses,
    kind: &str,
    wanted: &str,
    keeps: bool,
) -> Result<Addresses, String> {
    type Test = Box<dyn Fn(&InterfaceAddress) -> bool>;
    let within = |networks: &str| -> Result<Test, String> {
        let parse = |it: &str| {
            let single =
                || Network::parse(&format!("{it}/{}", if it.contains(':') { 128 } else { 32 }));
            Network::parse(it).or_else(single).ok_or_else(|| format!("{it:?} is not a network"))
        };
        let networks = networks.split('|').map(parse).collect::<Result<Vec<_>, _>>()?;
        Ok(Box::new(move |it| networks.iter().any(|network| network.contains(it.ip))))
    };
    let words: Vec<_> = wanted.split('|').map(|it| it.trim().to_ascii_lowercase()).collect();
    let only = |known: &[&str]| match words.iter().find(|it| !known.contains(&it.as_str())) {
        Some(word) => Err(format!("unknown {kind} {word:?}: expected one of {}", known.join(", "))),
        None => Ok(words.clone()),
    };
    let test: Test = match kind.to_ascii_lowercase().as_str() {
        name @ ("name" | "address") => {
            let (pattern, is_name) =
                (Regex::new(wanted).map_err(|it| it.to_string())?, name == "name");
            Box::new(move |it| pattern.is_match(&if is_name { it.name.clone() } else { text(it) }))
        }
        "network" => within(wanted)?,
        "rfc" | "rfcs" => {
            let networks = |number: &String| RFCS.iter().find(|it| it.0 == number).map(|it| it.1);
            let known = RFCS.map(|it| it.0).join(", ");
            let networks: Option<Vec<_>> = words.iter().map(networks).collect();
            within(
                &networks
                    .ok_or_else(|| format!("unknown RFC in {wanted:?}: expected one of {known}"))?
                    .join("|"),
            )?
        }
        "flag" | "flags" => {
            let flags = only(&FLAGS)?;
            Box::new(move |it| flags.iter().all(|flag| has(it, flag)))
        }
        "type" => {
            let types = only(&["ip", "ipv4", "ipv6", "unix"])?;
            Box::new(move |it| {
                types.iter().any(|word| word == "ip" || word.eq_ignore_ascii_case(family(it.ip)))
            })
        }
        "size" => Box::new(move |it| words.contains(&it.bits.to_string())),
        _ => return Err(format!("unknown selector {kind:?}")),
    };
    list.retain(|it| test(it) == keeps);
    Ok(list)
}

/// Sorts by orders such as `default,-type,+size`.
pub(super) fn sorted(mut list: Addresses, orders: &str) -> Result<Addresses, String> {
    for order in orders.to_ascii_lowercase().rsplit(',').map(str::trim) {
        let compare: fn(&InterfaceAddress, &InterfaceAddress) -> Ordering =
            match order.trim_start_matches(['+', '-']) {
                "address" => |a, b| a.ip.cmp(&b.ip),
                "default" => |a, b| b.is_default.cmp(&a.is_default),
                "name" => |a, b| a.name.cmp(&b.name),
                "port" => |_, _| Ordering::Equal,
                "private" => |a, b| is_private(b.ip).cmp(&is_private(a.ip)),
                "size" => |a, b| (a.ip.is_ipv6(), a.bits).cmp(&(b.ip.is_ipv6(), b.bits)),
                "type" => |a, b| a.ip.is_ipv6().cmp(&b.ip.is_ipv6()),
                _ => return Err(format!("unknown order {order:?}")),
            };
        list.sort_by(|a, b| if order.starts_with('-') { compare(b, a) } else { compare(a, b) });
    }
    Ok(list)
}

pub(super) fn attribute(it: &InterfaceAddress, name: &str) -> Result<String, String> {
    let (number, hosts) = (number(it.ip), host_mask(it.ip, it.bits));
    let ip = |number| with_number(it.ip, number).to_string();
    Ok(match name.to_ascii_lowercase().as_str() {
        "address" | "host" => it.ip.to_string(),
        "name" => it.name.clone(),
        "flags" => it.flags.join("|"),
        "string" => text(it),
        "type" => family(it.ip).to_owned(),
        "mask_bits" => it.bits.to_string(),
        "netmask" => ip(!hosts),
        "network" => ip(number & !hosts),
        "broadcast" => ip(number | hosts),
        "first_usable" => ip((number & !hosts) + u128::from(it.ip.is_ipv4() && 1 < hosts)),
        "last_usable" => ip((number | hosts) - u128::from(it.ip.is_ipv4() && 1 < hosts)),
        _ => return Err(format!("unknown attribute {name:?}")),
    })
}

/// Adds to the address or to its network, or applies a mask.
pub(super) fn calculate(
    it: InterfaceAddress,
    operation: &str,
    operand: &str,
) -> Result<InterfaceAddress, String> {
    let amount: i128 = operand.parse().map_err(|_| format!("{operand:?} is not a number"))?;
    let (own, hosts) = (number(it.ip), host_mask(it.ip, it.bits));
    let (number, bits) = match (operation.to_ascii_lowercase().as_str(), u32::try_from(amount)) {
        ("address", _) => (own.wrapping_add_signed(amount), it.bits),
        ("network", _) => (own & !hosts | amount.cast_unsigned() & hosts, it.bits),
        ("mask", Ok(bits)) => (own & !host_mask(it.ip, bits), bits.min(it.bits)),
        _ => return Err(format!("unknown operation {operation:?} {operand:?}")),
    };
    Ok(InterfaceAddress { ip: with_number(it.ip, number), bits, ..it })
}

fn has(it: &InterfaceAddress, flag: &str) -> bool {
    match flag {
        "down" => !has(it, "up"),
        "forwardable" | "global unicast" => is_forwardable(it.ip),
        "link-local unicast" => is_link_local(it.ip),
        "unspecified" => it.ip.is_unspecified(),
        _ => it.flags.iter().any(|it| it == flag),
    }
}

const fn is_forwardable(ip: IpAddr) -> bool {
    !(ip.is_loopback() || ip.is_unspecified() || ip.is_multicast() || is_link_local(ip))
}

const fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(it) => it.is_link_local(),
        IpAddr::V6(it) => it.is_unicast_link_local(),
    }
}

fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(it) => host::is_private(&it),
        IpAddr::V6(it) => it.is_unique_local(),
    }
}

const fn family(ip: IpAddr) -> &'static str {
    if ip.is_ipv4() { "IPv4" } else { "IPv6" }
}

fn text(it: &InterfaceAddress) -> String {
    if host_mask(it.ip, it.bits) == 0 {
        it.ip.to_string()
    } else {
        format!("{}/{}", it.ip, it.bits)
    }
}

fn number(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(it) => it.to_bits().into(),
        IpAddr::V6(it) => it.to_bits(),
    }
}

/// The address of the same family as `like`, from the lowest bits of `number`.
fn with_number(like: IpAddr, number: u128) -> IpAddr {
    if like.is_ipv4() {
        Ipv4Addr::from_bits(number as u32).into()
    } else {
        Ipv6Addr::from_bits(number).into()
    }
}

/// The bits after a prefix of `bits` bits.
const fn host_mask(ip: IpAddr, bits: u32) -> u128 {
    u128::MAX.unbounded_shr(bits.saturating_add(if ip.is_ipv4() { 96 } else { 0 }))
}

const FLAGS: [&str; 10] = [
    "up",
    "down",
    "broadcast",
    "loopback",
    "point-to-point",
    "multicast",
    "forwardable",
    "global unicast",
    "link-local unicast",
    "unspecified",
];

/// The networks of those RFCs that concern the addresses of interfaces.
const RFCS: [(&str, &str); 7] = [
    ("1918", "10.0.0.0/8|172.16.0.0/12|192.168.0.0/16"),
    ("2544", "198.18.0.0/15"),
    ("3927", "169.254.0.0/16"),
    ("4193", "fc00::/7"),
    ("5737", "192.0.2.0/24|198.51.100.0/24|203.0.113.0/24"),
    ("6598", "100.64.0.0/10"),
    (
        "6890",
        "0.0.0.0/8|10.0.0.0/8|100.64.0.0/10|127.0.0.0/8|169.254.0.0/16|172.16.0.0/12|192.0.0.0/24|192.0.2.0/24|\
         192.88.99.0/24|192.168.0.0/16|198.18.0.0/15|198.51.100.0/24|203.0.113.0/24|240.0.0.0/4|\
         ::/127|64:ff9b::/96|100::/64|2001::/23|2001:db8::/32|2002::/16|fc00::/7|fe80::/10",
    ),
];
