//! Recovery from every state in which a crash can leave the disk.
//!
//! A workload runs on a simulated device. Each sector that no sync has confirmed may have its old
//! bytes, the new ones, zeros or garbage after a crash. The test enumerates all combinations after
//! each operation. From each, recovery must return a whole number of batches, with all confirmed
//! ones among them. For some states, the test then clears the tail and reads the log again, crashes
//! while the tail is being cleared, or continues the workload.
//!
//! `TRIBUNE_CRASH_STATES=20000000 cargo test --release -p tribune-wal crash -- --nocapture` checks
//! that many states and prints the rate.

use std::collections::BTreeMap;

use bytes::Bytes;
use tribune_base::rng::Rng;

use super::workload::{Disk, Options, World, clear};
use crate::{Position, Recovered, Recovery, SegmentId, recover};

#[test]
#[allow(clippy::print_stdout, reason = "the rate is the result of a long run")]
fn crash_states_recover_what_was_confirmed() {
    #[allow(clippy::disallowed_methods, reason = "the depth is an input of the test")]
    let wanted = std::env::var_os("TRIBUNE_CRASH_STATES")
        .map_or(60_000, |it| it.to_str().unwrap().parse().unwrap());
    let started = cpu_minutes();
    let states = enumerate(wanted).unwrap_or_else(|wrong| panic!("{wrong}"));
    let millions = states as f64 / 1e6;
    let rate = cpu_minutes().zip(started).map(|(now, then)| millions / (now - then));
    println!("{states} crash states, {rate:.1?} million per CPU-minute");
}

/// `cargo test -p tribune-wal --features planted-bugs planted -- --nocapture` prints how long each
/// bug takes.
#[cfg(feature = "planted-bugs")]
#[test]
#[allow(clippy::print_stdout, reason = "the table is the result of a long run")]
fn planted_bugs_are_caught() {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use tribune_base::bug::{self, Bug};

    for bug in [Bug::W01, Bug::W02, Bug::W08, Bug::W17] {
        let start = cpu_minutes();
        let found = catch_unwind(AssertUnwindSafe(|| bug::with(bug, || enumerate(200_000))));
        let (id, title) = (bug.id(), bug.title());
        assert!(!matches!(found, Ok(Ok(_))), "no crash state shows {id}: {title}");
        if let Ok(Err(wrong)) = found {
            println!("{id} {wrong}");
        }
        let seconds = cpu_minutes().zip(start).map_or(0.0, |(now, then)| (now - then) * 60.0);
        println!("planted {id} | crash states | {seconds:.3}");
    }
}

/// The processor time of this thread, if the system reports it.
#[allow(clippy::disallowed_methods, reason = "the test reports its rate")]
fn cpu_minutes() -> Option<f64> {
    let stat = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    let nanos = stat.split_whitespace().next()?.parse::<f64>().ok()?;
    Some(nanos / 60e9)
}

/// Checks about `wanted` crash states and returns their number, or returns the first error.
fn enumerate(wanted: u64) -> Result<u64, String> {
    let mut count = 0;
    for seed in 0.. {
        let mut rng = Rng::new(seed);
        let world = World::new(Options::draw(&mut rng));
        run(world, &mut rng, 3, wanted, &mut count)
            .map_err(|wrong| format!("seed {seed}, state {count}: {wrong}"))?;
        if wanted <= count {
            break;
        }
    }
    Ok(count)
}

/// Runs a few flushes in `world`, and checks the crash states after each operation. Some of these states
/// restart and run too, up to `runs_max` runs in a row.
fn run(
    mut world: World,
    rng: &mut Rng,
    runs_max: u32,
    wanted: u64,
    count: &mut u64,
) -> Result<(), String> {
    for _ in 0..4 + rng.below(8) {
        let mut restarted = Vec::new();
        world.flush(rng, &mut |world, rng| {
            let crash = Crash::new(world);
            crash.all(rng, count)?;
            if 1 < runs_max && rng.chance(1, 6) {
                restarted.push(crash.restart(rng)?);
            }
            Ok::<_, String>(())
        })?;
        for next in restarted {
            run(next, rng, runs_max - 1, wanted, count)?;
        }
        if wanted <= *count {
            break;
        }
    }
    Ok(())
}

/// The disk at the time of a crash.
struct Crash<'a> {
    world: &'a World,
    /// The files before the first one with an unconfirmed write.
    settled: Recovery,
    /// The other files, without the unconfirmed writes.
    base: Vec<(SegmentId, &'a [u8])>,
    /// The sectors of the unconfirmed writes.
    sectors: Vec<Sector<'a>>,
}

/// The part of a write that is in one sector.
struct Sector<'a> {
    /// The index in `base`.
    file: usize,
    offset: usize,
    bytes: &'a [u8],
}

