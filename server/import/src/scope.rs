//! Finds the keys of Consul that may have changed, without reading their values.
//!
//! Consul has no list of changes, but the index of a prefix is that of its last change. The search divides a prefix
//! that has changed by the next character, until few keys are left. A restored snapshot brings back older indexes and
//! deleted keys, so a prefix is unchanged only if it has exactly the known names and the known index.

use std::collections::{BTreeMap, BTreeSet};

/// Keys that are read with one request.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Scope {
    pub(super) prefix: String,
    /// Only the key that equals the prefix.
    pub(super) is_exact: bool,
}

impl Scope {
    pub(super) fn below(prefix: &str) -> Self {
        Self { prefix: prefix.to_owned(), is_exact: false }
    }

    pub(super) fn contains(&self, key: &str) -> bool {
        if self.is_exact { key == self.prefix } else { key.starts_with(&self.prefix) }
    }
}

/// The scopes with all changes below `prefix`. `known` has the keys and indexes from before the changes, and `names`
/// the keys after them.
pub(super) fn changed(
    prefix: &str,
    known: &BTreeMap<String, u64>,
    names: &BTreeSet<String>,
    index: &mut impl FnMut(&str) -> Result<Option<u64>, String>,
) -> Result<Vec<Scope>, String> {
    let old = || known.range(prefix.to_owned()..).take_while(|it| it.0.starts_with(prefix));
    let new = || names.range(prefix.to_owned()..).take_while(|it| it.starts_with(prefix));
    if old().map(|it| it.0).eq(new()) && index(prefix)? == old().map(|it| *it.1).max() {
        return Ok(Vec::new());
    } else if old().nth(KEYS_MAX).is_none() || new().next().is_none() {
        return Ok(vec![Scope::below(prefix)]);
    }
    let rests = old().map(|it| it.0).chain(new()).filter_map(|it| it.strip_prefix(prefix));
    let mut scopes = Vec::new();
    for next in rests.map(|it| it.chars().next()).collect::<BTreeSet<_>>() {
        match next {
            Some(next) => scopes.extend(changed(&format!("{prefix}{next}"), known, names, index)?),
            None => scopes.push(Scope { prefix: prefix.to_owned(), is_exact: true }),
        }
    }
    Ok(scopes)
}

/// A prefix with at most this many keys is read as a whole.
const KEYS_MAX: usize = 256;

#[test]
fn the_scopes_contain_each_change_and_few_other_keys() {
    let mut first: BTreeMap<_, _> =
        (0..5_000).map(|n| (format!("app/{}/ä{n}", n % 3), n)).collect();
    first.extend(["app", "app/x"].map(|it| (it.to_owned(), 1)));
    let keys = ["app", "app/x", "app/1/ä1000", "app/1/ä10000", "app/1/new", "apple", "z"];
    // A key is written or deleted, or a restored snapshot undoes that.
    let changes = [(false, false), (true, false), (false, true), (true, true)];
    for (key, (deletes, restores)) in keys.into_iter().flat_map(|key| changes.map(|it| (key, it))) {
        let mut second = first.clone();
        if !deletes || second.remove(key).is_none() {
            second.insert(key.to_owned(), 6_000);
        }
        let (known, stored) = if restores { (&second, &first) } else { (&first, &second) };
        let mut index = |prefix: &str| {
            Ok(stored.iter().filter(|it| it.0.starts_with(prefix)).map(|it| *it.1).max())
        };
        let now = stored.keys().cloned().collect();
        let scopes = changed("", known, &now, &mut index).unwrap();
        let is_read = |key: &str| scopes.iter().any(|it| it.contains(key));
        assert!(is_read(key), "{key}: {scopes:?}");
        assert!(now.iter().filter(|it| is_read(it)).count() <= KEYS_MAX, "{key}: {scopes:?}");
    }
}
