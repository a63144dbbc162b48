//! What is known about the sources at one moment.

use std::collections::BTreeMap;
use std::sync::Arc;

use gotmpl::Value;
use tribune_api::delivery;
use tribune_base::time::WallTime;

use crate::kept::Kept;
use crate::source::{Place, Source, What};
use crate::template::rows;

/// A copy is cheap.
#[derive(Clone, Debug, Default)]
pub(crate) struct Data(pub(crate) BTreeMap<Place, Arc<Part>>);

/// The sources of one place. All keys in it are from one state of the servers.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Part {
    pub(crate) answers: BTreeMap<What, Answer>,
    /// Why sources may not be read. They have no answers.
    pub(crate) refusals: BTreeMap<What, String>,
    /// Set while the place does not answer. The earlier answers stay.
    pub(crate) outage: Option<Outage>,
    /// The index at which the keys were first read as they are now.
    pub(crate) index: u64,
    /// When the cluster was founded that has given each answer for keys or for a service, if its servers say that.
    pub(crate) founded: BTreeMap<What, WallTime>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Outage {
    pub(crate) error: String,
    pub(crate) attempts: u32,
}

#[derive(Clone, Debug)]
pub(crate) struct Answer {
    /// The JSON of the API, or the text of a file.
    pub(crate) text: Arc<str>,
    /// The same as templates see it.
    pub(crate) value: Value,
    /// Whether access rules may have emptied a list in it: the services of a node, the keys directly under a prefix, or
    /// the instances with a tag or a status.
    pub(crate) hides_list: bool,
    /// The instances in it that count as passing, although they may have another status.
    pub(crate) kept: Arc<Kept>,
}

impl Answer {
    pub(crate) fn new(what: &What, text: &str) -> Result<Self, String> {
        let kept = if let What::Health { .. } = what { Kept::of(text) } else { Kept::default() };
        let value = rows::decode(what, text)?;
        Ok(Self { value, text: text.into(), hides_list: false, kept: kept.into() })
    }

    /// Whether this answer for a service can change although no instance does, because the servers begin or cease to keep
    /// failed instances.
    pub(crate) fn depends_on_keeping(&self) -> bool {
        let instances = rows::items(&self.value);
        let has = |status| instances.iter().any(|it| rows::text(it, "Status") == status);
        !self.kept.is_empty() || !has("passing") && (has("warning") || has("critical"))
    }

    /// The names and the last changes of the keys in the answer for a key or a prefix.
    pub(crate) fn keys(&self) -> impl Iterator<Item = (&str, u64)> {
        let index = |it: &Value| if let Value::Uint(index) = it { *index } else { 0 };
        rows::items(&self.value)
            .iter()
            .map(move |it| (rows::text(it, "Path"), index(rows::get(it, "ModifyIndex"))))
    }
}

impl PartialEq for Answer {
    fn eq(&self, other: &Self) -> bool {
        self.hides_list == other.hides_list
            && (Arc::ptr_eq(&self.text, &other.text) || self.text == other.text)
    }
}

impl Data {
    pub(crate) fn answer(&self, source: &Source) -> Option<&Answer> {
        self.0.get(&source.place)?.answers.get(&source.what)
    }

    /// Fails if a list in this source may be empty only because of access rules.
    pub(crate) fn confirm_empty(&self, source: &Source) -> Result<(), String> {
        if self.answer(source).is_some_and(|it| it.hides_list) {
            return Err(format!("the access rules of the token hide {source}, at least in part"));
        }
        Ok(())
    }

    pub(crate) fn refusal(&self, source: &Source) -> Option<&str> {
        self.0.get(&source.place)?.refusals.get(&source.what).map(String::as_str)
    }

    pub(crate) fn outage(&self, place: &Place) -> Option<&Outage> {
        self.0.get(place)?.outage.as_ref()
    }
}

impl Part {
    /// Names a version of these keys and prefixes.
    pub(crate) fn version(&self, keys: &[What]) -> String {
        delivery::version(
            &mut keys.iter().filter_map(|it| self.answers.get(it)).flat_map(Answer::keys),
        )
    }
}
