//! The moves of a client agent, whose number is its [incarnation](crate::identity).

use std::net::SocketAddr;

use tribune_base::time::{Duration, Instant};

use crate::common::files::{Files, text};
use crate::common::local::LocalSync;
use crate::cx::Cx;
use crate::wire::identity::Incarnation;

/// The moves of this client agent.
#[derive(Debug)]
pub(crate) struct ClientMoves {
    count: u64,
    /// Where a server has last accepted it.
    address: Option<SocketAddr>,
    /// When the move to the current address counts.
    accepted_at: Option<Instant>,
}

impl ClientMoves {
    pub(crate) fn new(cx: &mut Cx, files: &Files) -> Self {
        let count = files.value(cx, INCARNATION).unwrap_or(0);
        Self { count, address: files.value(cx, ADDRESS), accepted_at: None }
    }

    pub(crate) const fn incarnation(&self) -> Incarnation {
        Incarnation::Client(self.count)
    }

    pub(crate) const fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// A server has answered this agent.
    pub(crate) fn on_served(&mut self, cx: &Cx, local: &mut LocalSync) {
        match self.address {
            None => self.store(cx, local),
            Some(address) if address == cx.config().lan_address() => {}
            Some(_) => _ = self.accepted_at.get_or_insert_with(|| cx.now() + OBJECTION_MAX),
        }
    }

    pub(crate) fn handle_timeout(&mut self, cx: &Cx, local: &mut LocalSync) {
        if self.accepted_at.take_if(|it| *it <= cx.now()).is_some() {
            self.count = self.count.saturating_add(1);
            self.store(cx, local);
        }
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        self.accepted_at.unwrap_or(Instant::NEVER)
    }

    fn store(&mut self, cx: &Cx, local: &mut LocalSync) {
        self.address = Some(cx.config().lan_address());
        let count = (self.count != 0).then_some(self.count);
        local.save(cx.now(), vec![(ADDRESS, text(self.address)), (INCARNATION, text(count))]);
    }
}

/// How long a server may take to show a client agent that it still runs elsewhere.
const OBJECTION_MAX: Duration = Duration::from_secs(2);

const ADDRESS: &str = "identity/address";

const INCARNATION: &str = "identity/incarnation";
