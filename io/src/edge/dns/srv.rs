//! Asks the name servers of this machine for SRV records, which the system's resolver cannot do.

use std::net::{IpAddr, Ipv4Addr};

use hickory_proto::rr::{Name, RData, Record, RecordType};
use tribune_api::dns::Recursors;
use tribune_base::time::Duration;

use super::recursor::Recursion;
use super::wire::Transport;

/// Returns at least one target of `name`, as `host:port`.
///
/// # Errors
///
/// No name server answers, or there is no such record.
pub async fn targets(name: &str) -> Result<Vec<String>, String> {
    let settings = std::fs::read("/etc/resolv.conf").unwrap_or_default();
    let (mut servers, names) = plan(name, &String::from_utf8_lossy(&settings));
    servers.extend(servers.is_empty().then_some(IpAddr::from(Ipv4Addr::LOCALHOST)));
    let addrs = servers.iter().map(|it| (*it, 53).into()).collect();
    let recursors = Recursors { addrs, random: false, timeout: Duration::from_secs(2) };
    let mut error = format!("{name} has no SRV record");
    for full in names {
        let full =
            Name::from_ascii(&full).map_err(|it| format!("{full} is no valid name: {it}"))?;
        let records =
            Recursion::default().look_up(full, RecordType::SRV, Transport::Udp, &recursors).await;
        let Some(records) = records else {
            error = format!("the name servers {servers:?} give no answer for {name}");
            continue;
        };
        let target = |record: &Record| {
            let RData::SRV(it) = &record.data else { return None };
            let host = it.target.to_ascii();
            (host != ".").then(|| format!("{}:{}", host.trim_end_matches('.'), it.port))
        };
        let found: Vec<_> = records.iter().filter_map(target).collect();
        if !found.is_empty() {
            return Ok(found);
        }
    }
    Err(error)
}

/// The name servers in the text of `resolv.conf`, and the full names to ask them for.
fn plan(name: &str, settings: &str) -> (Vec<IpAddr>, Vec<String>) {
    let (mut servers, mut domains) = (Vec::new(), Vec::new());
    for line in settings.lines() {
        let mut words = line.split(['#', ';']).next().unwrap_or_default().split_whitespace();
        match words.next() {
            Some("nameserver") => {
                servers.extend(words.next().and_then(|it| it.parse::<IpAddr>().ok()));
            }
            Some("search" | "domain") if !name.ends_with('.') => domains = words.collect(),
            Some(_) | None => {}
        }
    }
    let searched = domains.iter().filter(|it| **it != ".").map(|it| format!("{name}.{it}"));
    (servers, [name.to_owned()].into_iter().chain(searched).collect())
}

#[test]
fn a_name_without_a_final_dot_is_also_tried_in_the_domains_to_search() {
    let settings =
        "# nameserver 10.0.0.1\nsearch x\r\nnameserver ::1 ; own\nsearch b c. .\noptions ndots:5";
    let (servers, names) = plan("a", settings);
    assert_eq!((servers.len(), names.join(" ")), (1, "a a.b a.c.".to_owned()));
    assert_eq!(plan("a.", settings).1, ["a."]);
}
