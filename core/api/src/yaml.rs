//! Reads YAML as the values of JSON, with the types that Go's libraries give to unquoted words.

use std::collections::BTreeMap;

use serde_json::{Map, Number, Value};

use crate::syntax::events::{self, Event, Events, Scalar};

/// The program whose reading of YAML is wanted.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Dialect {
    /// `yes` and `on` are booleans, also as keys. The last of equal keys and the first document count.
    ConsulTemplate,
    /// All keys are texts. A repeated key and a second document are errors.
    Flagd,
}

/// Reads a document. The error names the line.
pub fn parse(text: &str, dialect: Dialect) -> Result<Value, String> {
    let events = events::unchecked_yaml(text.trim_start_matches('\u{feff}'));
    let mut reader = Reader { events, dialect, anchors: BTreeMap::new(), line: 1, copied: 0 };
    reader.document().map_err(|it| format!("line {}: {it}", reader.line))
}

impl Dialect {
    /// The meaning of an unquoted word. `None`: it is infinite or NaN, which JSON lacks.
    pub fn word(self, word: &str) -> Option<Value> {
        let is_in = |words: &str| words.split(' ').any(|it| it == word);
        let is_old = self == Self::ConsulTemplate;
        if word.is_empty() || is_in("~ null Null NULL") {
            Some(Value::Null)
        } else if is_in("true True TRUE") || is_old && is_in("y Y yes Yes YES on On ON") {
            Some(true.into())
        } else if is_in("false False FALSE") || is_old && is_in("n N no No NO off Off OFF") {
            Some(false.into())
        } else if is_in(".nan .NaN .NAN .inf .Inf .INF +.inf +.Inf +.INF -.inf -.Inf -.INF") {
            None
        } else {
            Some(number(word).map_or_else(|| word.into(), Value::Number))
        }
    }
}

fn number(word: &str) -> Option<Number> {
    word.strip_prefix(|it: char| it.is_ascii_digit() || "+-.".contains(it))?;
    let word = word.replace('_', "").to_ascii_lowercase();
    let (sign, rest) = word.split_at(usize::from(word.starts_with(['+', '-'])));
    let mut bases = [("0x", 16), ("0b", 2), ("0o", 8), ("0", 8), ("", 10)].into_iter();
    let (digits, base) = bases
        .find_map(|(prefix, base)| {
            Some((
                rest.strip_prefix(prefix).filter(|it| it.starts_with(char::is_alphanumeric))?,
                base,
            ))
        })
        .unwrap_or(("", 10));
    let whole = i128::from_str_radix(&format!("{sign}{digits}"), base).ok();
    whole.and_then(Number::from_i128).or_else(|| Number::from_f64(word.parse().ok()?))
}

struct Reader<'a> {
    events: Events<'a>,
    dialect: Dialect,
    anchors: BTreeMap<usize, Value>,
    line: usize,
    /// The size of the copies for anchors and aliases.
    copied: usize,
}

impl<'a> Reader<'a> {
    fn document(&mut self) -> Result<Value, String> {
        let first = self.value(0)?.unwrap_or_default();
        while self.dialect == Dialect::Flagd
            && let Some(further) = self.value(0)?
        {
            if !further.is_null() {
                return Err("there is a second document".into());
            }
        }
        Ok(first)
    }

    fn event(&mut self) -> Result<Event<'a>, String> {
        let Some((event, line)) = self.events.next() else { return Ok(Event::End) };
        self.line = line;
        event
    }

    /// `None`: the list or the text has ended.
    fn value(&mut self, depth: usize) -> Result<Option<Value>, String> {
        check_depth(depth)?;
        let (anchor, value) = match self.event()? {
            Event::End => return Ok(None),
            Event::Alias(it) => {
                (it, self.anchors.get(&it).ok_or("the alias has no value")?.clone())
            }
            Event::Scalar(scalar, node) => (node.anchor, self.scalar(&scalar, node.tag)?),
            Event::List(node) => {
                let items = std::iter::from_fn(|| self.value(depth + 1).transpose());
                (node.anchor, items.collect::<Result<_, _>>()?)
            }
            Event::Map(node) => (node.anchor, self.entries(depth + 1)?.into()),
        };
        if anchor != 0 {
            self.count(&value, depth)?;
            self.anchors.entry(anchor).or_insert_with(|| value.clone());
        }
        Ok(Some(value))
    }

    fn scalar(&self, scalar: &Scalar<'_>, tag: Option<String>) -> Result<Value, String> {
        let Scalar { text, is_plain } = scalar;
        match tag {
            Some(tag) if tag != "str" => Err("the only supported tag is !!str".into()),
            None if *is_plain => {
                self.dialect.word(text).ok_or_else(|| format!("the number {text} is not finite"))
            }
            _ => Ok(Value::from(&**text)),
        }
    }

    fn entries(&mut self, depth: usize) -> Result<Map<String, Value>, String> {
        let (mut entries, mut merged) = (Map::new(), Map::new());
        let is_flagd = self.dialect == Dialect::Flagd;
        loop {
            let (scalar, tag) = match self.event()? {
                Event::End => return Ok(merged.into_iter().chain(entries).collect()),
                Event::Scalar(scalar, node) => (scalar, node.tag),
                Event::Alias(_) | Event::List(_) | Event::Map(_) => {
                    return Err("a key is not a text".into());
                }
            };
            let key = &*scalar.text;
            if is_flagd && entries.contains_key(key) {
                return Err(format!("the key {key:?} is repeated"));
            }
            if !is_flagd && !self.scalar(&scalar, tag)?.is_string() {
                return Err(format!("the key {key} is not a text: put it in quotes"));
            }
            let value = self.value(depth)?.unwrap_or_default();
            if key != "<<" || !scalar.is_plain {
                entries.insert(key.to_owned(), value);
                continue;
            }
            let maps = if let Value::Array(maps) = value { maps } else { vec![value] };
            for map in maps.into_iter().rev() {
                let Value::Object(map) = map else { return Err("<< merges only maps".into()) };
                if is_flagd { &mut merged } else { &mut entries }.extend(map);
            }
        }
    }

    /// Keeps aliases of aliases from filling the memory or the stack.
    fn count(&mut self, value: &Value, depth: usize) -> Result<(), String> {
        check_depth(depth)?;
        let fields = value.as_object().into_iter().flatten();
        let texts = fields.clone().map(|it| it.0.as_str()).chain(value.as_str());
        self.copied += size_of::<Value>() + texts.map(str::len).sum::<usize>();
        if 16 << 20 < self.copied {
            return Err("the aliases stand for more than 16 MiB".into());
        }
        let mut inner = value.as_array().into_iter().flatten().chain(fields.map(|it| it.1));
        inner.try_for_each(|it| self.count(it, depth + 1))
    }
}

fn check_depth(depth: usize) -> Result<(), &'static str> {
    if 128 < depth { Err("a value is nested more than 128 deep") } else { Ok(()) }
}
