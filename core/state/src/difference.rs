//! Comparisons of two sorted lists of rows.

use std::cmp::Ordering;
use std::iter;

use crate::change_log::BeforeAfter;

/// Pairs the rows that have equal keys. A row without a counterpart is paired with `None`. Both lists must be
/// sorted by `key`.
pub(crate) fn pairs<T, K: Ord>(
    old: impl IntoIterator<Item = T>,
    new: impl IntoIterator<Item = T>,
    key: impl Fn(&T) -> K,
) -> impl Iterator<Item = BeforeAfter<T>> {
    let (mut old, mut new) = (old.into_iter().peekable(), new.into_iter().peekable());
    iter::from_fn(move || {
        let order = match (old.peek(), new.peek()) {
            (None, None) => return None,
            (Some(old), Some(new)) => key(old).cmp(&key(new)),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
        };
        Some([old.next_if(|_| order.is_le()), new.next_if(|_| order.is_ge())])
    })
}
