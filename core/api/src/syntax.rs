//! Checks the values of keys, and splits configuration files into their settings. `tribune kv` and the web editor
//! share these rules. An error names the line, and quotes no value.
//!
//! Values such as `1.10`, `NO` and `${HOME}` keep their spelling. Several documents in one file are refused, and so are
//! custom YAML tags. YAML may be indented as loosely as Spring and `PyYAML` allow, but a comment needs a space before
//! its `#`. TOML with placeholders, such as `${SIZE}`, only gets a warning if it is valid with numbers in their places.
//! Without a known extension, a value that was JSON or YAML must stay so, and a new value counts as JSON if it begins
//! like JSON. Spring's key `data` can also begin like YAML.

mod dotenv;
pub(crate) mod events;
mod placeholders;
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
    Toml,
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

/// What becomes of a list in a file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ListFormat {
    /// One setting, whose value is JSON.
    Json,
    /// Settings for each item, named as Spring binds them: `hosts[0]`.
    Indexed,
}

/// Checks a new value. Its format follows from the name of the key, from its `previous` value, or from its beginning.
pub fn check(key: &str, value: &[u8], previous: Option<&[u8]>) -> Result<(), String> {
    Format::of(key, value, previous).check(key, value)
}

/// Checks TOML as it is after its program has replaced something like `${SIZE}` or `{{ range }}`. `None`: the key has
/// another format.
pub fn check_filled_toml(key: &str, value: &[u8]) -> Option<Result<(), String>> {
    let is_toml =
        !is_flag(key) && Format::of_name(key) == Some(Format::Toml) && !value.contains(&0);
    let text = Format::Toml.text(value).ok().filter(|_| is_toml)?;
    Some(Format::Toml.check(key, placeholders::filled(&text).as_bytes()))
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

/// Whether a key is a feature flag that is `false` for all callers, or disabled.
pub fn is_flag_off(key: &str, value: &[u8]) -> bool {
    is_flag(key)
        && flags::text::document(value).is_ok_and(|it| Flag::of(&it).is_ok_and(flags::edit::is_off))
}

/// The settings of a file. `None`: its name stands for no format with settings.
pub fn expand(
    name: &str,
    content: &[u8],
    lists: ListFormat,
) -> Option<Result<Vec<Setting>, String>> {
    let format = Format::of_name(name)?;
    let split: fn(&str, ListFormat) -> _ = match format {
        Format::Json => |it, lists| tree::settings(events::json(it)?, lists),
        Format::Yaml => |it, lists| tree::settings(events::yaml(it), lists),
        Format::Properties => |it, _| properties::settings(it),
        Format::Dotenv => |it, _| dotenv::settings(it).collect(),
        Format::Hcl | Format::Toml | Format::Text => return None,
    };
    let settings = format.text(content).and_then(|it| split(&it, lists));
    Some(settings.and_then(|it| check_unique(&it).map(|()| it)))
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
            "toml" => Self::Toml,
            "conf" | "ctmpl" | "ini" | "json5" | "jsonc" | "jsonl" | "md" | "tmpl" | "tpl"
            | "txt" => Self::Text,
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
            Self::Toml => "TOML",
            Self::Properties => "a valid .properties file",
            Self::Dotenv => "a valid .env file",
            Self::Text => "a finished text",
        };
        self.check_syntax(value).map_err(|it| format!("Not {name}: {it}"))?;
        check_flag(key, value)
    }

    fn check_syntax(self, value: &[u8]) -> Result<(), String> {
        if self == Self::Text {
            return text::decode(value).map_or(Ok(()), |it| self.check_merged(&it));
        }
        if value.contains(&0) && text::decode(value).is_ok() {
            return Err("line 1: the text is UTF-16 or binary: save it as UTF-8".to_owned());
        }
        let text = self.text(value)?;
        match self {
            Self::Json => events::check(events::json(&text)?),
            Self::Yaml => events::check(events::yaml(&text)),
            Self::Hcl => hcl::parse(&text, hcl::Format::Hcl).map(drop).map_err(|it| it.to_string()),
            Self::Toml => check_toml(&text),
            Self::Properties => {
                properties::documents(&text)?.iter().try_for_each(|it| check_unique(it))
            }
            Self::Dotenv => check_unique(&dotenv::settings(&text).collect::<Result<Vec<_>, _>>()?),
            Self::Text => Ok(()),
        }
    }

    /// The text of a file, with line feeds.
    fn text(self, content: &[u8]) -> Result<String, String> {
        let text = text::decode(content).map_err(|it| it.to_string())?;
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        self.check_merged(&text).map(|()| text)
    }

    /// Looks for git's conflict markers. Prose can have a line that resembles one, so a plain text needs both.
    fn check_merged(self, text: &str) -> Result<(), String> {
        let find = |marker: &str| {
            let is_marker = |it: &str| it.split(' ').next() == Some(marker);
            text.lines().position(is_marker)
        };
        let (opening, closing) = (find("<<<<<<<"), find(">>>>>>>"));
        let found = if self == Self::Text { closing.and(opening) } else { opening.or(closing) };
        let Some(n) = found else { return Ok(()) };
        Err(format!("line {}: git has left a conflict marker: finish the merge", n + 1))
    }
}

fn check_toml(text: &str) -> Result<(), String> {
    let Err(error) = toml::de::DeTable::parse(text) else { return Ok(()) };
    let before = error.span().and_then(|it| text.get(..it.start)).unwrap_or_default();
    Err(format!("line {}: {}", before.split('\n').count(), error.message()))
}

fn check_unique(settings: &[Setting]) -> Result<(), String> {
    let mut paths = BTreeSet::new();
    for Setting { path, line, .. } in settings {
        if !paths.insert(path) {
            return Err(format!("line {line}: {}", repeated(path)));
        }
    }
    Ok(())
}

fn repeated(name: &str) -> String {
    format!("the key {name:?} is repeated")
}

fn second_document(line: usize) -> String {
    format!("line {line}: a second document begins: give each one its own file")
}
