//! Servers with different settings in one cluster.

use tribune_base::rng::Rng;
use tribune_base::time::Duration;
use tribune_raft::Config;

/// The timing of one server.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Timing {
    /// Without probes.
    Plain,
    /// With fast failover, and this election timeout in seconds.
    Fast(u64),
}

impl Timing {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        [Self::Plain, Self::Plain, Self::Fast(1), Self::Fast(1), Self::Fast(2)]
            [rng.below(5) as usize]
    }

    pub(crate) const fn apply(self, config: Config) -> Config {
        let Self::Fast(seconds) = self else { return config };
        Config { election_timeout: Duration::from_secs(seconds), ..config.with_fast_failover() }
    }
}
