//! Servers with different settings and releases in one cluster.

use tribune_base::rng::Rng;
use tribune_base::time::Duration;
use tribune_raft::{Config, Message};

/// The timing of one server.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Timing {
    /// Without probes.
    Plain,
    /// With fast failover, and this election timeout in seconds.
    Fast(u64),
    /// A release that neither sends nor reads the lease in heartbeats.
    Earlier,
}

impl Timing {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        [Self::Plain, Self::Earlier, Self::Fast(1), Self::Fast(1), Self::Fast(2)]
            [rng.below(5) as usize]
    }

    pub(crate) const fn apply(self, config: Config) -> Config {
        let Self::Fast(seconds) = self else { return config };
        Config { election_timeout: Duration::from_secs(seconds), ..config.with_fast_failover() }
    }

    /// The message as a server with the timing `to` understands it.
    pub(crate) fn translate(self, to: Self, mut message: Message) -> Message {
        if let Message::Heartbeat { lease_ms, .. } = &mut message {
            if to == Self::Earlier {
                *lease_ms = Some(0);
            } else if self == Self::Earlier {
                *lease_ms = None;
            }
        }
        message
    }
}
