//! The data from which the records of an answer are made.

use std::net::IpAddr;

use tribune_state::excerpt::Subject;
use tribune_state::{Reader, Snapshot};

use super::Config;
use crate::v1::coordinate::Coordinates;

/// The zone for one question.
#[derive(Clone, Copy)]
pub(super) struct Zone<'a> {
    /// The settings.
    pub config: &'a Config,
    /// The catalog.
    pub snapshot: Reader<'a>,
    /// The coordinates of its nodes.
    pub coordinates: &'a Coordinates,
    /// The datacenter of the records.
    pub datacenter: &'a str,
    /// The name of the zone that the question uses.
    pub domain: &'a str,
    /// The serial number of the zone: seconds since 1970.
    pub now_unix: u64,
    /// Determines the order of the instances that aliases lead to.
    pub seed: u64,
    /// Where aliases find their rows, if `snapshot` is only an excerpt.
    pub excerpts: Option<Excerpts<'a>>,
}

/// Returns the excerpt of a subject, if there is one.
pub(super) type Excerpts<'a> = &'a dyn Fn(Subject) -> Option<Snapshot>;

impl Zone<'_> {
    /// The full name of `label`.
    pub(super) fn name(&self, label: &str) -> String {
        [label, ".", self.domain].concat()
    }

    /// The full name of a node.
    pub(super) fn node_name(&self, node: &str) -> String {
        [node, ".node.", self.datacenter, ".", self.domain].concat()
    }

    /// The full name of a service.
    pub(super) fn service_name(&self, service: &str) -> String {
        [service, ".service.", self.datacenter, ".", self.domain].concat()
    }

    /// The full name of an address, for instances with another address than their node.
    pub(super) fn address_name(&self, address: IpAddr) -> String {
        let (datacenter, domain) = (self.datacenter, self.domain);
        match address {
            IpAddr::V4(it) => format!("{:08x}.addr.{datacenter}.{domain}", u32::from(it)),
            IpAddr::V6(it) => format!("{:032x}.addr.{datacenter}.{domain}", u128::from(it)),
        }
    }
}
