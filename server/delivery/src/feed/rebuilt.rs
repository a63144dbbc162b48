//! Tells deleted keys from those that a rebuilt cluster does not have yet.

use std::collections::BTreeMap;

use super::read::Keys;
use crate::data::Part;
use crate::source::What;

/// A folder of which `earlier` has keys, and `answers` none. A prefix counts as a folder of its own.
pub(super) fn emptied_folder<'a>(earlier: &Part, answers: &'a Keys) -> Option<&'a str> {
    let mut folders = BTreeMap::<_, (bool, bool)>::new();
    for (what, answer) in answers {
        let mut folder = what.path().unwrap_or_default();
        if let What::Key(key) = what {
            folder = &key[..key.rfind('/').map_or(0, |it| it + 1)];
        }
        let (had_keys, has_keys) = folders.entry(folder).or_default();
        *had_keys |= earlier.answers.get(what).is_some_and(|it| it.keys().next().is_some());
        // A refusal has its own effect.
        *has_keys |= answer.as_deref() != Ok("[]");
    }
    folders.into_iter().find(|(_, (had_keys, has_keys))| *had_keys && !has_keys).map(|it| it.0)
}
