//! Counts the memory of a backup that is being restored, and that of the rows that only earlier states have.

use std::sync::Weak;

use tokio::time::{sleep, timeout};
use tribune_api::memory::Purpose;
use tribune_base::time::Duration;
use tribune_state::Snapshot;

use crate::admission::{MemoryBudget, Reservation};

#[derive(Debug, Default)]
pub(super) struct UploadReservation {
    /// The reservation of the upload in the newest state, if that has one.
    reservation: Option<(Reservation, Weak<()>)>,
    /// The memory of that state with its upload.
    size: usize,
}

impl UploadReservation {
    /// Follows a new state. An upload has its chunks and their rows.
    pub(super) fn update(&mut self, state: &Snapshot, budget: &MemoryBudget) {
        // A short entry can replace or delete all rows, which the long lists in progress then keep.
        let size = state.size() + 2 * state.upload_size();
        if size < self.size {
            budget.on_written(self.size - size);
        }
        self.size = size;
        let life = state.upload_life();
        let is_current = |it: &Weak<()>| life.as_ref().is_some_and(|life| life.ptr_eq(it));
        if let Some(ended) = self.reservation.take_if(|it| !is_current(&it.1)) {
            tokio::spawn(timeout(KEPT_MAX, release_when_freed(ended)));
        }
        if let Some(life) = life {
            let (reservation, _) =
                self.reservation.get_or_insert_with(|| (budget.record(Purpose::Restore, 0), life));
            reservation.resize(2 * state.upload_size());
        }
    }
}

/// The writer of a snapshot keeps an upload after its end.
async fn release_when_freed((_reservation, life): (Reservation, Weak<()>)) {
    while life.strong_count() != 0 {
        sleep(CHECK).await;
    }
}

const CHECK: Duration = Duration::from_millis(50);

/// A reader that takes longer no longer holds up large requests.
const KEPT_MAX: Duration = Duration::from_secs(30);

#[tokio::test(start_paused = true)]
async fn an_upload_counts_until_no_state_has_it() {
    use tribune_base::id::{Index, Uuid};
    use tribune_state::restore::Command;
    use tribune_state::{Store, kv};

    let (mut backup, mut store, id) = (Store::default(), Store::default(), Uuid(1));
    let set = kv::Command::Set { key: "a".into(), value: vec![0; 9_000].into(), flags: 0 };
    backup.apply(Index(1), &set.into());
    for (number, bytes) in (0..).zip(backup.snapshot().to_chunks()) {
        store.apply(Index(number + 1), &Command::Chunk { id, number, bytes }.into());
    }
    let (budget, mut reservation, earlier) =
        (MemoryBudget::default(), UploadReservation::default(), store.snapshot());
    let used = || budget.used(Purpose::Restore);
    reservation.update(&earlier, &budget);
    store.apply(store.index().next(), &Command::Abort(id).into());
    reservation.update(store.view(), &budget);
    sleep(KEPT_MAX / 2).await;
    assert!(18_000 < used());
    drop(earlier);
    sleep(2 * CHECK).await;
    assert_eq!(used(), 0);
}

#[tokio::test]
async fn a_list_is_outdated_when_one_entry_drops_many_of_its_rows() {
    use tribune_state::{Store, kv};

    let (budget, mut reservation, mut store) =
        (MemoryBudget::new(0), UploadReservation::default(), Store::default());
    let set = kv::Command::Set { key: "a".into(), value: vec![0; 17 << 20].into(), flags: 0 };
    store.apply(store.index().next(), &set.into());
    let mark = budget.mark();
    let outdated = [store.view(), &Snapshot::default()].map(|it| {
        reservation.update(it, &budget);
        budget.ask(|it, now| it.drops_list(now, mark))
    });
    assert_eq!(outdated, [false, true]);
}
