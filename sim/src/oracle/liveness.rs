//! LV, liveness: after all faults are healed, a leader is elected, writes are committed, and all
//! servers agree, each within its time limit.

use tribune_base::time::Duration;

use crate::time::SimTime;

/// The progress of a cluster's recovery after all faults are healed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Liveness {
    /// When all faults were healed.
    pub healed: Option<SimTime>,
    /// Whether clients have sent the test writes since.
    pub probed: bool,
    /// How long the log may take for the work that was under way then. Once the writes are acknowledged, it is only the
    /// time for the snapshots that servers lack.
    pub backlog: Duration,
    /// Since when there has been a leader. Does not change any more once all writes are acknowledged.
    pub elected: Option<SimTime>,
    /// The number of writes acknowledged since.
    pub acknowledged: u64,
    /// When all [`WRITES`] were acknowledged.
    pub served: Option<SimTime>,
    /// When all servers agreed.
    pub agreed: Option<SimTime>,
    /// When the catalog was correct for all agents, and all abandoned requests for locks were withdrawn.
    pub synced: Option<SimTime>,
}

/// The number of writes that must be acknowledged after all faults are healed.
pub const WRITES: u64 = 20;

impl Liveness {
    /// Whether the recovery is complete.
    pub(crate) const fn is_over(&self) -> bool {
        self.agreed.is_some() && self.synced.is_some()
    }

    /// Returns the invariant whose time limit has passed at `now`, with a description. `leader_wait_max`
    /// is how long a server waits for a leader.
    pub fn overdue(
        &self,
        now: SimTime,
        leader_wait_max: Duration,
    ) -> Option<(&'static str, &'static str)> {
        let (healed, agree_max) = (self.healed?, AGREE_MAX.max(self.backlog));
        match (self.elected, self.served) {
            (None, _) if healed + leader_wait_max * 10 < now => {
                Some(("LV-1", "there is no leader"))
            }
            (Some(elected), None) if elected + SERVE_MAX + self.backlog < now => {
                Some(("LV-2", "writes are not acknowledged"))
            }
            (_, Some(served)) if self.agreed.is_none() && served + agree_max < now => {
                Some(("LV-3", "the servers do not agree, or a request is still open"))
            }
            _ => None,
        }
    }

    /// Whether the catalog is still wrong after its time limit, which allows for failure detection and
    /// for anti-entropy with this interval and retry delay.
    pub fn is_late(&self, now: SimTime, (interval, retry): (Duration, Duration)) -> bool {
        let limit = DETECT_MAX.max(SYNC_MAX + (interval + retry) * 2);
        self.synced.is_none() && self.served.is_some_and(|it| it + limit < now)
    }
}

/// How long a small pool may take to detect failed and returned members.
const DETECT_MAX: Duration = Duration::from_secs(90);

/// How long an anti-entropy sync and its follow-ups may take.
const SYNC_MAX: Duration = Duration::from_secs(40);

/// How long [`WRITES`] writes may take.
const SERVE_MAX: Duration = Duration::from_secs(10);

/// How long the last server may take to catch up, and the last request to be answered.
const AGREE_MAX: Duration = Duration::from_secs(40);

#[test]
fn each_time_limit_is_checked() {
    let at = |secs| SimTime::default() + Duration::from_secs(secs);
    let leader_wait_max = Duration::from_secs(2);
    let healed = Liveness { healed: Some(at(10)), ..Liveness::default() };
    let elected = Liveness { elected: Some(at(11)), ..healed };
    let served = Liveness { served: Some(at(12)), ..elected };
    let agreed = Liveness { agreed: Some(at(13)), ..served };
    let id = |it: Liveness, now| it.overdue(at(now), leader_wait_max).map(|it| it.0);
    assert_eq!(id(Liveness::default(), 999), None);
    assert_eq!([id(healed, 30), id(healed, 31)], [None, Some("LV-1")]);
    assert_eq!([id(elected, 21), id(elected, 22)], [None, Some("LV-2")]);
    assert_eq!([id(served, 52), id(served, 53)], [None, Some("LV-3")]);
    let behind = |secs| Liveness { backlog: Duration::from_secs(secs), ..served };
    assert_eq!(id(behind(39), 53), Some("LV-3"));
    assert_eq!([id(behind(70), 82), id(behind(70), 83)], [None, Some("LV-3")]);
    assert_eq!(id(agreed, 999), None);
}
