//! `/v1/event/*`: user events, which gossip delivers to all agents of the datacenter.
//!
//! Servers do not store events. Each agent lists the events that it has received itself, so the
//! lists of two agents may differ for a moment, and the list is empty after a restart.

use std::collections::VecDeque;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tribune_acl::{Access, Resource, Visibility};
use tribune_base::cbor;
use tribune_base::id::{Index, Uuid};
use tribune_base::time::Duration;

use crate::ask::Ask;
use crate::endpoint::{BodyFormat, Cost, Endpoint, Properties};
use crate::plan::{Plan, PoolCall};
use crate::regexp::compile;
use crate::wire::error::Error;
use crate::wire::http::Method::{Get, Put};
use crate::wire::http::Response;
use crate::wire::json::{Base64, Json, object};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Put.at("/v1/event/fire/", fire).with(Properties {
        cost: Cost::Body,
        body: BodyFormat::Other,
        ..Properties::DEFAULT
    }),
    Get.at("/v1/event/list", list),
];

/// The name of the events that announce a job of `exec`. They are listed only by this name.
pub const REMOTE_EXEC: &str = "_rexec";

/// An event that a client wants to send.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct FireEvent {
    /// The id of the event. Zero until the agent that receives the request chooses one.
    pub id: Uuid,
    /// The name of the event.
    pub name: String,
    /// The content of the event.
    pub payload: Bytes,
    /// The agents that it is for.
    pub filter: EventFilter,
    /// Whether the client wants indented JSON.
    pub pretty: bool,
}

/// Selects the agents that an event is for. Each field is a regular expression; an empty one
/// matches all agents.
#[derive(Clone, Debug, Default, Eq, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct EventFilter {
    /// The name of the agent's node.
    #[n(1)]
    pub node: String,
    /// The name of a service that the agent has.
    #[n(2)]
    pub service: String,
    /// A tag of that service.
    #[n(3)]
    pub tag: String,
}

/// An event that an agent has received.
#[derive(Clone, Debug, Eq, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct UserEvent {
    /// The id of the event.
    #[n(1)]
    pub id: Uuid,
    /// The name of the event.
    #[n(2)]
    pub name: String,
    /// The content of the event.
    #[cbor(n(3), with = "cbor::bytes")]
    pub payload: Bytes,
    /// The agents that it is for.
    #[n(4)]
    pub filter: EventFilter,
    /// The version of the event's format. There is only one.
    #[n(5)]
    pub version: u64,
    /// The Lamport time of the event. Zero until the sender has received its own event.
    #[cbor(skip)]
    pub ltime: u64,
}

/// A request for the list of events.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct EventList {
    /// List only events with this name. Empty: all events.
    pub name: String,
    /// Wait while the list has this index. Zero: do not wait.
    pub index: Index,
    /// How long to wait, before jitter.
    pub wait: Duration,
    /// The events that the client may see.
    pub visibility: Visibility,
    /// Whether the client wants indented JSON.
    pub pretty: bool,
}

impl EventFilter {
    /// Checks the regular expressions. The error messages are those of the original.
    fn check(&self) -> Result<(), Error> {
        if !self.tag.is_empty() && self.service.is_empty() {
            return Err(Error::bad("Cannot provide tag filter without service filter"));
        }
        let parts = [("node", &self.node), ("service", &self.service), ("tag", &self.tag)];
        for (kind, text) in parts {
            compile(text).map_err(|why| {
                Error::bad(format!("Invalid {kind} filter: error parsing regexp: {why}"))
            })?;
        }
        Ok(())
    }

    /// Whether the event is for the agent of `node` with these names and tags of services. An
    /// invalid filter, which the sender should have refused, matches no agent.
    pub fn fits<'a, T>(&self, node: &str, services: impl IntoIterator<Item = (&'a str, T)>) -> bool
    where
        T: IntoIterator<Item = &'a str>,
    {
        let (Ok(of_node), Ok(of_service), Ok(of_tag)) =
            (compile(&self.node), compile(&self.service), compile(&self.tag))
        else {
            return false;
        };
        if !of_node.is_match(node) {
            return false;
        }
        let tagged =
            |tags: T| self.tag.is_empty() || tags.into_iter().any(|it| of_tag.is_match(it));
        self.service.is_empty()
            || services.into_iter().any(|(name, tags)| of_service.is_match(name) && tagged(tags))
    }
}

