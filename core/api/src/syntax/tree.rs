//! The leaves of a document in YAML or JSON, after its aliases and merge keys are resolved.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde::de::IgnoredAny;
use serde_json::Value;

use super::events::{DEPTH_MAX, Event, Events, NodeProperties, Scalar};
use super::{ListFormat, Setting};

struct Node {
    kind: Kind,
    line: usize,
    /// Both include what aliases stand for.
    size: usize,
    depth: usize,
}

enum Kind {
    Null,
    /// A scalar without quotes.
    Word(String),
    Text(String),
    List(Vec<Rc<Node>>),
    Map(Vec<(String, Rc<Node>)>),
}

struct Reader<'a> {
    events: Events<'a>,
    anchors: BTreeMap<usize, Rc<Node>>,
    /// The size of all that aliases stand for.
    aliased: usize,
}

/// The settings that are found so far.
struct Leaves {
    lists: ListFormat,
    settings: Vec<Setting>,
    /// The bytes of all paths.
    names_len: usize,
}

/// The limit for aliases, and that for the names of all leaves.
const SIZE_MAX: usize = 16 << 20;

pub(super) fn settings(events: Events<'_>, lists: ListFormat) -> Result<Vec<Setting>, String> {
    let mut documents = Reader { events, anchors: BTreeMap::new(), aliased: 0 }.nodes()?;
    documents.retain(|it| !matches!(it.kind, Kind::Null));
    let mut leaves = Leaves { lists, settings: Vec::new(), names_len: 0 };
    match &documents[..] {
        [] => {}
        [root] if matches!(root.kind, Kind::Map(_) | Kind::List(_)) => {
            leaves.add(root, None)?;
        }
        [root] => return Err(format!("line {}: expected names with values", root.line)),
        [_, second, ..] => return Err(super::second_document(second.line)),
    }
    Ok(leaves.settings)
}

impl Reader<'_> {
    /// Reads to the end of the list, the map or the text.
    fn nodes(&mut self) -> Result<Vec<Rc<Node>>, String> {
        let mut nodes = Vec::new();
        while let Some((event, line)) = self.events.next() {
            let failed = |why: &str| format!("line {line}: {why}");
            let (kind, NodeProperties { anchor, tag }) = match event.map_err(|it| failed(&it))? {
                Event::End => break,
                Event::Alias(it) => {
                    nodes.push(self.alias(it).map_err(failed)?);
                    continue;
                }
                Event::Scalar(it, properties) => (scalar(it, &properties), properties),
                Event::List(properties) => (Kind::List(self.nodes()?), properties),
                Event::Map(properties) => (map(&self.nodes()?)?, properties),
            };
            if tag.is_some_and(|it| {
                !["bool", "float", "int", "map", "null", "seq", "str"].contains(&&*it)
            }) {
                return Err(failed(
                    "a key cannot keep this tag. If ! begins a text, put that in quotes",
                ));
            }
            let node = Rc::new(Node::new(kind, line));
            self.anchors.insert(anchor, Rc::clone(&node));
            nodes.push(node);
        }
        Ok(nodes)
    }

    fn alias(&mut self, anchor: usize) -> Result<Rc<Node>, &'static str> {
        let node = self.anchors.get(&anchor).ok_or("the alias has no value")?;
        self.aliased += node.size;
        if SIZE_MAX < self.aliased || DEPTH_MAX < node.depth {
            return Err("the aliases stand for more than 16 MiB, or are nested too deeply");
        }
        Ok(Rc::clone(node))
    }
}

fn scalar(scalar: Scalar<'_>, properties: &NodeProperties) -> Kind {
    let text = scalar.text.into_owned();
    match &*text {
        _ if !scalar.is_plain || properties.tag.as_deref() == Some("str") => Kind::Text(text),
        "" | "~" | "null" | "Null" | "NULL" => Kind::Null,
        _ => Kind::Word(text),
    }
}

/// `nodes` has keys and values in turn. The map's own keys win over merged ones, and an earlier merge over a later one.
fn map(nodes: &[Rc<Node>]) -> Result<Kind, String> {
    let (mut entries, mut merged) = (Vec::new(), Vec::new());
    for [key, value] in nodes.as_chunks().0 {
        match (&key.kind, &value.kind) {
            (Kind::Word(name), Kind::List(maps)) if name == "<<" => merged.extend(maps),
            (Kind::Word(name), _) if name == "<<" => merged.push(value),
            (Kind::Word(name) | Kind::Text(name), _) => {
                entries.push((name.clone(), Rc::clone(value)));
            }
            _ => return Err(format!("line {}: a key is not a text: put it in quotes", key.line)),
        }
    }
    let mut names: BTreeSet<_> = entries.iter().map(|it| it.0.clone()).collect();
    for node in merged {
        let Kind::Map(more) = &node.kind else {
            return Err(format!("line {}: << merges only maps", node.line));
        };
        entries.extend(more.iter().filter(|it| names.insert(it.0.clone())).cloned());
    }
    Ok(Kind::Map(entries))
}

impl Leaves {
    /// The root has no `path`.
    fn add(&mut self, node: &Node, path: Option<String>) -> Result<(), String> {
        self.names_len += path.as_ref().map_or(0, String::len);
        if SIZE_MAX < self.names_len {
            return Err(format!("line {}: the names take more than 16 MiB", node.line));
        }
        let value = match &node.kind {
            Kind::Null => String::new(),
            Kind::Word(text) | Kind::Text(text) => text.clone(),
            Kind::List(_) if self.lists == ListFormat::Json => node.json(),
            Kind::List(items) if items.is_empty() => String::new(),
            Kind::List(items) => {
                let name = path.unwrap_or_default();
                for (n, item) in items.iter().enumerate() {
                    self.add(item, Some(format!("{name}[{n}]")))?;
                }
                return Ok(());
            }
            Kind::Map(entries) => {
                let folder = path.map(|it| it + "/").unwrap_or_default();
                for (name, value) in entries {
                    self.add(value, Some(format!("{folder}{name}")))?;
                }
                return Ok(());
            }
        };
        self.settings.push(Setting { path: path.unwrap_or_default(), value, line: node.line });
        Ok(())
    }
}

impl Node {
    fn new(kind: Kind, line: usize) -> Self {
        let add =
            |(size, depth): (usize, usize), it: &Rc<Self>| (size + it.size, depth.max(it.depth));
        let (size, depth) = match &kind {
            Kind::Null => (0, 0),
            Kind::Word(text) | Kind::Text(text) => (text.len(), 0),
            Kind::List(items) => items.iter().fold((0, 0), add),
            Kind::Map(entries) => {
                entries.iter().fold((0, 0), |sum, it| add((sum.0 + it.0.len(), sum.1), &it.1))
            }
        };
        Self { kind, line, size: size + size_of::<Self>(), depth: depth + 1 }
    }

    fn json(&self) -> String {
        let quoted = |it: &str| Value::from(it).to_string();
        match &self.kind {
            Kind::Null => "null".to_owned(),
            Kind::Word(word) if serde_json::from_str::<IgnoredAny>(word).is_ok() => word.clone(),
            Kind::Word(text) | Kind::Text(text) => quoted(text),
            Kind::List(items) => {
                format!("[{}]", items.iter().map(|it| it.json()).collect::<Vec<_>>().join(","))
            }
            Kind::Map(entries) => {
                let fields =
                    entries.iter().map(|(name, it)| format!("{}:{}", quoted(name), it.json()));
                format!("{{{}}}", fields.collect::<Vec<_>>().join(","))
            }
        }
    }
}
