//! Times and limits, with the reasons for each number.

use std::sync::Arc;

use tribune_base::time::{Duration, WallTime};

/// The configuration of a pool. All members should have the same.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Config {
    /// The name of the pool. Packets with another name are dropped.
    pub pool: Arc<str>,
    /// Members whose tag `dc` differs are refused. `None`: all datacenters.
    pub datacenter: Option<Arc<str>>,
    /// Whether all members must be servers: the tag `role` is `consul`, and the name ends with a dot and
    /// the tag `dc`.
    pub servers_only: bool,
    /// The wall-clock time at the first instant. It limits the incarnations and Lamport times of other members.
    pub started: WallTime,

    /// The time between two probes of this member, multiplied by the health score plus one. In a pool
    /// of any size, each member is probed about once per interval.
    pub probe_interval: Duration,
    /// How long a direct ping may take before other members are asked to ping too, multiplied by the
    /// health score plus one. About the 99th percentile of round trips, and at most half of
    /// `probe_interval`.
    pub probe_timeout: Duration,
    /// How many other members are asked to ping.
    pub indirect_checks: usize,
    /// The shortest suspicion timeout is this many probe intervals, multiplied by the logarithm of the
    /// pool's size. It applies when this number of members, less two, have confirmed the suspicion.
    pub suspicion_mult: u32,
    /// How many times longer the timeout is if no other member confirms.
    pub suspicion_max_mult: u32,
    /// Each member sends each message this number of times, multiplied by the logarithm of the pool's
    /// size. A smaller value saves packets and leaves more to push/pull.
    pub retransmit_mult: u32,
    /// The time between two rounds of gossip, while there are messages to spread.
    pub gossip_interval: Duration,
    /// The number of receivers in each round.
    pub gossip_nodes: usize,
    /// How long dead members still receive gossip, so that they can refute if they are alive.
    pub gossip_to_the_dead: Duration,
    /// The time between two push/pulls in pools of up to 32 members. It grows with the logarithm of
    /// larger pools.
    pub push_pull_interval: Duration,
    /// How long an exchange over a stream may take.
    pub exchange_timeout: Duration,
    /// The greatest health score, plus one.
    pub awareness_max: u32,
    /// How long a dead member is still asked before another one gets its name or its id.
    pub dead_reclaim: Duration,
    /// Whether the extensions of Lifeguard are on (Dadgar and others, 2018): the health score, nacks,
    /// messages to suspected members and shrinking timeouts. Only measurements turn them off.
    pub lifeguard: bool,
    /// Whether acks carry coordinates.
    pub coordinates: bool,

    /// The time between two attempts to contact a failed member.
    pub reconnect_interval: Duration,
    /// How long a failed member is remembered.
    pub reconnect_timeout: Duration,
    /// How long a member that left is remembered.
    pub tombstone_timeout: Duration,
    /// The time between two searches for members to forget.
    pub reap_interval: Duration,
    /// How long messages about an unknown member are kept.
    pub recent_intent_timeout: Duration,
    /// The number of unknown members with such messages. The oldest are dropped.
    pub early_updates_max: usize,
    /// How long a leaving member spreads each of its two messages.
    pub broadcast_timeout: Duration,
    /// How long it waits after that, while others spread them.
    pub leave_propagate_delay: Duration,

    /// For how many Lamport times user events are remembered. Older ones are dropped.
    pub events_max: u64,
    /// Bytes of a user event's name and payload.
    pub event_len_max: usize,
    /// Bytes of a query's name and payload.
    pub query_len_max: usize,
    /// Bytes of an answer to a query.
    pub answer_len_max: usize,
    /// Whether a joining member receives events from before.
    pub replay_events: bool,

    /// Bytes of a packet, including `packet_overhead`.
    pub packet_len_max: usize,
    /// Bytes of a packet that are reserved for encryption.
    pub packet_overhead: usize,
    /// Messages in the gossip queue, or twice the number of members if that is more. Those sent most
    /// often are dropped.
    pub broadcasts_max: usize,
    /// Exchanges in progress that this member has begun. It begins no others.
    pub exchanges_max: usize,
    /// Probes in progress for other members. The oldest are dropped.
    pub relays_max: usize,
}

