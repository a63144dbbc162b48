use tribune_base::time::Duration;

use super::*;
use crate::entry::Envelope;
use crate::kv_history::Rule;
use crate::{Format, Store, kv};

const HOUR: i64 = 3_600;
const YEAR: i64 = 8_760 * HOUR;

/// A cluster in one format, whose times are in seconds.
struct Cluster {
    store: Store,
    format: Format,
    /// The right time.
    time: i64,
    /// For how long it has had no leader.
    outages: i64,
    /// How far the leader's clock is ahead.
    error: i64,
}

impl Cluster {
    /// A cluster in each format whose rules for times differ.
    fn all(error: i64) -> Vec<Self> {
        let age_max = Duration::from_secs(1 << 30);
        let rules = vec![Rule { prefix: "".into(), versions_max: 99, age_max }];
        let start = |format| {
            let mut it = Self { store: Store::default(), format, time: 0, outages: 0, error };
            it.apply(Command::Configure(rules.clone()).into());
            it
        };
        [Format::FOURTH, Format::FIFTH].map(start).into()
    }

    fn now(&self) -> Now {
        let clock = LeaderTime(u64::try_from(self.time - self.outages).unwrap() * 1_000);
        Now { wall: wall(self.time + self.error), clock }
    }

    fn apply(&mut self, entry: Entry) {
        let Now { wall: stamp, clock } = self.now();
        let (envelope, at) = (Envelope { format: self.format, mark: None }, self.store.index());
        self.store.apply_logged(at.next(), (envelope, &Entry { stamp, clock, ..entry }), None);
    }

    /// Sets the key to the right time, while the clock has an error.
    fn write(&mut self, time: i64, error: i64) {
        (self.time, self.error) = (time, error);
        let value = time.to_string().into();
        self.apply(kv::Command::Set { key: "a".into(), value, flags: 0 }.into());
    }

    /// When the value was written that a rollback to `time` gives the key. `None`: it is refused.
    fn as_of(&self, time: i64) -> Option<i64> {
        let (keys, to) = (Keys::under("".into()), Moment::Time(wall(time)));
        let mut entry = Entry::from(Command::Rollback { keys, to, cas: None });
        self.store.view().place_rollbacks(&mut entry, self.now()).ok()?;
        let mut store = Store::from(self.store.snapshot());
        store.next(entry).outcomes[0].as_ref().ok()?;
        let row = store.view().all().kv_get(b"a").1;
        Some(row.map_or(0, |it| str::from_utf8(it.value()).unwrap().parse().unwrap()))
    }
}

fn wall(seconds: i64) -> WallTime {
    WallTime(u64::try_from(50 * YEAR + seconds).unwrap() * 1_000)
}

#[test]
fn a_clock_that_was_ahead_after_a_restart_misplaces_no_moment() {
    for error in [HOUR, YEAR] {
        for mut it in Cluster::all(0) {
            it.write(100, 0);
            it.outages = 10;
            it.write(200, error);
            it.write(300, 0);
            it.write(400, 0);
            let found = [50, 150, 195, 250, 350, 400].map(|time| it.as_of(time));
            assert_eq!(found, [Some(0), Some(100), None, Some(200), Some(300), Some(400)]);
            assert_eq!(it.as_of(200 + error - 1), None, "that time is still to come");
        }
    }
}

#[test]
fn a_history_that_began_with_a_fast_clock_answers_for_later_moments() {
    for mut it in Cluster::all(HOUR) {
        it.write(100, 0);
        it.write(200, 0);
        let between = (it.format == Format::FIFTH).then_some(100);
        assert_eq!([-50, 150, 200].map(|time| it.as_of(time)), [None, between, Some(200)]);
    }
}

#[test]
fn a_wrong_time_is_not_believed_when_it_has_passed() {
    for mut it in Cluster::all(0) {
        it.write(100, 0);
        it.write(200, HOUR);
        it.write(3 * HOUR, 0);
        let found = [150, 300, 2 * HOUR, 3 * HOUR].map(|time| it.as_of(time));
        assert_eq!(found, [Some(100), None, Some(200), Some(3 * HOUR)]);
    }
}

#[test]
fn a_leader_that_is_a_little_behind_refuses_no_moment() {
    for mut it in Cluster::all(0) {
        it.write(100, 0);
        it.write(200, 0);
        it.write(210, -50);
        it.write(400, -50);
        let found = [50, 150, 199, 250, 400].map(|time| it.as_of(time));
        assert_eq!(found, [0, 100, 100, 210, 400].map(Some));
    }
}

#[test]
fn a_clock_that_is_or_was_far_behind_misplaces_no_moment() {
    for error in [-HOUR, -49 * YEAR] {
        for mut it in Cluster::all(0) {
            let written = [HOUR, 3 * HOUR, 5 * HOUR, 7 * HOUR];
            it.write(written[0], 0);
            it.write(written[1], 0);
            (it.time, it.error) = (written[2], error);
            assert_eq!([HOUR / 2, 5 * HOUR / 2].map(|time| it.as_of(time)), [None; 2]);
            it.write(written[2], error);
            it.write(written[3], 0);
            for time in (0..16).map(|it| it * HOUR / 2) {
                let right = written.into_iter().rfind(|it| *it <= time).unwrap_or(0);
                assert!(it.as_of(time).is_none_or(|it| it == right), "at {time}");
            }
            assert_eq!(it.as_of(6 * HOUR), Some(5 * HOUR));
        }
    }
}

#[test]
fn from_format_5_on_times_fall_unless_the_leader_is_only_a_little_behind() {
    for (error, has_fallen) in [(HOUR, [false, true]), (50, [false; 2])] {
        for (mut it, has_fallen) in Cluster::all(0).into_iter().zip(has_fallen) {
            it.write(100, error);
            let needed = if error == HOUR { Format::FIFTH } else { Format::FIRST };
            assert_eq!(it.store.view().format_for_time(wall(110)), needed);
            it.write(110, 0);
            let (state, want) = (it.store.view(), wall(if has_fallen { 110 } else { 100 + error }));
            let version = state.all().kv_newest_version(b"a").unwrap();
            assert_eq!([version.time, state.all().time_of(state.index())], [Some(want); 2]);
            assert_eq!(state.founded(), Some(wall(0)));
            assert_eq!(&Store::restore(state.to_chunks()).unwrap(), &it.store);
        }
    }
}

#[test]
fn a_new_cluster_in_format_5_does_not_inherit_the_time_of_a_backup() {
    use crate::restore::{Command, Part};

    let (mut lost, id) = (Cluster::all(HOUR).remove(0), tribune_base::id::Uuid(1));
    lost.write(100, HOUR);
    for (mut new, want) in Cluster::all(0).into_iter().zip([100 + HOUR, 0]) {
        let bytes = lost.store.view().to_backup().to_chunks().remove(0);
        new.apply(Command::Chunk { id, number: 0, bytes }.into());
        assert_eq!(new.store.view().format_for_time(wall(0)), Format::FIFTH);
        new.apply(Command::Commit { id, parts: Part::ALL.into(), guard: None }.into());
        assert_eq!(new.store.view().all().kv_newest_version(b"a").unwrap().time, Some(wall(want)));
    }
}
