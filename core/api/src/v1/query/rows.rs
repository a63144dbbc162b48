//! Binary requests and results of prepared queries, for other datacenters and for DNS.

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tribune_acl::Visibility;
use tribune_base::cbor::{self, Malformed};
use tribune_base::secret::Secret;
use tribune_state::limits::{Exceeded, Limit, measure};
use tribune_state::{Instance, OwnedInstance, ServiceQuery, Status};

use super::execute::{Executed, Execution, ignored_checks, status_of};
use crate::balance::{self, Condition, InstanceState, Order, Placement, Rules};
use crate::plan::{Consistency, Read};

/// The instances that a prepared query has found.
#[derive(Clone, Debug, Decode, Default, Eq, PartialEq)]
pub struct Rows {
    /// The datacenter of the instances.
    #[n(0)]
    pub datacenter: String,
    /// The name of the service.
    #[n(1)]
    pub service: String,
    /// How long DNS clients may cache the answer; empty if the query does not say.
    #[n(2)]
    pub ttl: String,
    /// The instances, in the order in which clients should try them.
    #[n(3)]
    pub instances: Vec<OwnedInstance>,
}

/// A prepared query without instances in its own datacenter, which another datacenter executes. It
/// contains the rules, because the other datacenter does not have the query.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct RemoteQuery {
    #[n(0)]
    pub(super) rules: ServiceQuery,
    #[n(1)]
    pub(super) limit: u64,
    #[n(2)]
    pub(super) connect: bool,
    #[n(3)]
    pub(super) consistency: Consistency,
    /// The token that decides which instances are found.
    #[n(4)]
    pub token: Option<Secret>,
}

impl RemoteQuery {
    /// The service that it selects.
    pub fn service(&self) -> &str {
        &self.rules.service
    }

    /// The read that answers the query. Its answer contains [`Rows`].
    pub fn read(self, visibility: Visibility) -> Read {
        let execution = Execution {
            rules: Some(self.rules),
            limit: usize::try_from(self.limit).unwrap_or(usize::MAX),
            connect: self.connect,
            consistency: self.consistency,
            rows: true,
            ..Execution::default()
        };
        execution.read(visibility)
    }
}

impl Execution {
    /// The read that executes the query, which never waits for a change.
    pub fn read(self, visibility: Visibility) -> Read {
        Read {
            consistency: self.consistency,
            visibility,
            ..Read::new(super::Query::Execute(Box::new(self)))
        }
    }
}

impl Rows {
    /// Decodes the answer to an execution with [`Execution::rows`], also from another release.
    ///
    /// # Errors
    ///
    /// The bytes are not such an answer.
    pub fn decode(body: &[u8]) -> Result<Self, Malformed> {
        cbor::decode(body)
    }

    /// The instances with their shares, in the order for an answer. They are selected already, so the failed ones among
    /// them are kept. Only the own datacenter sorts by distance.
    pub(crate) fn placed(
        &self,
        rules: &ServiceQuery,
        own_datacenter: &str,
        order: Order,
        seed: u64,
    ) -> Vec<(Instance<'_>, Placement)> {
        let (ignored, mut states) = (ignored_checks(rules), Vec::new());
        for it in self.instances.iter().map(OwnedInstance::borrow) {
            let condition = match status_of(&it, &ignored) {
                Status::Passing => Condition::Passing,
                Status::Warning => Condition::Warning,
                Status::Critical | Status::Maintenance => Condition::Critical,
            };
            let (weights, is_in_mass_failure) =
                (it.service.weights, condition == Condition::Critical);
            let state = InstanceState { condition, weights, is_in_mass_failure, fails_open: true };
            states.push((Instance { node: it.node, service: it.service }, state));
        }
        let selection = Rules::new(rules.only_passing, states.iter().map(|it| it.1));
        let placed = states.into_iter().map(|it| (it.0, selection.judge(it.1))).collect();
        if !rules.near.is_empty() && self.datacenter == own_datacenter {
            return placed;
        }
        balance::shuffle(placed, order, seed)
    }
}

impl Executed<'_> {
    /// Encodes the result as [`Rows`].
    pub(super) fn encode(&self, limit: Limit) -> Result<Bytes, Exceeded> {
        let mut len = 0;
        for instance in self.instances {
            len += measure(instance, <[u8]>::len);
            limit.check("The answer", len)?;
        }
        let query = self.query;
        Ok(cbor::encode(&(self.datacenter, &query.service.service, &query.dns_ttl, self.instances)))
    }
}
