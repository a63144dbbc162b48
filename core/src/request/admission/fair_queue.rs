//! Lets costly reads share a limited number of threads, so that other requests always find one.
//!
//! Each name has a queue, and the queues are served in rotation. Many reads with one name thus hardly delay those with
//! another one.

use std::collections::{BTreeMap, VecDeque};

use tribune_api::error::Error;

use super::{CostKey, Costs, Ticket};

/// The costly reads of one protocol. Drain [`poll_ready`](Self::poll_ready) after each change.
#[derive(Debug, Default)]
pub struct FairQueue {
    /// The threads that compute answers.
    threads: usize,
    running: Vec<Ticket>,
    /// Invariant: these are the keys of `queues`.
    rotation: VecDeque<u64>,
    queues: BTreeMap<u64, BTreeMap<Place, CostKey>>,
    waiting: BTreeMap<Ticket, (u64, Place)>,
    /// Whether the first queue has just been served. It moves to the end only when a thread is free, behind new queues.
    is_first_served: bool,
    last_ticket: Ticket,
}

/// The order within a queue.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Place {
    is_new: bool,
    ticket: Ticket,
}

impl FairQueue {
    /// So many threads compute answers.
    pub const fn set_threads(&mut self, threads: usize) {
        self.threads = threads;
    }

    /// Adds a read. One that is evaluated a second time is not `is_new`, and passes the others with its name.
    pub fn enqueue(&mut self, costs: &Costs, key: CostKey, is_new: bool) -> Ticket {
        let (id, ticket) = (costs.queue_of(key), self.last_ticket.draw());
        if !self.queues.contains_key(&id) {
            self.rotation.push_back(id);
        }
        let place = Place { is_new, ticket };
        self.queues.entry(id).or_default().insert(place, key);
        self.waiting.insert(ticket, (id, place));
        debug_assert_eq!(self.rotation.len(), self.queues.len(), "a queue has not one turn");
        ticket
    }

    /// A read has ended, or is cancelled.
    pub fn remove(&mut self, ticket: Ticket) {
        self.running.retain(|it| *it != ticket);
        if let Some((id, place)) = self.waiting.remove(&ticket) {
            self.queues.entry(id).and_modify(|it| _ = it.remove(&place));
        }
    }

    /// The next read that may run.
    pub fn poll_ready(&mut self, costs: &Costs) -> Option<Ticket> {
        while !self.is_busy() {
            if std::mem::take(&mut self.is_first_served) {
                self.rotation.rotate_left(1);
            }
            let id = *self.rotation.front()?;
            let Some((Place { ticket, .. }, key)) = self.queues.get_mut(&id)?.pop_first() else {
                self.rotation.pop_front();
                self.queues.remove(&id);
                continue;
            };
            self.waiting.remove(&ticket);
            // The reads before this one may have turned out to be fast.
            if costs.is_costly(key) {
                self.running.push(ticket);
                self.is_first_served = true;
            }
            return Some(ticket);
        }
        None
    }

    /// The error for a read that cannot wait any longer, if costly reads have all their threads.
    pub fn refusal(&self) -> Option<Error> {
        let limit = "the processor time for costly reads";
        self.is_busy().then_some(Error::Limited {
            limit,
            retry_after_secs: 1,
            is_last_resort: true,
        })
    }

    fn is_busy(&self) -> bool {
        self.threads.saturating_sub(1).max(1) <= self.running.len()
    }
}

#[test]
fn no_read_starves_and_a_thread_stays_free() {
    use tribune_base::rng::Rng;

    let (costs, keys) =
        (Costs::default(), ["a", "b", "c"].map(|it| CostKey::of(it.as_bytes(), it)));
    keys.iter().chain(&keys).for_each(|it| costs.record(*it, crate::request::admission::SLOW_READ));
    for seed in 0..100 {
        let (mut rng, mut queue) = (Rng::new(seed), FairQueue::default());
        queue.set_threads(2 + rng.below(3) as usize);
        // Each waiting read has its name, and the number of reads that may still start before it.
        let mut waiting = BTreeMap::<Ticket, (usize, usize)>::new();
        for step in 0..400 {
            if step < 200 && rng.chance(2, 3) {
                let name = rng.below(9).min(2) as usize;
                let before = waiting.values().filter(|it| it.0 == name).count();
                waiting.insert(
                    queue.enqueue(&costs, keys[name], true),
                    (name, (before + 1) * keys.len()),
                );
            } else if rng.chance(1, 5)
                && let Some((cancelled, _)) = waiting.pop_first()
            {
                queue.remove(cancelled);
            } else if let Some(ended) = queue.running.first() {
                queue.remove(*ended);
            }
            while let Some(ticket) = queue.poll_ready(&costs) {
                waiting.remove(&ticket).expect("the read waits");
                waiting.values_mut().for_each(|it| it.1 = it.1.checked_sub(1).expect("it starves"));
            }
            assert!(queue.running.len() < queue.threads && (waiting.is_empty() || queue.is_busy()));
        }
        assert!(queue.waiting.is_empty() && queue.queues.is_empty() && queue.running.is_empty());
    }
}
