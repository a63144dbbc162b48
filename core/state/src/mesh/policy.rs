//! The settings in configuration entries that change which instances a lookup returns.

use minicbor::{Decode, Encode};

use super::{ConfigEntry, Contents, SERVICE_DEFAULTS, SERVICE_RESOLVER, Table};
use crate::catalog::{Name, named};
use crate::format::Format;
use crate::reader::Reader;

/// How the lookups of a service differ from the default.
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct LookupPolicy {
    /// While no instance passes, clients get those in the best condition.
    #[n(0)]
    pub fails_open: bool,
    /// Clients get the instances in their own zone, as long as these are enough.
    #[n(1)]
    pub prefers_zone: bool,
}

impl LookupPolicy {
    /// The part that a `service-defaults` entry can set.
    pub const FAIL_OPEN: Self = Self { fails_open: true, prefers_zone: false };

    /// The part that a `service-resolver` entry can set.
    pub const PREFER_ZONE: Self = Self { fails_open: false, prefers_zone: true };
}

impl ConfigEntry {
    /// The oldest format that can store this entry.
    pub const fn format(&self) -> Format {
        if self.policy.is_some() { Format::FOURTH } else { Format::FIRST }
    }
}

impl Contents {
    /// Derives the policy of a service from its entries.
    pub(super) fn index_policy(&mut self, service: &Name) {
        let part = |kind: &str| {
            let entry = self.entries.get(&(kind.into(), service.clone()));
            entry.and_then(|it| it.policy).unwrap_or_default()
        };
        let policy = LookupPolicy {
            fails_open: part(SERVICE_DEFAULTS).fails_open,
            prefers_zone: part(SERVICE_RESOLVER).prefers_zone,
        };
        if policy == LookupPolicy::default() {
            self.policies.remove(service);
        } else {
            self.policies.insert(service.clone(), policy);
        }
    }

    /// `None`: the service has the default policy.
    pub(crate) fn policy(&self, service: &str) -> Option<LookupPolicy> {
        if self.policies.is_empty() {
            return None;
        }
        named(&self.policies, service).copied()
    }

    /// In lower case.
    pub(crate) fn services_with_policy(&self) -> impl Iterator<Item = &str> {
        self.policies.iter().map(|it| &**it.0)
    }

    /// The oldest format that can store all rows.
    pub(crate) fn oldest_format(&self) -> Format {
        self.entries.values().map(|it| it.format()).max().unwrap_or_default()
    }
}

impl Table {
    /// Sets the policy in the table of an [excerpt](crate::excerpt), which has no entries.
    pub(crate) fn copy_policy(&mut self, service: &Name, policy: Option<LookupPolicy>) {
        if self.policy(service) != policy {
            self.policies = policy.map(|it| (service.clone(), it)).into_iter().collect();
        }
    }
}

impl Reader<'_> {
    /// The policy of a service. Its topic is [`Topic::Health`](crate::catalog::Topic::Health).
    pub fn lookup_policy(self, service: &str) -> LookupPolicy {
        self.state.mesh.policy(service).unwrap_or_default()
    }
}
