//! The leaves of a document in YAML or JSON, after its aliases and merge keys are resolved.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use saphyr_parser::{Event, ScalarStyle, Tag};
use serde::de::IgnoredAny;
use serde_json::Value;

use super::Setting;
use super::events::{DEPTH_MAX, Events};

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

/// The limit for aliases, and that for the names of all leaves.
const SIZE_MAX: usize = 16 << 20;

pub(super) fn settings(events: Events<'_>) -> Result<Vec<Setting>, String> {
    let mut documents = Reader { events, anchors: BTreeMap::new(), aliased: 0 }.nodes()?;
    documents.retain(|it| !matches!(it.kind, Kind::Null));
    let mut settings = Vec::new();
    match &documents[..] {
        [] => {}
        [root] if matches!(root.kind, Kind::Map(_) | Kind::List(_)) => {
            root.add_leaves(None, &mut settings, &mut 0)?;
        }
        [root] => return Err(format!("line {}: expected names with values", root.line)),
        [_, second, ..] => return Err(super::second_document(second.line)),
    }
    Ok(settings)
}

impl Reader<'_> {
    /// Reads to the end of the list, the map or the text.
    fn nodes(&mut self) -> Result<Vec<Rc<Node>>, String> {
        let mut nodes = Vec::new();
        while let Some((event, line)) = self.events.next().transpose()? {
            let failed = |why| format!("line {line}: {why}");
            let (kind, anchor, tag) = match event {
                Event::Nothing
                | Event::StreamStart
                | Event::DocumentStart(_)
                | Event::DocumentEnd => continue,
                Event::StreamEnd | Event::SequenceEnd | Event::MappingEnd => break,
                Event::Alias(it) => {
                    nodes.push(self.alias(it).map_err(failed)?);
                    continue;
                }
                Event::Scalar(text, style, anchor, tag) => {
                    (scalar(text.into(), style, tag.as_deref()), anchor, tag)
                }
                Event::SequenceStart(anchor, tag) => (Kind::List(self.nodes()?), anchor, tag),
                Event::MappingStart(anchor, tag) => (map(&self.nodes()?)?, anchor, tag),
            };
            if tag.is_some_and(|it| {
                !["bool", "float", "int", "map", "null", "seq", "str"].contains(&&*it.suffix)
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

fn scalar(text: String, style: ScalarStyle, tag: Option<&Tag>) -> Kind {
    match &*text {
        _ if style != ScalarStyle::Plain || tag.is_some_and(|it| it.suffix == "str") => {
            Kind::Text(text)
        }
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

    /// The root has no `path`. `names_len` counts the bytes of all paths.
    fn add_leaves(
        &self,
        path: Option<String>,
        out: &mut Vec<Setting>,
        names_len: &mut usize,
    ) -> Result<(), String> {
        *names_len += path.as_ref().map_or(0, String::len);
        if SIZE_MAX < *names_len {
            return Err(format!("line {}: the names take more than 16 MiB", self.line));
        }
        let value = match &self.kind {
            Kind::Null => String::new(),
            Kind::Word(text) | Kind::Text(text) => text.clone(),
            Kind::List(_) => self.json(),
            Kind::Map(entries) => {
                let folder = path.map(|it| it + "/").unwrap_or_default();
                return entries.iter().try_for_each(|(name, it)| {
                    it.add_leaves(Some(format!("{folder}{name}")), out, names_len)
                });
            }
        };
        out.push(Setting { path: path.unwrap_or_default(), value, line: self.line });
        Ok(())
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
