//! The [order](super#the-order-of-writes) of the writes to this agent's own services and checks. They can overtake each other
//! while they wait for the servers to describe their tokens, and in the sockets during a stall.

use std::collections::BTreeMap;

use tribune_api::acl::AgentToken;
use tribune_api::agent::AgentCall;
use tribune_api::error::Error;
use tribune_base::hash::fnv1a;
use tribune_base::time::Instant;

use super::stalls::Timing;

/// When the last write of each object has arrived.
#[derive(Debug, Default)]
pub(crate) struct LastWrites {
    /// By the kind of the object and the hash of its id.
    arrivals: BTreeMap<(Kind, u64), Instant>,
    /// The writes until then are forgotten.
    complete_since: Instant,
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Kind {
    Service,
    CheckStatus,
    /// Apart from the status, so that a heartbeat supersedes no registration.
    CheckDefinition,
    /// That of a service, or with the empty id that of the node.
    Maintenance,
    Token(AgentToken),
}

impl LastWrites {
    /// Records a permitted call, unless it is a write that a later one has superseded.
    pub(crate) fn admit(
        &mut self,
        now: Instant,
        call: &AgentCall,
        timing: Option<Timing>,
    ) -> Result<(), Error> {
        let Some((kind, id)) = object_of(call) else { return Ok(()) };
        let id = fnv1a(id.as_bytes());
        let arrived = timing.map_or(now, |it| it.arrived);
        let earliest = timing.and_then(|it| it.overtaken_since).unwrap_or(arrived);
        if earliest < self.arrivals.get(&(kind, id)).copied().unwrap_or(self.complete_since) {
            return Err(Error::Superseded);
        }
        if OBJECTS_MAX <= self.arrivals.len() {
            *self = Self { arrivals: BTreeMap::new(), complete_since: now };
        }
        self.arrivals.insert((kind, id), arrived);
        Ok(())
    }
}

/// What a call writes.
fn object_of(call: &AgentCall) -> Option<(Kind, &str)> {
    match call {
        AgentCall::RegisterService { definition, .. } => Some((Kind::Service, definition.id())),
        AgentCall::DeregisterService { id } => Some((Kind::Service, id)),
        AgentCall::RegisterCheck { definition } => Some((Kind::CheckDefinition, definition.id())),
        AgentCall::DeregisterCheck { id } => Some((Kind::CheckDefinition, id)),
        AgentCall::UpdateTtl { id, .. } => Some((Kind::CheckStatus, id)),
        AgentCall::ServiceMaintenance { id, .. } => Some((Kind::Maintenance, id)),
        AgentCall::Maintenance { .. } => Some((Kind::Maintenance, "")),
        AgentCall::SetToken(purpose, _) => Some((Kind::Token(*purpose), "")),
        AgentCall::Itself { .. }
        | AgentCall::Host { .. }
        | AgentCall::Diagnose { .. }
        | AgentCall::Version { .. }
        | AgentCall::Members { .. }
        | AgentCall::Services { .. }
        | AgentCall::Service(_)
        | AgentCall::Checks { .. }
        | AgentCall::Containers { .. }
        | AgentCall::HealthById { .. }
        | AgentCall::HealthByName { .. }
        | AgentCall::Metrics(_)
        | AgentCall::Log(_)
        | AgentCall::Leave
        | AgentCall::Reload
        | AgentCall::Xds { .. }
        | AgentCall::Traffic(_)
        | AgentCall::Refusals => None,
    }
}

const OBJECTS_MAX: usize = 65_536;

#[test]
fn a_delayed_write_is_superseded_only_by_a_later_one_for_the_same_object() {
    use tribune_base::time::Duration;
    use tribune_state::Status;

    use super::stalls::Stalls;
    use crate::wire::tracking::WriteOrder;

    let at = |secs| Instant::START + Duration::from_secs(secs);
    let report = |id: &str| AgentCall::UpdateTtl {
        id: id.to_owned(),
        status: Status::Passing,
        output: String::new(),
    };
    let (mut writes, mut stalls) = (LastWrites::default(), Stalls::default());
    stalls.record(at(8)..at(9));
    let mut admit =
        |secs, id: &str, order| writes.admit(at(secs), &report(id), stalls.timing(at(secs), order));
    assert_eq!(admit(5, "a", WriteOrder::Since(at(2), None)), Ok(()));
    assert_eq!(admit(5, "a", WriteOrder::Since(at(3), None)), Ok(()));
    assert_eq!(admit(5, "a", WriteOrder::Since(at(1), None)), Err(Error::Superseded));
    assert_eq!(admit(5, "b", WriteOrder::Since(at(1), None)), Ok(()));
    assert_eq!(admit(5, "a", WriteOrder::Any), Ok(()));

    for n in 0..OBJECTS_MAX {
        assert_eq!(admit(6, &n.to_string(), WriteOrder::New(None)), Ok(()));
    }
    assert_eq!(admit(7, "a", WriteOrder::Since(at(4), None)), Err(Error::Superseded));

    assert_eq!(admit(9, "a", WriteOrder::New(None)), Ok(()));
    assert_eq!(admit(9, "a", WriteOrder::New(None)), Err(Error::Superseded));
    assert_eq!(admit(9, "a", WriteOrder::Any), Ok(()));
    assert_eq!(admit(10, "a", WriteOrder::New(None)), Ok(()));
}
