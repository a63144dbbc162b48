//! The long answers that a server holds for other agents, see [`tribune_api::held`].

use std::collections::BTreeMap;

use tribune_api::error::Error;
use tribune_base::id::Uuid;
use tribune_base::time::{Duration, Instant};

use super::{Budget, Mark, Reader};

/// Each list with the progress of its reader.
#[derive(Debug)]
pub struct HeldLists<T>(BTreeMap<Uuid, (T, Reader)>);

impl<T> Default for HeldLists<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T> HeldLists<T> {
    /// Adds a list, if necessary in place of the one whose reader has stalled for the longest time.
    ///
    /// # Errors
    ///
    /// Too many lists are being read.
    pub fn insert(&mut self, now: Mark, id: Uuid, list: T) -> Result<(), Error> {
        if LISTS_MAX <= self.0.len() {
            let oldest = self.0.iter().map(|(id, (_, reader))| (reader.active_at, *id)).min();
            let Some((_, stalled)) = oldest.filter(|it| STALLED <= now.at.since(it.0)) else {
                let limit = "the number of long lists in progress";
                return Err(Error::Limited { limit, retry_after_secs: 1, is_last_resort: false });
            };
            self.0.remove(&stalled);
        }
        self.0.insert(id, (list, Reader::new(now)));
        Ok(())
    }

    /// A reader asks for the next piece.
    pub fn get(&mut self, now: Instant, id: Uuid) -> Option<&T> {
        let (list, reader) = self.0.get_mut(&id)?;
        reader.active_at = now;
        Some(list)
    }

    /// A reader releases its list.
    pub fn remove(&mut self, id: Uuid) -> Option<T> {
        self.0.remove(&id).map(|it| it.0)
    }

    /// Whether a list is held, and its reader is not [dropped](Budget::drops_reader).
    pub fn keeps(&self, now: Mark, id: Uuid, budget: &Budget) -> bool {
        self.0.get(&id).is_some_and(|it| !budget.drops_reader(now, &it.1))
    }
}

const LISTS_MAX: usize = 4_096;

/// A list without a request for this long may lose its place to a new one.
const STALLED: Duration = Duration::from_secs(10);

#[test]
fn only_a_stalled_or_released_list_makes_room_for_a_new_one() {
    let [start, later, last] =
        [0, 1, 30].map(|it| Mark { at: Instant::START + it * STALLED, written: 0 });
    let (mut lists, new) = (HeldLists::default(), Uuid(u128::MAX));
    (0..LISTS_MAX).for_each(|it| lists.insert(start, Uuid(it as u128), it).unwrap());
    assert_eq!(lists.insert(start, new, 0).unwrap_err().status(), 429);
    assert_eq!((lists.remove(Uuid(2)), lists.insert(start, Uuid(2), 2)), (Some(2), Ok(())));
    assert_eq!(lists.get(later.at, Uuid(0)), Some(&0));
    assert_eq!(lists.insert(later, new, 0), Ok(()));
    let kept = |now| [0, 1, 2].map(|it| lists.keeps(now, Uuid(it), &Budget::default()));
    assert_eq!([kept(later), kept(last)], [[true, false, true], [true, false, false]]);
}
