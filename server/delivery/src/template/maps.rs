//! In Go, all holders of a map see its changes. The library's maps never change, so each stands for its latest version.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use gotmpl::Value;

use super::member::DEPTH_MAX;
use super::value::{Map, list};
use super::{Outcome, STEPS_MAX, number};

/// The maps that a rendering has changed.
#[derive(Debug, Default)]
pub(super) struct Maps {
    /// For the address of each version, a reference that reserves it, and the position in `latest`.
    versions: BTreeMap<usize, (Weak<Map>, usize)>,
    latest: Vec<Arc<Map>>,
}

impl Maps {
    pub(super) fn latest(&self, map: &Arc<Map>) -> Arc<Map> {
        Arc::clone(self.versions.get(&address(map)).map_or(map, |it| &self.latest[it.1]))
    }

    pub(super) fn current(&self, value: Value) -> Value {
        if let Value::Map(map) = &value { Value::Map(self.latest(map)) } else { value }
    }

    pub(super) fn insert(&mut self, map: &Arc<Map>, key: &Arc<str>, value: &Value) {
        let &mut (_, position) = self.versions.entry(address(map)).or_insert_with(|| {
            self.latest.push(Arc::clone(map));
            (Arc::downgrade(map), self.latest.len() - 1)
        });
        let latest = &mut self.latest[position];
        if Arc::strong_count(latest) == 1 {
            self.versions.remove(&address(latest));
        }
        Arc::make_mut(latest).insert(Arc::clone(key), value.clone());
        self.versions.insert(address(latest), (Arc::downgrade(latest), position));
    }

    /// A copy with the latest versions at all depths. `count` counts its values, since a map may contain itself.
    pub(super) fn printable(&self, value: &Value, depth: usize, count: &mut u32) -> Outcome {
        *count += 1;
        if 2 * DEPTH_MAX < depth || STEPS_MAX < *count {
            return Err("the value contains itself, or is too large".to_owned());
        }
        let mut inner = |it: &Value| self.printable(it, depth + 1, count);
        let value = self.current(value.clone());
        // An empty list or map keeps its address, which tells whether it is nil.
        match (&value, value.is_truthy()) {
            (Value::Function(_), _) => number::as_list(&value),
            (Value::List(items), true) => {
                items.iter().map(inner).collect::<Result<Vec<_>, _>>().map(list)
            }
            (Value::Map(map), true) => {
                let entries = map.iter().map(|(key, it)| Ok((Arc::clone(key), inner(it)?)));
                entries.collect::<Result<Map, _>>().map(|it| Value::Map(it.into()))
            }
            _ => Ok(value),
        }
    }
}

pub(super) fn address(map: &Arc<Map>) -> usize {
    Arc::as_ptr(map).addr()
}
