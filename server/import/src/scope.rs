//! Finds the keys of Consul that may have changed, without reading their values.
//!
//! Consul has no list of changes, but the index of a prefix is that of its last change. The search divides a prefix
//! that has changed by the next character, until few keys are left.

use std::collections::BTreeSet;

/// Keys that are read with one request.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Scope {
    pub(super) prefix: String,
    /// Only the key that equals the prefix.
    pub(super) is_exact: bool,
}

/// What Consul says about a prefix.
pub(super) enum Listing {
    Empty,
    Unchanged,
    /// The names of its keys, each up to the next slash.
    Changed(Vec<String>),
}

impl Scope {
    pub(super) fn below(prefix: &str) -> Self {
        Self { prefix: prefix.to_owned(), is_exact: false }
    }

    pub(super) fn contains(&self, key: &str) -> bool {
        if self.is_exact { key == self.prefix } else { key.starts_with(&self.prefix) }
    }
}

/// The scopes with all changes below `prefix`. `known` has the keys from before the changes.
pub(super) fn changed(
    prefix: &str,
    known: &BTreeSet<String>,
    list: &mut impl FnMut(&str) -> Result<Listing, String>,
) -> Result<Vec<Scope>, String> {
    let old = || known.range(prefix.to_owned()..).take_while(|it| it.starts_with(prefix));
    let names = match list(prefix)? {
        Listing::Changed(names) if old().nth(KEYS_MAX).is_some() => names,
        Listing::Empty if old().next().is_none() => return Ok(Vec::new()),
        Listing::Unchanged => return Ok(Vec::new()),
        Listing::Changed(_) | Listing::Empty => return Ok(vec![Scope::below(prefix)]),
    };
    let rests = old().chain(&names).filter_map(|it| it.strip_prefix(prefix));
    let mut scopes = Vec::new();
    for next in rests.map(|it| it.chars().next()).collect::<BTreeSet<_>>() {
        match next {
            Some(next) => scopes.extend(changed(&format!("{prefix}{next}"), known, list)?),
            None => scopes.push(Scope { prefix: prefix.to_owned(), is_exact: true }),
        }
    }
    Ok(scopes)
}

/// A prefix with at most this many keys is read as a whole.
const KEYS_MAX: usize = 256;

#[test]
fn the_scopes_contain_each_change_and_few_other_keys() {
    let mut known: BTreeSet<_> = (0..5_000).map(|n| format!("app/{}/ä{n}", n % 3)).collect();
    known.extend(["app", "app/x"].map(str::to_owned));
    for key in ["app", "app/x", "app/1/ä1000", "app/1/ä10000", "app/1/new", "apple", "z"] {
        // The key is deleted if it exists, and created otherwise.
        let now = &known ^ &BTreeSet::from([key.to_owned()]);
        let mut list = |prefix: &str| {
            let mut rests = now.iter().filter_map(|it| it.strip_prefix(prefix)).peekable();
            let name = |it: &str| prefix.to_owned() + it.split_inclusive('/').next().unwrap_or("");
            Ok(match (rests.peek(), key.starts_with(prefix)) {
                (None, _) => Listing::Empty,
                (_, false) => Listing::Unchanged,
                (_, true) => Listing::Changed(rests.map(name).collect()),
            })
        };
        let scopes = changed("", &known, &mut list).unwrap();
        let is_read = |key: &str| scopes.iter().any(|it| it.contains(key));
        assert!(is_read(key), "{key}: {scopes:?}");
        assert!(now.iter().filter(|it| is_read(it)).count() <= KEYS_MAX, "{key}: {scopes:?}");
    }
}
