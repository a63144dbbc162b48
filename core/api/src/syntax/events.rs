//! YAML and JSON as one stream of events, in which scalars keep their spelling.

use std::borrow::Cow;
use std::collections::BTreeSet;

use granit_parser::{Event as YamlEvent, Parser, ScalarStyle};
use serde::de::IgnoredAny;
use serde_json::Deserializer;

/// The events or the first error, each with its line.
pub(crate) type Events<'a> = Box<dyn Iterator<Item = (Result<Event<'a>, String>, usize)> + 'a>;

/// The documents of a text follow each other like the items of a list.
pub(crate) enum Event<'a> {
    Scalar(Scalar<'a>, NodeProperties),
    /// The items follow, and then `End`.
    List(NodeProperties),
    /// Keys and values follow in turn, and then `End`.
    Map(NodeProperties),
    End,
    /// Stands for the node with this anchor.
    Alias(usize),
}

pub(crate) struct Scalar<'a> {
    pub(crate) text: Cow<'a, str>,
    /// Whether it has no quotes, and so may stand for a number, a boolean or null.
    pub(crate) is_plain: bool,
}

/// What YAML can write before a node.
#[derive(Default)]
pub(crate) struct NodeProperties {
    /// Zero: it has none.
    pub(crate) anchor: usize,
    /// Without its leading `!` or `!!`.
    pub(crate) tag: Option<String>,
}

pub(super) const DEPTH_MAX: usize = 128;

/// A repeated key is an error.
pub(super) fn yaml(text: &str) -> Events<'_> {
    checked(unchecked_yaml(text))
}

/// Like the parsers of Python, Java and Go, this accepts less indentation than YAML 1.2 asks for.
pub(crate) fn unchecked_yaml(text: &str) -> Events<'_> {
    let options = granit_parser::options! { bom_inside_document_as_content: true, block_scalar_eof_without_line_feed: true };
    Box::new(Parser::new_from_str_with_options(text, options).filter_map(|it| match it {
        Ok((event, span)) => Some((Ok(converted(event)?), span.start.line())),
        Err(error) => Some((Err(error.info()), error.marker().line())),
    }))
}

/// `None`: the event only marks the bounds of a document.
#[allow(clippy::wildcard_enum_match_arm, reason = "the parser may add variants")]
fn converted(event: YamlEvent<'_>) -> Option<Event<'_>> {
    let properties = NodeProperties {
        anchor: event.anchor_id().unwrap_or_default(),
        tag: event.tag().map(|it| it.suffix().to_owned()),
    };
    Some(match event {
        YamlEvent::Scalar { value, style, .. } => {
            let is_plain = matches!(style, ScalarStyle::Plain { .. });
            let text = if style.is_omitted() { "".into() } else { value };
            Event::Scalar(Scalar { text, is_plain }, properties)
        }
        YamlEvent::SequenceStart { .. } => Event::List(properties),
        YamlEvent::MappingStart { .. } => Event::Map(properties),
        YamlEvent::SequenceEnd { .. } | YamlEvent::MappingEnd { .. } => Event::End,
        YamlEvent::Alias { anchor_id, .. } => Event::Alias(anchor_id),
        _ => return None,
    })
}

/// `serde_json` checks the text. Its values would lose the spelling of numbers, and repeated keys.
pub(super) fn json(text: &str) -> Result<Events<'_>, String> {
    if let Err(error) = serde_json::from_str::<IgnoredAny>(text) {
        let why = common_mistake(text, &error).map_or_else(|| reason(&error), str::to_owned);
        return Err(format!("line {}: {why}", error.line()));
    }
    let (mut rest, mut line) = (text, 1);
    let scalar =
        |text, is_plain| Event::Scalar(Scalar { text, is_plain }, NodeProperties::default());
    Ok(checked(Box::new(std::iter::from_fn(move || {
        let (gap, token) = rest.split_at(rest.find(|it| !" \t\n,:".contains(it))?);
        line += gap.matches('\n').count();
        let (event, len) = match token.as_bytes()[0] {
            b'{' => (Event::Map(NodeProperties::default()), 1),
            b'[' => (Event::List(NodeProperties::default()), 1),
            b'}' | b']' => (Event::End, 1),
            b'"' => {
                let mut strings = Deserializer::from_str(token).into_iter::<String>();
                match strings.next()? {
                    Ok(it) => (scalar(it.into(), false), strings.byte_offset()),
                    Err(error) => return Some((Err(reason(&error)), line)),
                }
            }
            _ => {
                let len = token.find(|it| " \t\n,]}".contains(it)).unwrap_or(token.len());
                (scalar(token[..len].into(), true), len)
            }
        };
        rest = &token[len..];
        Some((Ok(event), line))
    }))))
}

fn reason(error: &serde_json::Error) -> String {
    error.to_string().split(" at line ").next().unwrap_or_default().to_owned()
}

/// Names what JavaScript and the settings of editors allow, and JSON does not.
fn common_mistake(text: &str, error: &serde_json::Error) -> Option<&'static str> {
    let earlier_lines = text.split_inclusive('\n').take(error.line().checked_sub(1)?);
    let at = earlier_lines.map(str::len).sum::<usize>() + error.column().checked_sub(1)?;
    let (before, rest) = text.split_at_checked(at).filter(|_| error.is_syntax())?;
    if rest.starts_with(['}', ']']) && before.trim_end().ends_with(',') {
        return Some("a comma follows the last item, which JSON does not allow");
    }
    ["//", "/*", "#"].iter().any(|it| rest.starts_with(it)).then_some("JSON allows no comments")
}

/// A map that has not ended.
#[derive(Default)]
struct OpenMap<'a> {
    keys: BTreeSet<Cow<'a, str>>,
    expects_value: bool,
}

fn checked<'a>(events: Events<'a>) -> Events<'a> {
    // `None` stands for a list.
    let mut open = Vec::<Option<OpenMap<'a>>>::new();
    let mut check = move |event: Event<'a>| {
        if let Event::End = event {
            open.pop();
        } else if let Some(Some(map)) = open.last_mut() {
            map.expects_value = !map.expects_value;
            if let Event::Scalar(Scalar { text: key, .. }, _) = &event
                && map.expects_value
                && key != "<<"
                && !map.keys.insert(key.clone())
            {
                return Err(super::repeated(key));
            }
        }
        if matches!(event, Event::Map(_) | Event::List(_)) {
            open.push(matches!(event, Event::Map(_)).then(OpenMap::default));
        }
        if DEPTH_MAX < open.len() {
            return Err(format!("a value is nested more than {DEPTH_MAX} deep"));
        }
        Ok(event)
    };
    Box::new(events.map(move |(event, line)| (event.and_then(&mut check), line)))
}

/// Reads all events, for their first error.
pub(super) fn check(events: Events<'_>) -> Result<(), String> {
    for (event, line) in events {
        event.map_err(|why| format!("line {line}: {why}"))?;
    }
    Ok(())
}
