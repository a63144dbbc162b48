//! Reads the blocks and values of a scenario file, and gives each mistake its line.

use serde_json::{Map, Value};
use tribune_base::duration;
use tribune_base::hcl::Outline;
use tribune_base::rng::Rng;
use tribune_base::time::Duration;

/// Why a scenario cannot run.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Mistake {
    /// The line in the file, counted from 1.
    pub line: Option<usize>,
    /// What is wrong.
    pub cause: String,
}

/// A block, or the whole file.
#[derive(Clone, Debug)]
pub(super) struct Block<'a> {
    outline: &'a Outline,
    /// The names and labels that lead to it, joined by dots.
    path: String,
    pub(super) line: usize,
    pub(super) members: Map<String, Value>,
}

/// Ranges of durations. A seed draws one of them, and a duration in it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Span(Vec<(Duration, Duration)>);

impl Mistake {
    pub(super) fn at(line: usize, cause: impl Into<String>) -> Self {
        Self { line: Some(line), cause: cause.into() }
    }

    pub(super) fn of_file(cause: impl Into<String>) -> Self {
        Self { line: None, cause: cause.into() }
    }
}

impl<'a> Block<'a> {
    pub(super) const fn root(outline: &'a Outline, members: Map<String, Value>) -> Self {
        Self { outline, path: String::new(), line: 1, members }
    }

    /// The line of a member, which may be a path.
    pub(super) fn line_of(&self, name: &str) -> usize {
        let lines = self.outline.name_lines(&self.path_to(name));
        lines.into_iter().find(|it| self.line <= *it).unwrap_or(self.line)
    }

    pub(super) fn mistake(&self, name: &str, cause: &str) -> Mistake {
        Mistake::at(self.line_of(name), format!("{name} {cause}"))
    }

    pub(super) fn missing(&self, name: &str) -> Mistake {
        Mistake::at(self.line, format!("this block needs {name}"))
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.members.contains_key(name)
    }

    /// Refuses all members but these.
    pub(super) fn allow(&self, names: &[&str]) -> Result<(), Mistake> {
        match self.members.keys().find(|it| !names.contains(&it.as_str())) {
            Some(name) => {
                Err(self.mistake(name, &format!("is not known here. Known: {}", names.join(", "))))
            }
            None => Ok(()),
        }
    }

