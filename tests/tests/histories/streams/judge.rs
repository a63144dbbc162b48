//! Checks a stream against the writes and reads of its history.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Span, Stream};
use crate::clients::{History, written_value};
use crate::operation::{Outcome, Step};

/// Returns the first violation in a stream.
pub(crate) fn check(stream: &Stream, history: &History) -> Result<(), String> {
    check_ids(stream)?;
    for span in &stream.spans {
        check_writes(span, history)?;
        check_rows(span, history)?;
    }
    Ok(())
}

/// No id goes back, and no changes come twice.
fn check_ids(stream: &Stream) -> Result<(), String> {
    let mut last = 0;
    for span in &stream.spans {
        if span.after < last {
            return Err(format!("begins again at {}, after the index {last}", span.after));
        }
        last = span.after;
        for entry in &span.entries {
            if entry.index < last + u64::from(!entry.changes.is_empty()) {
                return Err(format!("reports {entry:?} after the index {last}"));
            }
            last = entry.index;
        }
    }
    Ok(())
}

/// Each value is from a write, the order is that of real time, and no acknowledged write is missing.
fn check_writes(span: &Span, history: &History) -> Result<(), String> {
    let mut unreported = BTreeMap::new();
    for write in history.operations.iter().filter(|it| it.outcome != Outcome::Unmet) {
        for &(key, step) in &write.steps {
            unreported.extend(written_value(step).map(|it| ((write.folder, key, it), write)));
        }
    }
    // When the latest of the reported writes was sent.
    let mut latest = Duration::ZERO;
    for change in span.entries.iter().flat_map(|it| &it.changes) {
        let Some(row) = change.new else { continue };
        let Some(write) = unreported.remove(&(change.folder, change.key, row.value)) else {
            return Err(format!("reports {change:?} without a write, or twice"));
        };
        if write.outcome == Outcome::Done && write.returned < latest {
            return Err(format!("reports {write:?} after a later write"));
        }
        latest = latest.max(write.invoked);
    }
    for write in unreported.values().filter(|it| it.outcome == Outcome::Done) {
        if span.began < write.invoked && write.returned < latest {
            return Err(format!("misses {write:?}"));
        }
    }
    Ok(())
}

/// Each change of a key begins with the row of the one before, and each read has the rows of its index. This also
/// finds a missing deletion.
fn check_rows(span: &Span, history: &History) -> Result<(), String> {
    let mut versions = BTreeMap::<_, Vec<_>>::new();
    for entry in &span.entries {
        for change in &entry.changes {
            let rows = versions.entry((change.folder, change.key));
            let rows = rows.or_insert_with(|| vec![(span.after, change.old)]);
            if rows.last().unwrap().1 != change.old {
                return Err(format!("reports {change:?} after {:?}", rows.last()));
            }
            rows.push((entry.index, change.new));
        }
    }
    for (index, read) in history.answers.iter().filter(|it| it.0 <= span.through()) {
        for &(key, step) in &read.steps {
            let mut rows = versions.get(&(read.folder, key)).into_iter().flatten();
            if let Some((_, row)) = rows.rfind(|it| it.0 <= *index)
                && !matches!(step, Step::Read(seen) if seen == *row)
            {
                return Err(format!("has {row:?} at the index {index}, unlike {read:?}"));
            }
        }
    }
    Ok(())
}

/// Two wrong versions of a stream: one lacks a change, and one has the changes of two entries in the wrong order.
/// `None`: no key was changed three times in one span.
pub(crate) fn falsify(stream: &Stream) -> Option<[Stream; 2]> {
    for (n, span) in stream.spans.iter().enumerate() {
        let mut positions = BTreeMap::<_, Vec<_>>::new();
        for (position, entry) in span.entries.iter().enumerate() {
            let Some(change) = entry.changes.first() else { continue };
            let earlier = positions.entry((change.folder, change.key)).or_default();
            if let [_, second] = earlier[..] {
                let (mut shorter, mut reordered) = (stream.clone(), stream.clone());
                shorter.spans[n].entries.remove(second);
                let entries = &mut reordered.spans[n].entries;
                entries[second].changes.clone_from(&entry.changes);
                entries[position].changes.clone_from(&span.entries[second].changes);
                return Some([shorter, reordered]);
            }
            earlier.push(position);
        }
    }
    None
}