impl Config {
    /// For the agents of a datacenter: failures are suspected in one or two seconds.
    pub fn lan(datacenter: impl Into<Arc<str>>) -> Self {
        let datacenter = datacenter.into();
        Self {
            pool: datacenter.clone(),
            datacenter: Some(datacenter),
            servers_only: false,
            started: WallTime(0),
            probe_interval: Duration::from_secs(1),
            probe_timeout: Duration::from_millis(500),
            indirect_checks: 3,
            suspicion_mult: 4,
            suspicion_max_mult: 6,
            retransmit_mult: 4,
            gossip_interval: Duration::from_millis(200),
            gossip_nodes: 3,
            gossip_to_the_dead: Duration::from_secs(30),
            push_pull_interval: Duration::from_secs(30),
            exchange_timeout: Duration::from_secs(10),
            awareness_max: 8,
            dead_reclaim: Duration::from_secs(30),
            lifeguard: true,
            coordinates: true,
            reconnect_interval: Duration::from_secs(30),
            reconnect_timeout: Duration::from_secs(72 * 3_600),
            tombstone_timeout: Duration::from_secs(24 * 3_600),
            reap_interval: Duration::from_secs(15),
            recent_intent_timeout: Duration::from_secs(5 * 60),
            early_updates_max: 4_096,
            broadcast_timeout: Duration::from_secs(5),
            leave_propagate_delay: Duration::from_secs(3),
            events_max: 512,
            event_len_max: 512,
            query_len_max: 1_024,
            answer_len_max: 1_024,
            replay_events: false,
            packet_len_max: 1_400,
            packet_overhead: 48,
            broadcasts_max: 4_096,
            exchanges_max: 64,
            relays_max: 1_024,
        }
    }

    /// For the servers of all datacenters, with long round trips.
    pub fn wan() -> Self {
        Self {
            datacenter: None,
            servers_only: true,
            probe_interval: Duration::from_secs(5),
            probe_timeout: Duration::from_secs(3),
            suspicion_mult: 6,
            gossip_interval: Duration::from_millis(500),
            gossip_nodes: 4,
            gossip_to_the_dead: Duration::from_secs(60),
            push_pull_interval: Duration::from_secs(60),
            exchange_timeout: Duration::from_secs(30),
            ..Self::lan(WAN)
        }
    }

    /// For agents on one machine.
    pub fn local(datacenter: impl Into<Arc<str>>) -> Self {
        Self {
            probe_interval: Duration::from_millis(100),
            probe_timeout: Duration::from_millis(100),
            suspicion_mult: 3,
            gossip_interval: Duration::from_millis(100),
            ..Self::lan(datacenter)
        }
    }

    /// Bytes of a packet for its header and messages.
    pub(crate) const fn packet_budget(&self) -> usize {
        self.packet_len_max.saturating_sub(self.packet_overhead)
    }

    /// The shortest suspicion timeout in a pool of this size.
    pub fn suspicion_min(&self, members: usize) -> Duration {
        let scale = (members.max(1) as f64).log10().max(1.0);
        self.probe_interval.mul_f64(f64::from(self.suspicion_mult) * scale)
    }

    /// How often each member sends a message in a pool of this size.
    pub fn transmits_max(&self, members: usize) -> u32 {
        let scale = ((members + 1) as f64).log10().ceil() as u32;
        self.retransmit_mult * scale.max(1)
    }

    /// The time between two push/pulls in a pool of this size.
    pub fn push_pull_every(&self, members: usize) -> Duration {
        if members <= PUSH_PULL_SCALE {
            return self.push_pull_interval;
        }
        let scale = (members as f64).log2() - (PUSH_PULL_SCALE as f64).log2();
        self.push_pull_interval * (scale.ceil() as u32 + 1)
    }

    /// How long a query accepts answers by default in a pool of this size.
    pub fn query_timeout(&self, members: usize) -> Duration {
        let scale = ((members + 1) as f64).log10().ceil() as u32;
        self.gossip_interval * QUERY_MULT * scale.max(1)
    }

    /// How long a probe may take, including the pings of other members.
    pub(crate) fn probe_max(&self) -> Duration {
        self.probe_interval.max(self.probe_timeout + self.probe_timeout / 2)
    }
}

/// The name of the WAN pool. Names of datacenters have no dots.
pub const WAN: &str = ".wan";

/// The size of a pool from which on push/pulls become less frequent.
const PUSH_PULL_SCALE: usize = 32;
/// How long a query accepts answers, in gossip intervals, multiplied by the logarithm of the pool's size.
const QUERY_MULT: u32 = 16;

#[test]
fn times_and_counts_grow_with_the_logarithm_of_the_pool() {
    let config = Config::lan("dc1");
    let table = [
        // Members, suspicion in seconds at least, transmissions, push/pull in seconds.
        (1, 4, 4, 30),
        (10, 4, 8, 30),
        (32, 6, 8, 30),
        (33, 6, 8, 60),
        (100, 8, 12, 90),
        (1_000, 12, 16, 180),
        (10_000, 16, 20, 300),
    ];
    for (members, suspicion, transmits, push_pull) in table {
        assert_eq!(config.suspicion_min(members).as_secs(), suspicion, "{members}");
        assert_eq!(config.transmits_max(members), transmits, "{members}");
        assert_eq!(config.push_pull_every(members).as_secs(), push_pull, "{members}");
    }
}
