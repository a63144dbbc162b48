//! The order in which a connection sends its frames when it cannot send all of them at once.

use std::collections::VecDeque;

/// Frames of similar length form a class. Each class keeps its order, and gets an equal share of the connection's
/// bytes. So a short frame waits for about one long frame and not for all of them, and no class starves.
#[derive(Debug)]
pub(super) struct Outbox<T> {
    /// Each frame with its turn. Invariant: the turns of a class do not decrease.
    classes: [VecDeque<(u64, T)>; CLASS_LIMITS.len() + 1],
    /// The turn of the frame that was taken last.
    turn: u64,
}

impl<T> Default for Outbox<T> {
    fn default() -> Self {
        Self { classes: Default::default(), turn: 0 }
    }
}

impl<T> Outbox<T> {
    /// Adds a frame of `len` bytes that other frames may pass.
    pub(super) fn push(&mut self, len: usize, frame: T) {
        self.push_to(CLASS_LIMITS.partition_point(|it| *it < len), len, frame);
    }

    /// Adds a frame of `len` bytes that stays in order with all others that are added in this way.
    pub(super) fn push_in_order(&mut self, len: usize, frame: T) {
        self.push_to(0, len, frame);
    }

    fn push_to(&mut self, class: usize, len: usize, frame: T) {
        let class = &mut self.classes[class];
        let turn = class.back().map_or(self.turn, |it| it.0) + len as u64;
        class.push_back((turn, frame));
    }

    /// Takes the frame to send next.
    pub(super) fn pop(&mut self) -> Option<T> {
        let classes = self.classes.iter_mut().filter(|it| !it.is_empty());
        let (turn, frame) = classes.min_by_key(|it| it[0].0)?.pop_front()?;
        self.turn = turn;
        Some(frame)
    }

    /// Removes a frame, unless it is short. Short frames can be too many to search, and cost little to send.
    pub(super) fn remove_long(&mut self, is_it: impl Fn(&T) -> bool) -> Option<T> {
        self.classes[1..].iter_mut().find_map(|class| {
            let at = class.iter().position(|it| is_it(&it.1))?;
            class.remove(at).map(|it| it.1)
        })
    }

    pub(super) fn retain(&mut self, mut keeps: impl FnMut(&T) -> bool) {
        self.classes.iter_mut().for_each(|class| class.retain(|it| keeps(&it.1)));
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.classes.iter().flatten().map(|it| &it.1)
    }

    pub(super) fn len(&self) -> usize {
        self.classes.iter().map(VecDeque::len).sum()
    }
}

/// The greatest length in each class but the last.
const CLASS_LIMITS: [usize; 3] = [8 << 10, 128 << 10, 2 << 20];

#[test]
fn short_frames_pass_long_ones_but_do_not_starve_them() {
    let (mut outbox, long, short) = (Outbox::default(), 500_000, 1_000);
    (0..100).for_each(|_| outbox.push(long, long));
    assert_eq!(outbox.pop(), Some(long));
    outbox.push(short, short);
    assert_eq!(outbox.pop(), Some(short));

    (0..100_000).for_each(|_| outbox.push(short, short));
    let sent: Vec<_> = std::iter::from_fn(|| outbox.pop()).take(5_010).collect();
    assert_eq!(sent.iter().filter(|it| **it == long).count(), 10);
}

#[test]
fn frames_in_order_pass_none_of_their_kind() {
    let mut outbox = Outbox::default();
    let lens = [5 << 20, 9, 200_000, 9_000, 1];
    lens.into_iter().for_each(|it| outbox.push_in_order(it, it));
    assert_eq!(outbox.remove_long(|_| true), None);
    assert!(std::iter::from_fn(|| outbox.pop()).eq(lens));
}
