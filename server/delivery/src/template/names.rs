//! Tells the names that come from the catalog from those that a template spells.
//!
//! In `service "www.shop"`, `www` is a tag. The same text in the field `Name` of a row is the name of a service.

use std::collections::BTreeMap;
use std::sync::Arc;

use gotmpl::Value;

/// The texts that contain an unusual name of the catalog, by their addresses. Each is followed by that name.
#[derive(Default)]
pub(super) struct Names(BTreeMap<usize, [Arc<str>; 2]>);

impl Names {
    pub(super) fn add(&mut self, name: &Value) {
        if let Value::String(name) = name
            && !name.is_empty()
            && !is_usual(name, "-_")
        {
            self.0.insert(name.as_ptr().addr(), [name, name].map(Arc::clone));
        }
    }

    /// Notes a text that is printed from such a name.
    pub(super) fn pass_on(&mut self, args: &[Value], text: &Arc<str>) {
        if let Some(name) = args.iter().find_map(|it| self.name_in(it)) {
            self.0.insert(text.as_ptr().addr(), [Arc::clone(text), name]);
        }
    }

    fn name_in(&self, text: &Value) -> Option<Arc<str>> {
        self.0.get(&text.as_str()?.as_ptr().addr()).map(|it| Arc::clone(&it[1]))
    }

    /// Replaces such a name in a query by a usual word. The function puts it back into a part of the query.
    pub(super) fn mask(
        &self,
        args: &[Value],
        query: &str,
    ) -> (String, impl Fn(&str) -> String + use<>) {
        let name = args.first().and_then(|it| self.name_in(it)).unwrap_or_else(|| MASK.into());
        (query.replacen(&*name, MASK, 1), move |part: &str| part.replacen(MASK, &name, 1))
    }
}

const MASK: &str = "_name_from_the_catalog_";

/// Whether a name consists of letters of ASCII, digits and `signs`.
pub(super) fn is_usual(name: &str, signs: &str) -> bool {
    !name.is_empty() && name.chars().all(|it| it.is_ascii_alphanumeric() || signs.contains(it))
}
