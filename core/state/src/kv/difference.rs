//! The differences between two sets of keys.

use super::Entry;
use crate::change_log::BeforeAfter;
use crate::difference::pairs;
use crate::table::Tx;

/// The rows of the keys whose existence, value or flags differ between two sorted lists.
pub(crate) fn differences<'a>(
    old: impl IntoIterator<Item = &'a Entry>,
    new: impl IntoIterator<Item = &'a Entry>,
) -> impl Iterator<Item = BeforeAfter<&'a Entry>> {
    let content = |it: &'a Entry| (it.value(), it.flags());
    pairs(old, new, |it| it.key()).filter(move |[old, new]| old.map(content) != new.map(content))
}

/// Gives a key the value and flags of the second row, or deletes it, as a client's write would.
pub(crate) fn apply_difference(tx: &mut Tx<'_>, difference: BeforeAfter<&Entry>) {
    match difference {
        [_, Some(new)] => tx.state.kv.set(new.key(), new.value(), new.flags(), &mut tx.effects),
        [Some(old), None] => tx.state.kv.delete(old.key(), &mut tx.effects),
        [None, None] => {}
    }
}
