//! User events: received from the gossip pool, and kept for the clients that list them.

use std::collections::{BTreeMap, VecDeque};

use tribune_api::error::Error;
use tribune_api::event::{EventList, FireEvent, UserEvent};
use tribune_base::cbor;
use tribune_base::id::Index;
use tribune_base::time::Instant;
use tribune_gossip as gossip;
use tribune_local::LocalServices;

use super::Membership;
use crate::contract::reply::{Reply, Restart};
use crate::cx::Cx;
use crate::view::render::RequestId;

/// The user events that this agent has received, and the clients that wait for new ones.
#[derive(Debug, Default)]
pub(crate) struct UserEvents {
    /// Oldest first. Invariant: no more than [`EVENTS_MAX`].
    received: VecDeque<UserEvent>,
    waiting: BTreeMap<RequestId, (EventList, Instant)>,
}

impl UserEvents {
    /// Stores an event from the pool if its filters match this agent, and replies to the clients that wait
    /// for it.
    pub(crate) fn on_event(
        &mut self,
        cx: &mut Cx,
        event: &gossip::message::Event,
        local: &LocalServices,
    ) {
        if &*event.name != EVENT {
            return; // A later release has sent it.
        }
        // An event that cannot be decoded does not come from a Tribune agent.
        let Ok(mut received) = cbor::decode::<UserEvent>(&event.payload) else { return };
        let services =
            local.services().map(|it| (it.name.as_str(), it.tags.iter().map(String::as_str)));
        if !received.filter.fits(&cx.config().name, services) {
            return;
        }
        received.ltime = event.ltime.0;
        if self.received.len() == EVENTS_MAX {
            self.received.pop_front();
        }
        self.received.push_back(received);
        debug_assert!(self.received.len() <= EVENTS_MAX, "the events grow without a limit");
        self.waiting.retain(|id, (list, _)| match list.answer(&self.received, true) {
            Some(response) => {
                let reply = if cx.acl().is_on() {
                    Reply::Restart(Restart::Outdated)
                } else {
                    response.into()
                };
                cx.reply(*id, reply);
                false
            }
            None => true,
        });
    }

    /// Lists events for a client. If the client has the current list, it waits for a new event, or until its
    /// wait time has passed.
    pub(crate) fn list(&mut self, cx: &mut Cx, id: RequestId, list: EventList) {
        match list.answer(&self.received, list.index != Index(0)) {
            Some(response) => cx.reply(id, response),
            None => {
                // Jitter spreads the next requests of clients that arrived at the same time.
                let until = cx.now() + list.wait + cx.rng.up_to(list.wait / 16);
                self.waiting.insert(id, (list, until));
            }
        }
    }

    /// Forgets a client that has closed its connection.
    pub(crate) fn cancel(&mut self, id: RequestId) {
        self.waiting.remove(&id);
    }

    /// Replies to the clients whose wait time has passed, with the list that they have.
    pub(crate) fn handle_timeout(&mut self, cx: &mut Cx) {
        let now = cx.now();
        for (id, (list, _)) in self.waiting.extract_if(.., |_, (_, until)| *until <= now) {
            let response = list.answer(&self.received, false);
            cx.reply(id, response.expect("a request that does not wait gets a response"));
        }
    }

    /// When the wait time of the first client passes.
    pub(crate) fn poll_timeout(&self) -> Instant {
        self.waiting.values().map(|(_, until)| *until).min().unwrap_or(Instant::NEVER)
    }

    /// The number of waiting clients.
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }
}

impl Membership {
    /// Sends a client's event to all agents of the datacenter, including this one.
    ///
    /// Client agents do this without a server. Those of the original need one.
    pub(crate) fn fire(&mut self, now: Instant, fire: FireEvent) -> Result<Reply, Error> {
        let FireEvent { id, name, payload, filter, pretty } = fire;
        let event = UserEvent { id, name, payload, filter, version: VERSION, ltime: 0 };
        let max = match self.lan.fire(now, EVENT, cbor::encode(&event)) {
            Ok(()) => return Ok(Reply::EventFired { event, pretty }),
            Err(max) => max,
        };
        // The text is that of the original, because programs may search for it.
        let text = format!(
            "1 error occurred:\n\t* error broadcasting event to segment \"\": user event exceeds \
             configured limit of {max} bytes before encoding\n\n"
        );
        Err(Error::bad(text))
    }
}

/// The name of all these events in the gossip protocol. The payload has the client's name for the event.
const EVENT: &str = "event";
/// The version of the event format, which the API shows.
const VERSION: u64 = 1;
/// How many events the agent keeps. It drops the oldest.
const EVENTS_MAX: usize = 256;
