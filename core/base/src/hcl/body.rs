//! The members of an object while it is parsed, and the meaning of a repeated name.

use std::collections::BTreeMap;
use std::mem;

use serde_json::{Map, Value};

/// Attributes and blocks by name, in the order of their first appearance.
#[derive(Debug, Default)]
pub(super) struct Body {
    members: Vec<(String, Vec<Part>)>,
    places: BTreeMap<String, usize>,
}

/// What the text says about a name in one place.
#[derive(Debug)]
enum Part {
    Attribute(Value),
    Block(Value),
    /// Consecutive blocks of the name, by their next label.
    Labelled(Body),
}

/// The meaning of a repeated name.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Repeats {
    /// See [`add_up`].
    AddUp,
    /// Only blocks of the same form add up. All other repetitions replace what came before.
    Replace,
}

impl Body {
    /// Adds the attribute `name`.
    pub(super) fn set(&mut self, name: String, value: Value) {
        self.parts(name).push(Part::Attribute(value));
    }

    /// Adds a block `name` to the blocks with the same labels.
    pub(super) fn add(&mut self, name: String, labels: Vec<String>, block: Value) {
        let mut parts = self.parts(name);
        for label in labels {
            if !matches!(parts.last(), Some(Part::Labelled(_))) {
                parts.push(Part::Labelled(Self::default()));
            }
            let Some(Part::Labelled(inner)) = parts.last_mut() else {
                unreachable!("the line above adds it")
            };
            parts = inner.parts(label);
        }
        parts.push(Part::Block(block));
    }

    pub(super) fn into_value(self, repeats: Repeats) -> Value {
        let member = |(name, parts): (String, Vec<Part>)| {
            let (mut all, mut follows_block) = (Value::Null, false);
            for part in parts {
                let is_block = matches!(part, Part::Block(_));
                if repeats == Repeats::Replace && !(is_block && follows_block) {
                    all = Value::Null;
                }
                follows_block = is_block;
                match part {
                    Part::Attribute(value) | Part::Block(value) => add_up(&mut all, value),
                    Part::Labelled(inner) => add_up(&mut all, inner.into_value(repeats)),
                }
            }
            (name, all)
        };
        self.members.into_iter().map(member).collect()
    }

    fn parts(&mut self, name: String) -> &mut Vec<Part> {
        let place = *self.places.entry(name).or_insert_with_key(|name| {
            self.members.push((name.clone(), Vec::new()));
            self.members.len() - 1
        });
        &mut self.members[place].1
    }
}

/// Adds `more` to `all`, where both are values of one name.
///
/// A text, number or flag replaces another, and `null` adds nothing. All other values form one list, so that no
/// object or element is lost.
pub fn add_up(all: &mut Value, more: Value) {
    let is_plain = |it: &Value| !it.is_array() && !it.is_object();
    let items = |it| if let Value::Array(items) = it { items } else { vec![it] };
    if all.is_null() || (is_plain(all) && is_plain(&more) && !more.is_null()) {
        *all = more;
    } else if !more.is_null() {
        let mut list = items(mem::take(all));
        list.extend(items(more));
        *all = list.into();
    }
}

/// Merges a list of blocks, for a name that stands for one object. Returns other values as they are.
pub fn one_block(value: Value) -> Value {
    let is_blocks = |it: &Vec<Value>| !it.is_empty() && it.iter().all(Value::is_object);
    let blocks = match value {
        Value::Array(blocks) if is_blocks(&blocks) => blocks,
        Value::Null
        | Value::Bool(_)
        | Value::Number(_)
        | Value::String(_)
        | Value::Array(_)
        | Value::Object(_) => return value,
    };
    let mut all = Map::new();
    for mut block in blocks {
        for (name, value) in block.as_object_mut().map(mem::take).unwrap_or_default() {
            add_up(all.entry(name).or_insert(Value::Null), value);
        }
    }
    all.into()
}
