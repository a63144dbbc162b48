//! The records of the zone itself: the start of authority and the name servers.

use tribune_base::rng::Rng;
use tribune_state::catalog::SERVERS_SERVICE;
use tribune_state::mesh::Route;

use super::host::{self, Target};
use super::lookup;
use super::zone::Zone;
use super::{Record, RecordData, SoaData};
use crate::balance::TagAndPort;

/// The start of authority. Clients cache for its TTL that a name does not exist (RFC 2308, section
/// 3).
pub(super) fn record(zone: &Zone<'_>) -> Record {
    let soa = zone.config.soa;
    let data = SoaData {
        mname: zone.name("ns"),
        rname: zone.name("hostmaster"),
        // Serial numbers wrap around (RFC 1982).
        serial: zone.now_unix as u32,
        refresh: soa.refresh,
        retry: soa.retry,
        expire: soa.expire,
        minimum: soa.min_ttl,
    };
    Record::of(zone.domain, soa.min_ttl, RecordData::Soa(Box::new(data)))
}

/// Some healthy servers as name servers, in random order, and their addresses.
pub(super) fn name_servers(zone: &Zone<'_>, rng: &mut Rng) -> (Vec<Record>, Vec<Record>) {
    let mut servers = lookup::candidates(
        zone.snapshot,
        zone.config,
        SERVERS_SERVICE,
        Route::Direct,
        TagAndPort::default(),
    );
    rng.shuffle(&mut servers);
    servers.truncate(NAME_SERVERS_MAX);

    let (mut rows, mut glue) = (Vec::new(), Vec::new());
    let ttl = zone.config.node_ttl;
    for server in &servers {
        let name = zone.node_name(&server.node.name);
        if let Target::Ip(address) = host::target(&server.node.address) {
            glue.push(Record::of(name.clone(), ttl, host::address(address)));
        }
        rows.push(Record::of(zone.domain, ttl, RecordData::Ns(name)));
    }
    (rows, glue)
}

/// The highest number of name servers. Clients rarely try more than three, and each takes space in
/// the packet.
const NAME_SERVERS_MAX: usize = 3;
