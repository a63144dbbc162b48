//! YAML and JSON as one stream of events, in which scalars keep their spelling and a repeated key is an error.

use std::borrow::Cow;
use std::collections::BTreeSet;

use saphyr_parser::{Event, Parser, ScalarStyle};
use serde::de::IgnoredAny;
use serde_json::Deserializer;

/// An event with its line.
pub(super) type Item<'a> = Result<(Event<'a>, usize), String>;
pub(super) type Events<'a> = Box<dyn Iterator<Item = Item<'a>> + 'a>;

pub(super) const DEPTH_MAX: usize = 128;

pub(super) fn yaml(text: &str) -> Events<'_> {
    checked(Parser::new_from_str(text).map(|it| match it {
        Ok((event, span)) => Ok((event, span.start.line())),
        Err(error) => Err(format!("line {}: {}", error.marker().line(), error.info())),
    }))
}

/// `serde_json` checks the text. Its values would lose the spelling of numbers, and repeated keys.
pub(super) fn json(text: &str) -> Result<Events<'_>, String> {
    serde_json::from_str::<IgnoredAny>(text).map_err(|it| json_error(&it, it.line()))?;
    let (mut rest, mut line) = (text, 1);
    Ok(checked(std::iter::from_fn(move || {
        let (gap, token) = rest.split_at(rest.find(|it| !" \t\n,:".contains(it))?);
        line += gap.matches('\n').count();
        let (event, len) = match token.as_bytes()[0] {
            b'{' => (Event::MappingStart(0, None), 1),
            b'}' => (Event::MappingEnd, 1),
            b'[' => (Event::SequenceStart(0, None), 1),
            b']' => (Event::SequenceEnd, 1),
            b'"' => {
                let mut strings = Deserializer::from_str(token).into_iter::<String>();
                match strings.next()? {
                    Ok(it) => (
                        Event::Scalar(it.into(), ScalarStyle::DoubleQuoted, 0, None),
                        strings.byte_offset(),
                    ),
                    Err(error) => return Some(Err(json_error(&error, line))),
                }
            }
            _ => {
                let len = token.find(|it| " \t\n,]}".contains(it)).unwrap_or(token.len());
                (Event::Scalar(token[..len].into(), ScalarStyle::Plain, 0, None), len)
            }
        };
        rest = &token[len..];
        Some(Ok((event, line)))
    })))
}

fn json_error(error: &serde_json::Error, line: usize) -> String {
    format!("line {line}: {}", error.to_string().split(" at line ").next().unwrap_or_default())
}

/// A map that has not ended.
#[derive(Default)]
struct OpenMap<'a> {
    keys: BTreeSet<Cow<'a, str>>,
    expects_value: bool,
}

fn checked<'a>(events: impl Iterator<Item = Item<'a>> + 'a) -> Events<'a> {
    // `None` stands for a list.
    let mut open = Vec::<Option<OpenMap<'a>>>::new();
    Box::new(events.map(move |item| {
        let (event, line) = item?;
        if matches!(event, Event::MappingEnd | Event::SequenceEnd) {
            open.pop();
        } else if let Some(Some(map)) = open.last_mut() {
            map.expects_value = !map.expects_value;
            if let Event::Scalar(key, ..) = &event
                && map.expects_value
                && key != "<<"
                && !map.keys.insert(key.clone())
            {
                return Err(super::repeated(line, key));
            }
        }
        if matches!(event, Event::MappingStart(..) | Event::SequenceStart(..)) {
            open.push(matches!(event, Event::MappingStart(..)).then(OpenMap::default));
        }
        if DEPTH_MAX < open.len() {
            return Err(format!("line {line}: a value is nested more than {DEPTH_MAX} deep"));
        }
        Ok((event, line))
    }))
}