    /// Returns the only one of `names` that the block has.
    pub(super) fn one_of(&self, names: &[&'static str]) -> Result<&'static str, Mistake> {
        let present: Vec<_> = names.iter().copied().filter(|it| self.has(it)).collect();
        match present[..] {
            [] => Err(self.missing(&format!("one of: {}", names.join(", ")))),
            [name] => Ok(name),
            [first, second, ..] => {
                Err(self.mistake(second, &format!("needs a block of its own, beside {first}")))
            }
        }
    }

    pub(super) fn text(&self, name: &str) -> Result<Option<&str>, Mistake> {
        let wrong = || self.mistake(name, "must be a text in quotes");
        self.members.get(name).map(|it| it.as_str().ok_or_else(wrong)).transpose()
    }

    pub(super) fn required_text(&self, name: &str) -> Result<&str, Mistake> {
        self.text(name)?.ok_or_else(|| self.missing(name))
    }

    /// Reads a text, or a list of texts.
    pub(super) fn texts(&self, name: &str) -> Result<Vec<&str>, Mistake> {
        let wrong = || self.mistake(name, "must be a text in quotes, or a list of texts");
        items(self.members.get(name)).iter().map(|it| it.as_str().ok_or_else(wrong)).collect()
    }

    pub(super) fn flag(&self, name: &str) -> Result<bool, Mistake> {
        let wrong = || self.mistake(name, "must be true or false");
        self.members.get(name).map_or(Ok(false), |it| it.as_bool().ok_or_else(wrong))
    }

    /// Reads a duration of at least `min`.
    pub(super) fn duration(&self, name: &str, min: Duration) -> Result<Option<Duration>, Mistake> {
        let value = self.members.get(name);
        value.map(|it| self.parse_duration(name, it.as_str(), min)).transpose()
    }

    /// Reads a duration, a range such as `5s..20s`, or a list of these.
    pub(super) fn span(&self, name: &str, min: Duration) -> Result<Option<Span>, Mistake> {
        let mut ranges = Vec::new();
        for item in items(self.members.get(name)) {
            let ends = item.as_str().map(|it| it.split_once("..").unwrap_or((it, it)));
            let low = self.parse_duration(name, ends.map(|it| it.0), min)?;
            let high = self.parse_duration(name, ends.map(|it| it.1), min)?;
            if high < low {
                return Err(self.mistake(name, "must name the shorter duration first"));
            }
            ranges.push((low, high));
        }
        Ok((!ranges.is_empty()).then_some(Span(ranges)))
    }

    /// Returns the blocks `name { … }`.
    pub(super) fn blocks(&self, name: &str) -> Result<Vec<Self>, Mistake> {
        let mut all = Vec::new();
        for (number, item) in items(self.members.get(name)).iter().enumerate() {
            let wrong = || self.mistake(name, &format!("must be a block: {name} {{ … }}"));
            all.push(self.child(name, number, item).ok_or_else(wrong)?);
        }
        Ok(all)
    }

    /// Returns the blocks `name "label" { … }` with their labels, in the order of the file.
    pub(super) fn labelled(&self, name: &str) -> Result<Vec<(String, Self)>, Mistake> {
        let wrong = || self.mistake(name, &format!("needs a name: {name} \"NAME\" {{ … }}"));
        let mut all: Vec<(String, Self)> = Vec::new();
        for group in items(self.members.get(name)) {
            for (label, blocks) in
                group.as_object().filter(|it| !it.is_empty()).ok_or_else(wrong)?
            {
                for item in items(Some(blocks)) {
                    let number = all.iter().filter(|it| it.0 == *label).count();
                    let block = self.child(&format!("{name}.{label}"), number, item);
                    all.push((label.clone(), block.ok_or_else(wrong)?));
                }
            }
        }
        all.sort_by_key(|it| it.1.line);
        Ok(all)
    }

    /// Like [`labelled`](Self::labelled), for labels that are distinct names.
    pub(super) fn named(&self, name: &str) -> Result<Vec<(String, Self)>, Mistake> {
        let all = self.labelled(name)?;
        for (number, (label, block)) in all.iter().enumerate() {
            check_name(label, block.line)?;
            if all[..number].iter().any(|it| it.0 == *label) {
                return Err(Mistake::at(block.line, format!("{name} {label} is defined twice")));
            }
        }
        Ok(all)
    }

    /// Reads the name of one of `all`, and returns its position.
    pub(super) fn choice(
        &self,
        name: &str,
        all: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<Option<usize>, Mistake> {
        let Some(wanted) = self.text(name)? else { return Ok(None) };
        position(wanted, all, self.line_of(name)).map(Some)
    }

    fn child(&self, name: &str, number: usize, value: &Value) -> Option<Self> {
        let path = self.path_to(name);
        let line = self.outline.object_line(&path, number).unwrap_or_else(|| self.line_of(name));
        Some(Self { outline: self.outline, path, line, members: value.as_object()?.clone() })
    }

    fn path_to(&self, name: &str) -> String {
        if self.path.is_empty() { name.to_owned() } else { format!("{}.{name}", self.path) }
    }

    fn parse_duration(
        &self,
        name: &str,
        text: Option<&str>,
        min: Duration,
    ) -> Result<Duration, Mistake> {
        let Some(time) = text.and_then(|it| duration::parse(it.trim()).ok()) else {
            return Err(self.mistake(name, "must be a duration with its unit, such as \"30s\""));
        };
        if time < min || super::LENGTH_MAX < time {
            let [min, max] = [min, super::LENGTH_MAX].map(duration::format);
            return Err(self.mistake(name, &format!("must be between {min} and {max}")));
        }
        Ok(time)
    }
}

impl Span {
    pub(super) fn exactly(time: Duration) -> Self {
        Self(vec![(time, time)])
    }

    /// The result has whole milliseconds, unless the file has finer ones.
    pub(super) fn draw(&self, rng: &mut Rng) -> Duration {
        let (low, high) = self.0[rng.below(self.0.len() as u64) as usize];
        low + Duration::from_millis(rng.below((high - low).as_millis() as u64 + 1))
    }

    pub(super) fn longest(&self) -> Duration {
        self.0.iter().map(|it| it.1).max().unwrap_or_default()
    }
}

/// Names are parts of DNS names, paths and selectors.
pub(super) fn check_name(name: &str, line: usize) -> Result<(), Mistake> {
    let is_allowed = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit() || "-_".contains(it);
    if (1..=40).contains(&name.len()) && name.chars().all(is_allowed) {
        return Ok(());
    }
    Err(Mistake::at(line, format!("the name {name:?} must have 1 to 40 of a-z, 0-9, - and _")))
}

/// Returns the position of `wanted` among `all`.
pub(super) fn position(
    wanted: &str,
    all: impl IntoIterator<Item = impl AsRef<str>>,
    line: usize,
) -> Result<usize, Mistake> {
    let all: Vec<_> = all.into_iter().map(|it| it.as_ref().to_owned()).collect();
    let known = if all.is_empty() { "none".to_owned() } else { all.join(", ") };
    let unknown = || Mistake::at(line, format!("{wanted:?} is not known here. Known: {known}"));
    all.iter().position(|it| it == wanted).ok_or_else(unknown)
}

fn items(value: Option<&Value>) -> &[Value] {
    match value {
        None => &[],
        Some(Value::Array(items)) => items,
        Some(one) => std::slice::from_ref(one),
    }
}