impl UserEvent {
    /// The index of a list that ends with this event: both halves of its id, combined by XOR. These
    /// indexes have no order.
    pub const fn index(&self) -> Index {
        Index((self.id.0 >> 64) as u64 ^ self.id.0 as u64)
    }

    /// The response to the client that sent the event.
    pub fn fired(&self, pretty: bool) -> Response {
        Json::of(self).response(pretty)
    }
}

object! { UserEvent, it =>
    "ID": it.id,
    "Name": it.name,
    "Payload": Base64(&it.payload),
    "NodeFilter": it.filter.node,
    "ServiceFilter": it.filter.service,
    "TagFilter": it.filter.tag,
    "Version": it.version,
    "LTime": it.ltime,
}

impl EventList {
    /// The response from the `received` events, oldest first; `None` if the client `waits` and
    /// knows the list.
    pub fn answer(&self, received: &VecDeque<UserEvent>, waits: bool) -> Option<Response> {
        let events = received.iter().filter(|it| {
            if self.name.is_empty() { it.name != REMOTE_EXEC } else { it.name == self.name }
        });
        let events: Vec<_> = events
            .filter(|it| self.visibility.permits(Resource::Event, it.name.as_bytes(), Access::Read))
            .collect();
        // An empty list has index 1, because a client cannot wait for a change of index 0.
        let index = events.last().map_or(Index(1), |it| it.index());
        if waits && index == self.index {
            return None;
        }
        let response = Json::of(&events).response(self.pretty);
        Some(response.with_header("X-Consul-Index", index.to_string()))
    }
}

fn fire(ask: &Ask<'_>) -> Result<Plan, Error> {
    if let Some(plan) = ask.other_datacenter("") {
        return Ok(plan);
    }
    let name = ask.name("Missing name")?;
    let text = |name: &str| ask.param(name).unwrap_or_default().to_owned();
    let filter = EventFilter { node: text("node"), service: text("service"), tag: text("tag") };
    filter.check()?;
    let (payload, pretty) = (ask.request.body.clone(), ask.pretty());
    Ok(Plan::Pool(PoolCall::FireEvent(FireEvent { id: Uuid(0), name, payload, filter, pretty })))
}

fn list(ask: &Ask<'_>) -> Result<Plan, Error> {
    let (index, wait) = ask.waiting()?;
    let name = ask.param("name").unwrap_or_default().to_owned();
    Ok(Plan::Pool(PoolCall::Events(EventList {
        name,
        index,
        wait,
        visibility: ask.caller.visibility(),
        pretty: ask.pretty(),
    })))
}

#[test]
fn an_event_is_for_the_agents_that_match_all_parts_of_its_filter() {
    let services = || [("web", ["v1", "blue"]), ("db", ["v2", "red"])];
    let fits = |node: &str, service: &str, tag: &str| {
        let filter = EventFilter { node: node.into(), service: service.into(), tag: tag.into() };
        filter.fits("n1", services())
    };
    assert!(fits("", "", ""), "an empty filter matches all agents");
    assert!(fits("^n", "", "") && !fits("^m", "", ""));
    assert!(fits("", "^w", "") && !fits("", "mail", ""));
    assert!(fits("n1", "web", "blue"));
    assert!(!fits("n1", "web", "red"), "another service has the tag");
    assert!(!fits("n2", "web", "blue"), "the node does not match");
    assert!(!fits("(", "", ""), "an invalid filter matches no agent");
}

#[test]
fn the_index_of_a_list_is_that_of_its_last_event() {
    let event = |id: u128, name: &str| UserEvent {
        id: Uuid(id),
        name: name.to_owned(),
        payload: Bytes::new(),
        filter: EventFilter::default(),
        version: 1,
        ltime: 1,
    };
    let received = [event(5 << 64 | 3, "a"), event(9 << 64 | 1, "b"), event(2, REMOTE_EXEC)].into();
    let index_of = |name: &str, index, waits| {
        let (name, index) = (name.to_owned(), Index(index));
        let list = EventList {
            name,
            index,
            wait: Duration::ZERO,
            visibility: Visibility::All,
            pretty: false,
        };
        list.answer(&received, waits).map(|it| it.headers[0].1.clone())
    };
    assert_eq!(index_of("", 0, true).as_deref(), Some("8"));
    assert_eq!(index_of("a", 8, true).as_deref(), Some("6"), "the client knows another list");
    assert_eq!(index_of("", 8, true), None);
    assert_eq!(index_of("", 8, false).as_deref(), Some("8"));
    assert_eq!(index_of("none", 1, true), None, "the client knows that the list is empty");
}
