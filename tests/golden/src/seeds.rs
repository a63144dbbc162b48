//! The seeds at which tests find their planted bugs. They are recorded, so that most runs need no search.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::{fs, io};

use crate::{depth, difference, is_updating};

/// The recorded seeds of one test. Each line of their file has a case and its seed.
#[must_use = "`finish` reports the failures"]
pub struct RecordedSeeds {
    path: PathBuf,
    recorded: BTreeMap<String, u64>,
    /// The seeds that the file must have in the end.
    current: BTreeMap<String, u64>,
    failures: Vec<String>,
}

impl RecordedSeeds {
    /// Reads the file. A new test has none yet.
    pub fn open(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            Err(error) => panic!("{}: {error}", path.display()),
        };
        let mut recorded = BTreeMap::new();
        for line in text.lines() {
            let Some((case, Ok(seed))) = line.rsplit_once(": ").map(|it| (it.0, it.1.parse()))
            else {
                panic!("{}: `{line}` is not `CASE: SEED`", path.display());
            };
            recorded.insert(case.to_owned(), seed);
        }
        Self { path, recorded, current: BTreeMap::new(), failures: Vec::new() }
    }

    /// Returns what `run` finds at the recorded seed of `case`. If it finds nothing there, the case fails. At full
    /// depth and with `UPDATE_GOLDEN`, the first of the `candidates` at which it finds something is the new seed.
    pub fn find<T>(
        &mut self,
        case: &str,
        candidates: impl IntoIterator<Item = u64>,
        run: impl Fn(u64) -> Option<T>,
    ) -> Option<T> {
        let may_search = is_updating() || depth::is_full();
        let candidates = candidates.into_iter().take_while(|_| may_search);
        for seed in self.recorded.get(case).copied().into_iter().chain(candidates) {
            if let Some(found) = run(seed) {
                self.current.insert(case.to_owned(), seed);
                return Some(found);
            }
        }
        self.skip(case);
        self.failures.push(if may_search {
            format!("{case}: no seed shows this bug")
        } else {
            format!("{case}: no recorded seed shows this bug. `{RECORD}` searches again")
        });
        None
    }

    /// Keeps the seed of a case that this run leaves out.
    pub fn skip(&mut self, case: &str) {
        if let Some(seed) = self.recorded.get(case) {
            self.current.insert(case.to_owned(), *seed);
        }
    }

    /// Asserts that each case was found at its recorded seed, and that the file has no other case. A failure shows
    /// the new seeds.
    #[track_caller]
    pub fn finish(mut self) {
        let mut text = String::new();
        for (case, seed) in &self.current {
            let _ = writeln!(text, "{case}: {seed}");
        }
        self.failures.extend(difference(&self.path, &text));
        assert!(self.failures.is_empty(), "{}", self.failures.join("\n"));
    }
}

const RECORD: &str = "UPDATE_GOLDEN=1 .ci/run seeds planted";
