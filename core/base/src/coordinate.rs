//! Network coordinates, from which the round-trip time between any two agents can be estimated (Vivaldi,
//! Dabek and others, 2004, with height, adjustment and gravity).
//!
//! Each agent has a point in a space of eight dimensions. After each measured round trip, it moves the
//! point a little, so that distances approach round-trip times. The distance between two points then is an
//! estimate also for agents that have never exchanged a message.

use serde::Deserialize;

use crate::time::Duration;

/// The number of dimensions of the space.
pub const DIMENSIONS: usize = 8;

/// A point in the space. All lengths are in seconds.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq)]
#[serde(rename_all = "PascalCase")]
pub struct Coordinate {
    /// The Euclidean part of the point.
    pub vec: [f64; DIMENSIONS],
    /// The estimated relative error, from 0 to [`ERROR_MAX`].
    pub error: f64,
    /// Half of the average difference between measured and estimated round-trip times.
    pub adjustment: f64,
    /// The latency of the host and its access network, which is part of each path.
    pub height: f64,
}

impl Default for Coordinate {
    fn default() -> Self {
        Self { vec: [0.0; DIMENSIONS], error: ERROR_MAX, adjustment: 0.0, height: HEIGHT_MIN }
    }
}

impl Coordinate {
    /// Converts to single precision, for messages and for the coordinates of other agents. This keeps a
    /// tenth of a microsecond in a second, which is more exact than the measurements.
    pub fn to_singles(&self) -> [f32; DIMENSIONS + 3] {
        let Self { vec, error, adjustment, height } = self;
        let mut numbers = vec.iter().chain([error, adjustment, height]);
        std::array::from_fn(|_| numbers.next().map_or(0.0, |it| *it as f32))
    }

    /// Converts from single precision.
    pub fn from_singles(singles: &[f32; DIMENSIONS + 3]) -> Self {
        let number = |n: usize| f64::from(singles[n]);
        Self {
            vec: std::array::from_fn(number),
            error: number(DIMENSIONS),
            adjustment: number(DIMENSIONS + 1),
            height: number(DIMENSIONS + 2),
        }
    }

    /// Whether all values are finite.
    pub fn is_valid(&self) -> bool {
        self.vec
            .iter()
            .chain([&self.error, &self.adjustment, &self.height])
            .all(|it| it.is_finite())
    }

    /// The estimated round-trip time between two points.
    pub fn distance(&self, other: &Self) -> Duration {
        Duration::try_from_secs_f64(self.seconds_to(other)).unwrap_or(RTT_MAX)
    }

    fn seconds_to(&self, other: &Self) -> f64 {
        let raw = self.raw_seconds_to(other);
        let adjusted = raw + self.adjustment + other.adjustment;
        if 0.0 < adjusted { adjusted } else { raw }
    }

    fn raw_seconds_to(&self, other: &Self) -> f64 {
        magnitude(&difference(&self.vec, &other.vec)) + self.height + other.height
    }

    /// Moves the point away from `other` by `force` seconds, or towards it if `force` is negative.
    fn pushed(mut self, force: f64, other: &Self, random: impl FnMut() -> f64) -> Self {
        let mut direction = difference(&self.vec, &other.vec);
        let mut length = magnitude(&direction);
        let apart = ZERO < length;
        if !apart {
            // The points are equal, so the direction is random.
            let mut random = random;
            direction = std::array::from_fn(|_| random() - 0.5);
            length = magnitude(&direction).max(ZERO);
        }
        for (at, step) in self.vec.iter_mut().zip(direction) {
            *at += step / length * force;
        }
        if apart {
            self.height += (self.height + other.height) * force / length;
            self.height = self.height.max(HEIGHT_MIN);
        }
        self
    }
}

/// The coordinate of this agent, and the state of the algorithm that updates it.
#[derive(Clone, Debug, Default)]
pub struct Vivaldi {
    coordinate: Coordinate,
    /// A ring of the last differences between measured and estimated round-trip times.
    differences: [f32; ADJUSTMENT_WINDOW],
    next: usize,
}

/// The last round-trip times to one peer. The algorithm uses their median, so that a single outlier has no
/// effect.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Latency {
    samples: [f32; LATENCY_SAMPLES],
    count: u8,
}

impl Vivaldi {
    /// The coordinate of this agent.
    pub const fn coordinate(&self) -> &Coordinate {
        &self.coordinate
    }

    /// Updates the coordinate after a response from a peer at `other`. `latency` has the last round-trip
    /// times to it, and `random` draws from `0.0..1.0`. Returns `false` if the values are invalid and were
    /// ignored.
    pub fn update(
        &mut self,
        other: &Coordinate,
        latency: &Latency,
        mut random: impl FnMut() -> f64,
    ) -> bool {
        let rtt = latency.median();
        if !other.is_valid() || !(0.0..=RTT_MAX.as_secs_f64()).contains(&rtt) {
            return false;
        }
        let rtt = rtt.max(ZERO);
        let mut moved = self.spring(other, rtt, &mut random);
        self.differences[self.next % ADJUSTMENT_WINDOW] =
            (rtt - moved.raw_seconds_to(other)) as f32;
        self.next = self.next.wrapping_add(1);
        let sum: f64 = self.differences.iter().map(|it| f64::from(*it)).sum();
        moved.adjustment = sum / (2.0 * ADJUSTMENT_WINDOW as f64);
        // Gravity: a weak pull to the origin keeps the coordinates of all agents from drifting away.
        let origin = Coordinate::default();
        let pull = -(moved.raw_seconds_to(&origin) / GRAVITY_RHO).powi(2);
        moved = moved.pushed(pull, &origin, random);
        self.coordinate = if moved.is_valid() { moved } else { Coordinate::default() };
        true
    }

