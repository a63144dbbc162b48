//! Who waits with which token, and whose permissions have to be checked again.
//!
//! A change of a token concerns only its holders. A change of a policy starts a pass over all tokens. Each check may compile
//! rules, so they run in short slices. No answer depends on them: permissions are also checked before anything is sent.

use std::collections::{BTreeMap, BTreeSet};

use tribune_base::secret::Digest;
use tribune_base::time::{Duration, Instant};
use tribune_state::acl::Revision;

/// The holders of tokens. `H` identifies a holder.
#[derive(Debug)]
pub(crate) struct Rechecks<H> {
    /// Invariant: no set is empty.
    holders: BTreeMap<Digest, BTreeSet<H>>,
    /// The tokens that have changed. They come before those of a pass.
    changed: BTreeSet<Digest>,
    /// The token at which the current pass continues.
    cursor: Option<Digest>,
    /// Whether a pass follows the current one.
    needs_pass: bool,
    next_slice: Instant,
}

impl<H> Default for Rechecks<H> {
    fn default() -> Self {
        let (holders, changed, cursor, needs_pass, next_slice) = Default::default();
        Self { holders, changed, cursor, needs_pass, next_slice }
    }
}

impl<H: Copy + Ord> Rechecks<H> {
    pub(crate) fn insert(&mut self, token: Digest, holder: H) {
        self.holders.entry(token).or_default().insert(holder);
    }

    pub(crate) fn remove(&mut self, token: Digest, holder: H) {
        if self.holders.get_mut(&token).is_some_and(|it| it.remove(&holder) && it.is_empty()) {
            self.holders.remove(&token);
        }
    }

    pub(crate) fn on_revision(&mut self, revision: &Revision) {
        self.changed.extend(revision.tokens.iter().filter(|it| self.holders.contains_key(it)));
        self.needs_pass |= revision.concerns_all && !self.holders.is_empty();
    }

    /// The holders to check now.
    pub(crate) fn take_slice(&mut self, now: Instant) -> Vec<H> {
        if now < self.poll_timeout() {
            return Vec::new();
        }
        let tokens: BTreeSet<_> =
            std::iter::from_fn(|| self.next_token()).take(SLICE_LEN).collect();
        if self.has_work() {
            self.next_slice = now + SLICE_INTERVAL;
        }
        tokens.iter().filter_map(|it| self.holders.get(it)).flatten().copied().collect()
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        if self.has_work() { self.next_slice } else { Instant::NEVER }
    }

    fn has_work(&self) -> bool {
        self.needs_pass || self.cursor.is_some() || !self.changed.is_empty()
    }

    fn next_token(&mut self) -> Option<Digest> {
        self.changed.pop_first().or_else(|| {
            let begin_pass = || std::mem::take(&mut self.needs_pass).then(Digest::default);
            let mut rest = self.holders.range(self.cursor.or_else(begin_pass)?..).map(|it| *it.0);
            let token = rest.next();
            self.cursor = rest.next();
            token
        })
    }
}

/// The tokens of one slice. A pass over 10,000 takes about a second.
const SLICE_LEN: usize = 16;
const SLICE_INTERVAL: Duration = Duration::from_millis(1);

#[test]
fn a_changed_token_overtakes_a_pass_and_steady_changes_of_policies_starve_no_holder() {
    let (mut rechecks, token) = (Rechecks::default(), |n: u8| Digest([n; 32]));
    (0..100).for_each(|n| rechecks.insert(token(n), n));
    rechecks.on_revision(&Revision { tokens: vec![token(99)], concerns_all: true });
    let mut checked = BTreeSet::from_iter(rechecks.take_slice(Instant::START));
    assert_eq!(checked, (0..15).chain([99]).collect());
    assert!(rechecks.take_slice(Instant::START).is_empty());
    for _ in 0..6 {
        rechecks.on_revision(&Revision::ALL);
        checked.extend(rechecks.take_slice(rechecks.poll_timeout()));
    }
    assert_eq!(checked.len(), 100);

    rechecks.on_revision(&Revision::ALL);
    rechecks.remove(token(7), 7);
    checked.clear();
    while rechecks.poll_timeout() != Instant::NEVER {
        checked.extend(rechecks.take_slice(rechecks.poll_timeout()));
    }
    assert_eq!(checked.len(), 99);
}
