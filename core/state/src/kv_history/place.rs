//! Places a time in a history whose versions may have the times of a wrong clock.
//!
//! Each version also has a [`LeaderTime`], which never runs faster than a right clock. So the *offset* of the wall clock
//! from it can only rise. A version whose offset is above the present one was written by a clock that was ahead. One
//! whose offset is below that of an earlier version was written by a clock that was behind.
//!
//! Errors of up to a minute pass unnoticed. New versions have the right time as soon as the clock has, which needs
//! format 5.

use tribune_base::id::Index;
use tribune_base::time::{LeaderTime, WallTime};

use super::{Command, Gap, Keys, Moment};
use crate::entry::Entry;
use crate::history::is_ahead;
use crate::reader::Reader;
use crate::table::{self, Snapshot};

/// The present on the clocks of a server.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Now {
    /// Its wall clock, which counts as right.
    pub wall: WallTime,
    /// The clock of the log, or an earlier reading of it.
    pub clock: LeaderTime,
}

impl Now {
    /// The wall-clock time at `clock`, if the offset was the same as now.
    const fn wall_at(self, clock: LeaderTime) -> WallTime {
        WallTime(self.wall.0.saturating_add(clock.0).saturating_sub(self.clock.0))
    }
}

impl Reader<'_> {
    /// Replaces a time by an index if some of the keys' versions have wrong times.
    ///
    /// # Errors
    ///
    /// The keys have no history, or it cannot tell which versions were written before the moment.
    pub fn kv_place(self, keys: &Keys, at: Moment, now: Now) -> Result<Moment, Gap> {
        let Moment::Time(time) = at else { return Ok(at) };
        let (since, unplaced) =
            (self.state.kv_history.since(keys)?, Gap::Unplaced(keys.name.clone()));
        // The trusted version with the greatest offset so far.
        let mut floor = None::<Now>;
        let (mut last_before, mut first_after) = (None::<Index>, None::<Index>);
        let (mut has_wrong_times, mut is_in_doubt) = (is_ahead(since.1, now.wall), false);
        for version in self.kv_versions(keys)?.iter().rev() {
            let Some(stated) = version.time else { continue };
            let earliest = floor.map_or(WallTime(0), |it| it.wall_at(version.clock));
            let latest = now.wall_at(version.clock);
            let (from, until) = if is_ahead(stated, now.wall.max(latest)) {
                // The client may mean the wrong time, or this server's clock may be the wrong one.
                if is_ahead(time, now.wall) {
                    return Err(unplaced);
                }
                (earliest, latest)
            } else if is_ahead(stated, latest) {
                // Only a time in the future is overruled, because this server's clock may be behind.
                (earliest, stated)
            } else if is_ahead(earliest, stated) {
                (stated, latest)
            } else {
                if earliest <= stated {
                    floor = Some(Now { wall: stated, clock: version.clock });
                }
                (stated, stated)
            };
            has_wrong_times |= (from, until) != (stated, stated);
            if until <= time {
                (last_before, first_after, is_in_doubt) = (Some(version.index), None, false);
            } else {
                first_after = first_after.or(Some(version.index));
                is_in_doubt |= from <= time;
            }
        }
        if !has_wrong_times {
            return Ok(at);
        }
        let has_begun = since.1 <= time && first_after.is_none_or(|it| since.0 < it);
        let index = last_before.max(has_begun.then_some(since.0));
        index.filter(|_| !is_in_doubt).map(Moment::Index).ok_or(unplaced)
    }
}

impl Snapshot {
    /// [Places](Reader::kv_place) the moments of an entry's rollbacks, before the leader proposes it.
    ///
    /// # Errors
    ///
    /// One of them cannot be placed.
    pub fn place_rollbacks(&self, entry: &mut Entry, now: Now) -> Result<(), Gap> {
        for command in &mut entry.commands {
            if let table::Command::KvHistory(Command::Rollback { keys, to, .. }) = command {
                match self.all().kv_place(keys, *to, now) {
                    Ok(placed) => *to = placed,
                    // The rule may be in an entry that is not applied yet.
                    Err(Gap::Off(_)) => {}
                    Err(gap) => return Err(gap),
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
