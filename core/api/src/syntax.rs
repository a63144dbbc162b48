//! Checks the values of keys, and splits configuration files into their settings. `tribune kv` and the web editor
//! share these rules. An error names the line, and quotes no value.

mod dotenv;
mod events;
mod properties;
#[cfg(test)]
mod tests;
mod tree;

use std::collections::BTreeSet;

use tribune_base::{hcl, text};

use crate::v1::flags::{self, flag::Flag};

/// The format of a value.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Format {
    Json,
    Yaml,
    Hcl,
    Properties,
    Dotenv,
    Text,
}

/// One setting of a file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Setting {
    /// Its name after those of the maps around it, with slashes between them.
    pub path: String,
    /// Its value, as the file spells it. A list is JSON.
    pub value: String,
    /// Its line in the file.
    pub line: usize,
}

/// Checks a new value. Its format follows from the name of the key, from its `previous` value, or from its beginning.
pub fn check(key: &str, value: &[u8], previous: Option<&[u8]>) -> Result<(), String> {
    Format::of(key, value, previous).check(key, value)
}

/// Checks a value only if its key is a feature flag.
pub fn check_flag(key: &str, value: &[u8]) -> Result<(), String> {
    if !is_flag(key) {
        return Ok(());
    }
    let checked = flags::text::document(value).and_then(|it| Flag::of(&it).map(drop));
    checked.map_err(|it| format!("Not a valid flag: {}", it.details))
}

/// Whether a key is a feature flag.
pub fn is_flag(key: &str) -> bool {
    key.starts_with(flags::FOLDER) && !key.ends_with('/')
}

/// The settings of a file. `None`: its name stands for no format with settings.
pub fn expand(name: &str, content: &[u8]) -> Option<Result<Vec<Setting>, String>> {
    let split: fn(&str) -> _ = match Format::of_name(name)? {
        Format::Json => |it| tree::settings(events::json(it)?),
        Format::Yaml => |it| tree::settings(events::yaml(it)),
        Format::Properties => |it| properties::settings(it).collect(),
        Format::Dotenv => |it| dotenv::settings(it).collect(),
        Format::Hcl | Format::Text => return None,
    };
    let settings = text::decode(content)
        .map_err(|it| it.to_string())
        .and_then(|it| split(&with_line_feeds(&it)));
    Some(settings.and_then(|it| check_unique(it.iter().cloned().map(Ok)).map(|()| it)))
}

impl Format {
    pub(crate) fn of(key: &str, value: &[u8], previous: Option<&[u8]>) -> Self {
        let earlier = || {
            previous
                .and_then(|it| Self::of_text(it).filter(|format| format.check_syntax(it).is_ok()))
        };
        // Spring Cloud Consul keeps its YAML in the key `data`. Elsewhere, prose can begin like YAML.
        let own = || Self::of_text(value).filter(|it| *it == Self::Json || key.ends_with("/data"));
        match Self::of_name(key) {
            _ if is_flag(key) => own().unwrap_or(Self::Text),
            // A setting such as `app.env` names a stage.
            Some(Self::Dotenv) if !value.contains(&b'=') => Self::Text,
            named => named.or_else(earlier).or_else(own).unwrap_or(Self::Text),
        }
    }

    fn of_name(name: &str) -> Option<Self> {
        Some(match &*name.rsplit_once('.')?.1.to_ascii_lowercase() {
            "json" => Self::Json,
            "yaml" | "yml" => Self::Yaml,
            "hcl" => Self::Hcl,
            "properties" => Self::Properties,
            "env" => Self::Dotenv,
            "conf" | "ctmpl" | "ini" | "json5" | "jsonc" | "jsonl" | "md" | "tmpl" | "toml"
            | "tpl" | "txt" => Self::Text,
            _ => return None,
        })
    }

    /// JSON or YAML, if a text begins like that. `[::1]:80`, `{cipher}…` and `Note: one line` do not.
    fn of_text(value: &[u8]) -> Option<Self> {
        let text = text::decode(value).ok()?;
        let mut signs = text.chars().filter(|it| !it.is_whitespace());
        if matches!((signs.next()?, signs.next()?), ('{' | '[', '"') | ('[', '{')) {
            return Some(Self::Json);
        }
        let mut lines = text
            .lines()
            .map(str::trim)
            .filter(|it| !["", "---"].contains(it) && !it.starts_with('#'));
        let (name, rest) = lines.next()?.split_once(':')?;
        let is_name = name.chars().all(|it| it.is_alphanumeric() || "._-".contains(it));
        (is_name && (rest.is_empty() || rest.starts_with(' ')) && lines.next().is_some())
            .then_some(Self::Yaml)
    }

    pub(crate) fn check(self, key: &str, value: &[u8]) -> Result<(), String> {
        let name = match self {
            Self::Json => "JSON",
            Self::Yaml => "YAML",
            Self::Hcl => "HCL",
            Self::Properties => "a valid .properties file",
            Self::Dotenv => "a valid .env file",
            Self::Text => "text",
        };
        self.check_syntax(value).map_err(|it| format!("Not {name}: {it}"))?;
        check_flag(key, value)
    }

    fn check_syntax(self, value: &[u8]) -> Result<(), String> {
        let text = || match text::decode(value) {
            Ok(_) if value.contains(&0) => {
                Err("line 1: the text is UTF-16 or binary: save it as UTF-8".to_owned())
            }
            Ok(text) => Ok(with_line_feeds(&text)),
            // Java also reads these files as Latin-1.
            Err(_) if self == Self::Properties => {
                Ok(with_line_feeds(&value.iter().copied().map(char::from).collect::<String>()))
            }
            Err(error) => Err(error.to_string()),
        };
        match self {
            Self::Json => events::json(&text()?)?.try_for_each(|it| it.map(drop)),
            Self::Yaml => events::yaml(&text()?).try_for_each(|it| it.map(drop)),
            Self::Hcl => {
                hcl::parse(&text()?, hcl::Format::Hcl).map(drop).map_err(|it| it.to_string())
            }
            Self::Properties => properties::documents(&text()?).try_for_each(check_unique),
            Self::Dotenv => check_unique(dotenv::settings(&text()?)),
            Self::Text => Ok(()),
        }
    }
}

fn with_line_feeds(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

fn check_unique(settings: impl Iterator<Item = Result<Setting, String>>) -> Result<(), String> {
    let mut paths = BTreeSet::new();
    for setting in settings {
        let Setting { path, line, .. } = setting?;
        if let Some(path) = paths.replace(path) {
            return Err(repeated(line, &path));
        }
    }
    Ok(())
}

fn repeated(line: usize, name: &str) -> String {
    format!("line {line}: the key {name:?} is repeated")
}

fn second_document(line: usize) -> String {
    format!("line {line}: a second document begins: give each one its own file")
}