/// The content of a sector after the crash.
#[derive(Clone, Copy)]
enum SectorContent {
    Old,
    New,
    Zero,
    Garbage,
}

impl<'a> Crash<'a> {
    fn new(world: &'a World) -> Self {
        let Disk { files, pending, .. } = &world.disk;
        let touched = pending.iter().map(|it| it.segment).min();
        let is_settled = |id: &SegmentId| touched.is_some_and(|it| *id < it);
        let mut settled = Recovery::default();
        for (id, bytes) in files.iter().filter(|(id, _)| is_settled(id)) {
            settled.segment(*id, &Bytes::copy_from_slice(bytes));
        }
        let base: Vec<_> = files
            .iter()
            .filter(|(id, _)| !is_settled(id))
            .map(|(id, bytes)| (*id, bytes.as_slice()))
            .collect();
        let mut sectors = Vec::new();
        for write in pending {
            let file = base.iter().position(|(id, _)| *id == write.segment).unwrap();
            let mut at = 0;
            while at < write.bytes.len() {
                let offset = write.offset + at;
                let len = (SECTOR_LEN - offset % SECTOR_LEN).min(write.bytes.len() - at);
                sectors.push(Sector { file, offset, bytes: &write.bytes[at..at + len] });
                at += len;
            }
        }
        Self { world, settled, base, sectors }
    }

    /// Checks every state if there are few sectors. Otherwise checks the states in which each
    /// sector is old or new, and a sample of the others.
    fn all(&self, rng: &mut Rng, count: &mut u64) -> Result<(), String> {
        if let Some(unnamed) = self.world.disk.unnamed {
            self.check(&self.image(&self.draw_contents(rng), rng, Some(unnamed)), rng, count)?;
        }
        let n = self.sectors.len() as u32;
        let (choices, n) = if n <= EXHAUSTIVE_MAX { (4_u64, n) } else { (2, n.min(10)) };
        let mut contents = vec![SectorContent::New; self.sectors.len()];
        for state in 0..choices.pow(n) {
            let mut digits = state;
            for content in contents.iter_mut().take(n as usize) {
                *content = SECTOR_CONTENTS[(digits % choices) as usize];
                digits /= choices;
            }
            self.check(&self.image(&contents, rng, None), rng, count)?;
        }
        if choices == 2 {
            for _ in 0..512 {
                self.check(&self.image(&self.draw_contents(rng), rng, None), rng, count)?;
            }
        }
        Ok(())
    }

    fn draw_contents(&self, rng: &mut Rng) -> Vec<SectorContent> {
        self.sectors.iter().map(|_| SECTOR_CONTENTS[rng.below(4) as usize]).collect()
    }

    /// The files of `base` after the crash.
    fn image(
        &self,
        contents: &[SectorContent],
        rng: &mut Rng,
        lost: Option<SegmentId>,
    ) -> Vec<(SegmentId, Bytes)> {
        let mut files: Vec<_> = self.base.iter().map(|(id, bytes)| (*id, bytes.to_vec())).collect();
        for (sector, content) in self.sectors.iter().zip(contents) {
            let end = sector.offset + sector.bytes.len();
            let place = &mut files[sector.file].1[sector.offset..end];
            match content {
                SectorContent::Old => (),
                SectorContent::New => place.copy_from_slice(sector.bytes),
                SectorContent::Zero => place.fill(0),
                SectorContent::Garbage => garble(place, sector.bytes, rng),
            }
        }
        files.retain(|(id, _)| Some(*id) != lost);
        files.into_iter().map(|(id, bytes)| (id, Bytes::from(bytes))).collect()
    }

    /// Checks that recovery returns a correct log from one state.
    fn check(
        &self,
        image: &[(SegmentId, Bytes)],
        rng: &mut Rng,
        count: &mut u64,
    ) -> Result<(), String> {
        *count += 1;
        let recovered = self.recover(image);
        check_recovered(self.world, &recovered)?;
        // The following checks are expensive, so they run for a few states.
        if rng.chance(1, 16) {
            *count += 1;
            let mut files = self.files(image);
            clear(&mut files, recovered.tail.position());
            let again = recover(&as_image(&files));
            if again != (Recovered { torn: false, ..recovered.clone() }) {
                return Err(format!(
                    "after clearing the tail, recovery returns another log: {again:?}"
                ));
            }
        }
        if rng.chance(1, 32) {
            *count += 1;
            // Zeros may complete a frame that garbage had made invalid. Then recovery returns more
            // unconfirmed batches than before. This is correct, because the first reader crashed
            // before it used its result.
            let files = half_cleared(self.files(image), recovered.tail.position(), rng);
            let again = recover(&as_image(&files));
            check_recovered(self.world, &again).map_err(|wrong| {
                format!("after a crash while the tail was being cleared: {wrong}")
            })?;
        }
        Ok(())
    }

