//! The rows in the commands and snapshots of format 0.

use tribune_base::codec::DecodeError;
use tribune_base::coordinate::DIMENSIONS;
use tribune_base::id::{NodeId, SessionId};

use super::Message;
use crate::autopilot::Autopilot;
use crate::catalog::{
    Check, Definition, Node, Registration, Service, ServiceAddress, Status, Weights,
};
use crate::prepared_query::{Failover, PreparedQuery, ServiceQuery, Template};

type Result<T> = std::result::Result<T, DecodeError>;

pub(super) fn registration(it: &Message) -> Result<Registration> {
    Ok(Registration {
        id: it.id(1)?.map(NodeId),
        node: it.text(2)?,
        address: it.text(3)?,
        datacenter: it.text(4)?,
        tagged_addresses: it.map(5)?,
        node_meta: it.map(6)?,
        services: it.messages(7)?.iter().map(service).collect::<Result<_>>()?,
        checks: it.messages(8)?.iter().map(check).collect::<Result<_>>()?,
        skip_node_update: it.flag(9)?,
    })
}

pub(super) fn node(it: &Message) -> Result<Node> {
    Ok(Node {
        id: it.id(1)?.map(NodeId),
        name: it.text(2)?,
        address: it.text(3)?,
        datacenter: it.text(4)?,
        tagged_addresses: it.map(5)?,
        meta: it.map(6)?,
        create: it.index(7)?,
        modify: it.index(8)?,
    })
}

pub(super) fn service(it: &Message) -> Result<Service> {
    let address = |it: &Message| Ok(ServiceAddress { address: it.text(2)?, port: it.signed(3)? });
    Ok(Service {
        id: it.text(1)?,
        name: it.text(2)?,
        tags: it.texts(3)?,
        address: it.text(4)?,
        tagged_addresses: it.optional(5, |it| Message::inside(it)?.pairs(1, address))?,
        meta: it.map(6)?,
        port: it.signed(7)?,
        weights: Weights { passing: it.signed(8)?, warning: it.signed(9)? },
        enable_tag_override: it.flag(10)?,
        kind: it.text(11)?.into(),
        create: it.index(12)?,
        modify: it.index(13)?,
        ..Service::default()
    })
}

pub(super) fn check(it: &Message) -> Result<Check> {
    Ok(Check {
        node: it.text(1)?,
        id: it.text(2)?,
        name: it.text(3)?,
        status: match it.number(4)? {
            0 => Status::Passing,
            1 => Status::Warning,
            2 => Status::Critical,
            _ => return Err(DecodeError::Value { tag: 4 }),
        },
        notes: it.text(5)?,
        output: it.text(6)?,
        service_id: it.text(7)?,
        kind: it.text(8)?,
        create: it.index(9)?,
        modify: it.index(10)?,
        definition: it.optional(11, |it| definition(&Message::inside(it)?).map(Box::new))?,
        ..Check::default()
    })
}

fn definition(it: &Message) -> Result<Definition> {
    Ok(Definition {
        interval: it.duration(1)?,
        timeout: it.duration(2)?,
        deregister_critical_service_after: it.duration(3)?,
        http: it.text(4)?,
        tls_skip_verify: it.flag(5)?,
        header: it.pairs(6, |it| it.texts(2))?,
        method: it.text(7)?,
        body: it.text(8)?,
        tcp: it.text(9)?,
        udp: it.text(10)?,
        output_max_size: it.number(11)?,
        script_args: it.texts(12)?,
        docker_container_id: it.text(13)?,
        shell: it.text(14)?,
        grpc: it.text(15)?,
        grpc_use_tls: it.flag(16)?,
        alias_node: it.text(17)?,
        alias_service: it.text(18)?,
        ttl: it.duration(19)?,
        ..Definition::default()
    })
}

pub(super) fn autopilot(it: &Message) -> Result<Autopilot> {
    Ok(Autopilot {
        cleanup_dead_servers: it.flag(1)?,
        last_contact_threshold: it.duration(2)?,
        max_trailing_logs: it.number(3)?,
        min_quorum: it.number(4)?,
        server_stabilization_time: it.duration(5)?,
        redundancy_zone_tag: it.text(6)?,
        disable_upgrade_migration: it.flag(7)?,
        upgrade_version_tag: it.text(8)?,
    })
}

pub(super) fn query(it: &Message) -> Result<PreparedQuery> {
    let asked = it.message(8)?;
    Ok(PreparedQuery {
        id: it.id(1)?.unwrap_or_default(),
        name: it.text(2)?,
        session: it.id(3)?.map(SessionId),
        token: it.text(4)?,
        stored_token: None,
        template: Template {
            kind: it.text(5)?,
            regexp: it.text(6)?,
            remove_empty_tags: it.flag(7)?,
        },
        service: ServiceQuery {
            service: asked.text(1)?,
            failover: Failover { nearest_n: asked.number(2)?, datacenters: asked.list(3)? },
            only_passing: asked.flag(4)?,
            ignore_check_ids: asked.list(5)?,
            near: asked.text(6)?,
            tags: asked.list(7)?,
            node_meta: asked.map(8)?,
            service_meta: asked.map(9)?,
            connect: asked.flag(10)?,
        },
        dns_ttl: it.text(9)?,
        create: it.index(10)?,
        modify: it.index(11)?,
    })
}

/// The bits of the numbers in a network coordinate.
pub(super) fn position(it: &Message) -> Result<[u64; DIMENSIONS + 3]> {
    let bytes = it.bytes(2)?;
    let numbers: Vec<_> = bytes.as_chunks().0.iter().copied().map(u64::from_be_bytes).collect();
    numbers.try_into().map_err(|_| DecodeError::Value { tag: 2 })
}
