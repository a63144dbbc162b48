//! The keys that a rendering has used, with their version.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use tribune_base::hash::{fnv1a, fnv1a_from};

use crate::data::Data;
use crate::rollout::Version;
use crate::source::{Place, Source, What};

/// A copy is cheap.
#[derive(Clone, Default)]
pub(crate) struct Snapshot {
    pub(crate) data: Data,
    /// The keys and prefixes.
    pub(crate) sources: Rc<BTreeSet<Source>>,
    pub(crate) version: Version,
}

impl Snapshot {
    pub(crate) fn new(data: &Data, sources: &mut dyn Iterator<Item = &Source>) -> Self {
        let sources = Rc::new(sources.filter(|it| it.what.path().is_some()).cloned().collect());
        Self { sources, ..Self::default() }.at(data)
    }

    /// All keys and prefixes of a last good copy.
    pub(crate) fn of_copy(data: &Data) -> Self {
        let sources = data.0.iter().flat_map(|(place, part)| {
            part.answers.keys().map(|it| Source { place: place.clone(), what: it.clone() })
        });
        Self::new(data, &mut sources.collect::<Vec<_>>().iter())
    }

    /// The same sources in other data.
    pub(crate) fn at(&self, data: &Data) -> Self {
        let add = |hash, (key, index): (&str, u64)| {
            fnv1a_from(fnv1a_from(hash, key.as_bytes()), &index.to_le_bytes())
        };
        let hashes = self.sources.iter().filter_map(|source| {
            let Place::Datacenter(datacenter) = &source.place else { return None };
            let kind = if matches!(source.what, What::Key(_)) { "=" } else { "/" };
            let name = fnv1a([datacenter, kind, source.what.path()?].concat().as_bytes());
            Some((name, data.answer(source)?.keys().fold(name, add)))
        });
        Self { data: data.clone(), sources: Rc::clone(&self.sources), version: hashes.collect() }
    }

    /// Puts its keys in the place of those in `data`. Services stay current.
    pub(crate) fn overlay(&self, data: &mut Data) {
        for source in self.sources.iter() {
            let part = Arc::make_mut(data.0.entry(source.place.clone()).or_default());
            part.answers
                .extend(self.data.answer(source).map(|it| (source.what.clone(), it.clone())));
        }
    }

    /// What a report says about the keys in the own datacenter: their sources, index and version.
    pub(crate) fn at_home(&self) -> (Vec<What>, u64, String) {
        let own = self.sources.iter().filter(|it| it.place == Place::HOME);
        let reads: Vec<_> = own.map(|it| it.what.clone()).collect();
        let part = self.data.0.get(&Place::HOME).cloned().unwrap_or_default();
        let version = part.version(&reads);
        (reads, part.index, version)
    }
}