    fn recover(&self, image: &[(SegmentId, Bytes)]) -> Recovered {
        let mut recovery = self.settled.clone();
        for (id, bytes) in image {
            recovery.segment(*id, bytes);
        }
        recovery.finish()
    }

    /// All files after the crash.
    fn files(&self, image: &[(SegmentId, Bytes)]) -> BTreeMap<SegmentId, Vec<u8>> {
        let first = self.base.first().map(|(id, _)| *id);
        let settled = self.world.disk.files.iter().filter(|(id, _)| Some(**id) < first);
        let mut files: BTreeMap<_, _> = settled.map(|(id, it)| (*id, it.clone())).collect();
        files.extend(image.iter().map(|(id, bytes)| (*id, bytes.to_vec())));
        files
    }

    /// The world after a restart from one of the states.
    fn restart(&self, rng: &mut Rng) -> Result<World, String> {
        let image = self.image(&self.draw_contents(rng), rng, None);
        let recovered = self.recover(&image);
        let batch = check_recovered(self.world, &recovered)?;
        let mut world = self.world.clone();
        world.restart(self.files(&image), &recovered, batch);
        Ok(world)
    }
}

/// Checks that `recovered` has all confirmed batches, no others than those written, and none in
/// part. Returns the last recovered batch, as an index into the history.
fn check_recovered(world: &World, recovered: &Recovered) -> Result<usize, String> {
    if let Some(damage) = recovered.damage {
        return Err(format!("recovery reports a crash as damage: {damage}"));
    }
    let end = recovered.tail.position();
    let Some(n) = world.history.iter().rposition(|it| it.end == end) else {
        return Err(format!("the log ends at {end}, but no batch does"));
    };
    if n < world.confirmed {
        return Err(format!("recovered {n} of {} confirmed batches", world.confirmed));
    }
    let expected = &world.history[n];
    if expected.hard_state != recovered.hard_state {
        return Err(format!("{:?} instead of {:?}", recovered.hard_state, expected.hard_state));
    }
    if world.forgotten.next() < recovered.first && expected.first < recovered.first {
        return Err(format!("the log starts at entry {}, which is too late", recovered.first));
    }
    let next = expected.first.0 + expected.entries.len() as u64;
    let from = recovered.first.0.max(expected.first.0).min(next);
    let kept = &expected.entries[(from - expected.first.0) as usize..];
    if recovered.entries != kept || recovered.tail.next().0 != next {
        return Err(format!("{:?} instead of {kept:?}", recovered.entries));
    }
    Ok(n)
}

fn as_image(files: &BTreeMap<SegmentId, Vec<u8>>) -> Vec<(SegmentId, Bytes)> {
    files.iter().map(|(id, bytes)| (*id, Bytes::copy_from_slice(bytes))).collect()
}

/// The state of `files` after a crash while their tail was being cleared.
fn half_cleared(
    mut files: BTreeMap<SegmentId, Vec<u8>>,
    end: Position,
    rng: &mut Rng,
) -> BTreeMap<SegmentId, Vec<u8>> {
    // The newest segment is removed first, as the crate documentation requires.
    let kept = end.segment.0 + rng.below(3);
    files.retain(|id, _| id.0 <= kept);
    if let Some(bytes) = files.get_mut(&end.segment) {
        let mut at = end.offset as usize;
        while at < bytes.len() {
            let to = ((at / SECTOR_LEN + 1) * SECTOR_LEN).min(bytes.len());
            match rng.below(3) {
                0 => bytes[at..to].fill(0),
                1 => garble(&mut bytes[at..to], &[], rng),
                _ => (),
            }
            at = to;
        }
    }
    files
}

/// Changes a sector as an interrupted write does: to a part of the new bytes, or to noise.
fn garble(place: &mut [u8], written: &[u8], rng: &mut Rng) {
    let noise = rng.draw();
    if noise.is_multiple_of(2) && !written.is_empty() {
        let cut = (noise >> 8) as usize % written.len();
        place[..cut].copy_from_slice(&written[..cut]);
    } else {
        for (byte, n) in place.iter_mut().zip(0..) {
            *byte = noise.rotate_left(n) as u8;
        }
    }
}

const SECTOR_CONTENTS: [SectorContent; 4] =
    [SectorContent::Old, SectorContent::New, SectorContent::Zero, SectorContent::Garbage];
const SECTOR_LEN: usize = 512;
/// Up to this number of sectors, the test checks all states.
const EXHAUSTIVE_MAX: u32 = 6;
