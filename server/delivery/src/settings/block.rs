//! The blocks of consul-template's configuration files: how their values are spelled.

use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Map, Value};
pub use tribune_base::text::parse_bool as boolean;
use tribune_base::{duration, hcl};
use tribune_client::supervisor::signals;

use crate::progress::Wait;

pub(super) fn items(value: Value) -> Vec<Value> {
    if let Value::Array(items) = value {
        return items;
    }
    Vec::from_iter(Some(value).filter(|it| !it.is_null()))
}

/// The settings of a block that are not yet taken.
#[derive(Debug)]
pub(super) struct Block {
    /// The names of the blocks around it, each with a dot.
    path: String,
    members: Map<String, Value>,
}

pub(super) const SIGNAL: &str = "a signal such as SIGHUP";

pub(super) type Taken<T> = Result<Option<T>, String>;

impl Block {
    pub(super) const fn top(members: Map<String, Value>) -> Self {
        Self { path: String::new(), members }
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.members.contains_key(name)
    }

    pub(super) fn is_text(&self, name: &str) -> bool {
        self.members.get(name).is_some_and(Value::is_string)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn error(&self, name: &str, why: &str) -> String {
        format!("{}{name}: {why}", self.path)
    }

    fn take<T>(
        &mut self,
        name: &str,
        kind: &str,
        read: impl FnOnce(Value) -> Option<T>,
    ) -> Taken<T> {
        let Some(value) = self.members.shift_remove(name).filter(|it| !it.is_null()) else {
            return Ok(None);
        };
        read(value).map(Some).ok_or_else(|| self.error(name, &format!("expected {kind}")))
    }

    /// Takes a value that is written as a text, a number or a flag.
    pub(super) fn parsed<T>(
        &mut self,
        name: &str,
        kind: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Taken<T> {
        self.take(name, kind, |it| parse(&plain(it)?))
    }

    /// An empty text is none.
    pub(super) fn text(&mut self, name: &str) -> Taken<String> {
        Ok(self.take(name, "a text", plain)?.filter(|it| !it.is_empty()))
    }

    pub(super) fn texts(&mut self, name: &str) -> Result<Vec<String>, String> {
        let texts =
            self.take(name, "a list of texts", |it| items(it).into_iter().map(plain).collect());
        Ok(texts?.unwrap_or_default())
    }

    pub(super) fn flag(&mut self, name: &str) -> Taken<bool> {
        self.parsed(name, "true or false", boolean)
    }

    pub(super) fn duration(&mut self, name: &str) -> Taken<Duration> {
        self.parsed(name, "a duration such as \"30s\"", |it| duration::parse(it).ok())
    }

    /// An empty name stands for no signal.
    pub(super) fn signal(&mut self, name: &str) -> Taken<Option<Signal>> {
        self.parsed(name, SIGNAL, |text| match &*text.to_uppercase() {
            "" | "SIGNULL" => Some(None),
            name => signals::parse(name).map(Some),
        })
    }

    /// A text is octal, like a number of HCL that begins with 0.
    pub(super) fn mode(&mut self, name: &str) -> Taken<u32> {
        let mode =
            self.take(name, "an octal mode such as 0644 or \"644\"", |it| match it.as_str() {
                Some(text) => u32::from_str_radix(text, 8).ok().filter(|it| *it <= 0o7777),
                None => it.as_u64().filter(|it| *it <= 0o777).map(|it| it as u32),
            });
        Ok(mode?.filter(|it| *it != 0))
    }

    /// Takes `"min:max"` or a block. The maximum is four times the minimum by default.
    ///
    /// Without a minimum above zero, there is no such setting, as in consul-template. But a wait that is switched off
    /// or is all zero exempts a template from the general one.
    pub(super) fn wait(&mut self) -> Taken<Wait> {
        let is_block = self.members.get("wait").is_some_and(|it| it.is_object() || it.is_array());
        let (min, max) = if is_block {
            let mut block = self.block("wait")?;
            let is_on = block.flag("enabled")? != Some(false);
            let (min, max) = (block.duration("min")?, block.duration("max")?);
            block.finish("", &mut Vec::new())?;
            match min {
                _ if !is_on => return Ok(Some(Wait::default())),
                // consul-template accepts a lower maximum in a block, and then waits for the minimum.
                Some(min) => (min, max.map(|it| it.max(min))),
                None => return Ok(None),
            }
        } else {
            let parse = |it: &str| duration::parse(it.trim()).ok();
            let both = self.parsed("wait", "min[:max], such as \"2s:10s\"", |it| {
                match it.split_once(':') {
                    Some((min, max)) => Some((parse(min)?, Some(parse(max)?))),
                    None => Some((parse(it)?, None)),
                }
            });
            let Some(both) = both? else { return Ok(None) };
            both
        };
        let max = max.unwrap_or_else(|| min.saturating_mul(4));
        if max < min {
            return Err(self.error("wait", "the maximum is less than the minimum"));
        }
        Ok((!min.is_zero() || max.is_zero()).then_some(Wait { min, max }))
    }

    /// A missing block is empty.
    pub(super) fn block(&mut self, name: &str) -> Result<Self, String> {
        let members = self.take(name, "a block", |it| members(hcl::one_block(it)))?;
        Ok(self.inner(name, members.unwrap_or_default()))
    }

    pub(super) fn blocks(&mut self, name: &str) -> Result<Vec<Self>, String> {
        let all: Option<Vec<_>> =
            self.take(name, "blocks", |it| items(it).into_iter().map(members).collect())?;
        Ok(all.into_iter().flatten().map(|it| self.inner(name, it)).collect())
    }

    fn inner(&self, name: &str, members: Map<String, Value>) -> Self {
        Self { path: format!("{}{name}.", self.path), members }
    }

    /// Notes the remaining settings that are in `without_effect`. Any other is an error.
    pub(super) fn finish(
        self,
        without_effect: &str,
        notes: &mut Vec<String>,
    ) -> Result<(), String> {
        for name in self.members.keys() {
            if !without_effect.split_whitespace().any(|it| it == name) {
                return Err(self.error(name, "Tribune has no such setting"));
            }
            notes.push(format!("the setting {}{name} has no effect", self.path));
        }
        Ok(())
    }
}

fn members(value: Value) -> Option<Map<String, Value>> {
    if let Value::Object(members) = value { Some(members) } else { None }
}

fn plain(value: Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

#[test]
fn a_wait_without_a_minimum_leaves_the_general_one_unless_it_is_switched_off() {
    let cases = [
        (r#"wait = "2s""#, Some((2, 8))),
        (r#"wait = "0s:5s""#, None),
        (r#"wait { max = "10s" }"#, None),
        ("wait {}", None),
        (r#"wait = "0s""#, Some((0, 0))),
        (r#"wait { enabled = false, min = "2s" }"#, Some((0, 0))),
        (r#"wait { min = "3s", max = "0s" }"#, Some((3, 3))),
    ];
    let wait =
        |text| Block::top(members(hcl::parse(text, hcl::Format::Hcl).unwrap()).unwrap()).wait();
    for (text, want) in cases {
        assert_eq!(
            wait(text).unwrap().map(|it| (it.min.as_secs(), it.max.as_secs())),
            want,
            "{text}"
        );
    }
    assert!(wait("wait = 5").unwrap_err().starts_with("wait: expected min[:max]"));
}