    /// Computes one step of the algorithm (figure 3 of the paper).
    fn spring(&self, other: &Coordinate, rtt: f64, random: impl FnMut() -> f64) -> Coordinate {
        let mut moved = self.coordinate;
        let expected = moved.seconds_to(other);
        let wrong = (expected - rtt).abs() / rtt;
        let weight = moved.error / (moved.error + other.error).max(ZERO);
        let trust = ERROR_STEP * weight;
        moved.error = (trust * wrong + moved.error * (1.0 - trust)).min(ERROR_MAX);
        moved.pushed(POSITION_STEP * weight * (rtt - expected), other, random)
    }
}

impl Latency {
    /// Records a round-trip time.
    pub const fn record(&mut self, rtt: Duration) {
        self.samples[self.count as usize % LATENCY_SAMPLES] = rtt.as_secs_f32();
        // From three on, the count only selects the next place in the ring.
        self.count = if self.count == 5 { 3 } else { self.count + 1 };
    }

    /// The median of the last round-trip times, in seconds. Not a number if there is none.
    fn median(&self) -> f64 {
        let mut samples = self.samples;
        let known = &mut samples[..LATENCY_SAMPLES.min(self.count.into())];
        known.sort_by(f32::total_cmp);
        known.get(known.len() / 2).map_or(f64::NAN, |it| f64::from(*it))
    }
}

fn difference(a: &[f64; DIMENSIONS], b: &[f64; DIMENSIONS]) -> [f64; DIMENSIONS] {
    std::array::from_fn(|n| a[n] - b[n])
}

fn magnitude(vec: &[f64; DIMENSIONS]) -> f64 {
    vec.iter().map(|it| it * it).sum::<f64>().sqrt()
}

/// The error of a new point, and the greatest one.
pub const ERROR_MAX: f64 = 1.5;
/// The least height of a point.
pub const HEIGHT_MIN: f64 = 10.0e-6;
/// The longest valid round-trip time. A longer one is a mistake of the clock or of the peer.
pub const RTT_MAX: Duration = Duration::from_secs(10);
/// The weight of one measurement in the error of a point (`c_e` in the paper).
const ERROR_STEP: f64 = 0.25;
/// The part of the way to the estimated place that a point moves in one step (`c_c` in the paper).
const POSITION_STEP: f64 = 0.25;
const ADJUSTMENT_WINDOW: usize = 20;
const LATENCY_SAMPLES: usize = 3;
/// The scale of gravity. A greater value makes the pull to the origin weaker.
const GRAVITY_RHO: f64 = 150.0;
/// Lengths below this value count as zero.
const ZERO: f64 = 1.0e-6;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    fn at(x: f64, height: f64) -> Coordinate {
        let mut coordinate = Coordinate { height, ..Coordinate::default() };
        coordinate.vec[0] = x;
        coordinate
    }

    #[test]
    fn a_distance_includes_heights_and_adjustments() {
        let (a, b) = (at(0.0, 0.001), at(0.010, 0.002));
        assert_eq!(a.distance(&b), Duration::from_millis(13));
        let off = Coordinate { adjustment: 0.001, ..b };
        assert_eq!(a.distance(&off), Duration::from_millis(14));
        let absurd = Coordinate { adjustment: -1.0, ..b };
        assert_eq!(a.distance(&absurd), Duration::from_millis(13), "the estimate was negative");
    }

    #[test]
    fn one_outlier_does_not_change_the_median() {
        let mut latency = Latency::default();
        for ms in [10, 900, 11] {
            latency.record(Duration::from_millis(ms));
        }
        assert!((latency.median() - 0.011).abs() < 1e-6);
    }

    #[test]
    fn invalid_measurements_do_not_move_the_coordinate() {
        let mut me = Vivaldi::default();
        let mut latency = Latency::default();
        assert!(
            !me.update(&Coordinate::default(), &latency, || 0.5),
            "accepted without a measurement"
        );
        latency.record(Duration::from_secs(11));
        assert!(
            !me.update(&Coordinate::default(), &latency, || 0.5),
            "accepted a time that is too long"
        );
        latency = Latency::default();
        latency.record(Duration::from_millis(1));
        assert!(!me.update(&at(f64::NAN, 0.0), &latency, || 0.5));
        assert_eq!(*me.coordinate(), Coordinate::default());
    }

    /// The agents are on a line, each a millisecond from the next.
    #[test]
    fn distances_approach_round_trip_times() {
        const COUNT: usize = 20;
        let mut rng = Rng::new(7);
        let mut agents: Vec<_> = (0..COUNT).map(|_| Vivaldi::default()).collect();
        let mut latencies = vec![[Latency::default(); COUNT]; COUNT];
        let truth = |a: usize, b: usize| Duration::from_millis(1 + a.abs_diff(b) as u64);
        for _ in 0..40_000 {
            let (a, b) = (rng.below(COUNT as u64) as usize, rng.below(COUNT as u64) as usize);
            if a == b {
                continue;
            }
            latencies[a][b].record(truth(a, b));
            let other = *agents[b].coordinate();
            let random = || rng.below(1 << 20) as f64 / f64::from(1 << 20);
            assert!(agents[a].update(&other, &latencies[a][b], random));
        }
        let mut wrong = Vec::new();
        for a in 0..COUNT {
            for b in 0..a {
                let estimate =
                    agents[a].coordinate().distance(agents[b].coordinate()).as_secs_f64();
                let truth = truth(a, b).as_secs_f64();
                wrong.push((estimate - truth).abs() / truth);
            }
        }
        wrong.sort_by(f64::total_cmp);
        assert!(wrong[wrong.len() / 2] < 0.1, "the median error is {}", wrong[wrong.len() / 2]);
    }
}
