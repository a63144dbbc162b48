//! Turns the keys under some prefixes, and services, into the variables of a program.
//!
//! The variables of a service come from its last instance that is not critical, if there is one. They keep that
//! instance while it is usable, or no other one is.
//!
//! A change is refused if two keys of one prefix get the same name, such as `a-b` and `a_b` with `-sanitize`. So are a
//! NUL byte, `=` in a name, a variable above 128 KiB, and more than 1 MiB in all.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use serde_json::Value;

use crate::data::Data;
use crate::naming;
use crate::source::Source;
use crate::template::instances;
use crate::template::rows::{get, items, text};
use crate::template::text::each_letter;
use crate::template::value::to_bytes;
use crate::template::{Environment, Hindrance, Rendering};

#[derive(Debug, Default)]
pub(crate) struct Variables {
    /// A later prefix wins.
    pub(crate) prefixes: Vec<Prefix>,
    /// They win over the prefixes.
    pub(crate) services: Vec<Service>,
    pub(crate) upcases: bool,
    pub(crate) sanitizes: bool,
    /// Patterns for the guarded variables that keys may set.
    pub(crate) allowed: Vec<String>,
}

#[derive(Debug)]
pub(crate) struct Prefix {
    pub(crate) source: Source,
    /// What stands before the name of each key.
    pub(crate) lead: String,
    pub(crate) format: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Service {
    pub(crate) source: Source,
    pub(crate) tag: Option<String>,
    /// The statuses of the instances that it may choose, as in a template.
    pub(crate) statuses: &'static [&'static str],
    /// One for each of [`FIELDS`].
    pub(crate) formats: Vec<String>,
    /// The row of the instance that the variables have.
    pub(crate) chosen: RefCell<Option<Value>>,
}

/// The variables of a service, with their fields in the API.
pub(crate) const FIELDS: [(&str, &str); 5] =
    [("id", "ID"), ("name", "Service"), ("address", "Address"), ("tag", "Tags"), ("port", "Port")];

impl Service {
    /// Chooses the last usable instance. The chosen one stays while it is usable, or no other one is, because a change
    /// restarts the program. Only the first choice may be an instance that is not usable.
    fn choose(&self, data: &Data) -> Result<(), String> {
        let mut chosen = self.chosen.borrow_mut();
        let mut rows = self.rows(data, self.statuses)?;
        if rows.is_empty() && chosen.is_none() {
            rows = self.rows(data, &["any"])?;
        }
        if rows.is_empty() {
            return data.confirm_empty(&self.source);
        }
        let same = chosen
            .as_ref()
            .and_then(|old| rows.iter().find(|it| node_and_id(it) == node_and_id(old)));
        *chosen = same.or_else(|| rows.last()).cloned();
        Ok(())
    }

    /// The rows of its instances with these statuses.
    fn rows(&self, data: &Data, statuses: &[&str]) -> Result<Vec<Value>, String> {
        let Some(answer) = data.answer(&self.source) else { return Ok(Vec::new()) };
        let tag = self.tag.as_deref().unwrap_or_default();
        let wanted = instances::select(items(&answer.value), tag, statuses, &answer.kept);
        let ports = BTreeMap::from_iter(
            wanted.iter().map(|it| ([text(it, "Node"), text(it, "ID")], get(it, "Port").as_int())),
        );
        let mut rows: Vec<Value> =
            serde_json::from_str(&answer.text).map_err(|it| it.to_string())?;
        rows.retain_mut(|row| {
            let Some(port) = ports.get(&node_and_id(row)).copied() else { return false };
            // The query may name another port than the default one.
            row["Service"]["Port"] = port.into();
            true
        });
        Ok(rows)
    }

    /// The names and values for the chosen instance.
    fn pairs(&self, data: &Data) -> Result<Vec<(String, String)>, String> {
        self.choose(data)?;
        let chosen = self.chosen.borrow();
        let Some(instance) = chosen.as_ref().map(|it| &it["Service"]) else {
            return Ok(Vec::new());
        };
        let service = plain(&instance["Service"]);
        let pair = |((key, field), format): ((&str, &str), &String)| {
            Ok((
                naming::name(format, &[("service", &service), ("key", key)])?,
                plain(&instance[field]),
            ))
        };
        FIELDS.into_iter().zip(&self.formats).map(pair).collect()
    }
}

fn node_and_id(row: &Value) -> [&str; 2] {
    [&row["Node"]["Node"], &row["Service"]["ID"]].map(|it| it.as_str().unwrap_or_default())
}

/// A list is sorted, and joined by commas.
fn plain(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => {
            let mut texts: Vec<_> = items.iter().map(plain).collect();
            texts.sort();
            texts.join(",")
        }
        Value::Bool(_) | Value::Number(_) | Value::Object(_) => value.to_string(),
    }
}

impl Variables {
    pub(crate) fn render(&self, data: &Data) -> Rendering<Environment> {
        let sources = self.prefixes.iter().map(|it| &it.source);
        let sources = sources.chain(self.services.iter().map(|it| &it.source));
        let used: BTreeMap<_, _> =
            sources.map(|it| (it.clone(), data.answer(it).cloned())).collect();
        let missing: Vec<_> =
            used.iter().filter(|it| it.1.is_none()).map(|it| it.0.clone()).collect();
        let result = if missing.is_empty() {
            self.all(data).map_err(Hindrance::Error)
        } else {
            Err(Hindrance::Missing(missing))
        };
        Rendering { result, used }
    }

    /// Names the prefixes without keys, which may be misspelt, and the keys whose names `-sanitize` destroys.
    pub(crate) fn warnings(&self, data: &Data) -> Vec<String> {
        let mut warnings = Vec::new();
        for Prefix { source, .. } in &self.prefixes {
            let Some(pairs) = data.answer(source).map(|it| items(&it.value)) else { continue };
            if pairs.is_empty() {
                warnings.push(format!(
                    "there are no keys under {:?}",
                    source.what.path().unwrap_or_default()
                ));
            }
            let mut keys = pairs.iter().map(|it| text(it, "Key"));
            if let Some(key) = keys.find(|it| self.sanitizes && !it.is_ascii()) {
                warnings.push(format!(
                    "-sanitize keeps only ASCII letters and digits, so {key:?} becomes {}. Rename such keys",
                    self.name(key)
                ));
            }
        }
        warnings
    }

    fn all(&self, data: &Data) -> Result<Environment, String> {
        let mut all = Environment::new();
        for Prefix { source, lead, format } in &self.prefixes {
            let mut paths = BTreeMap::new();
            for pair in data.answer(source).into_iter().flat_map(|it| items(&it.value)) {
                let (path, key) = (text(pair, "Path"), text(pair, "Key"));
                if key.trim().is_empty() || key.ends_with('/') {
                    continue;
                }
                let key = format!("{lead}{key}");
                let name =
                    format.as_ref().map(|it| naming::name(it, &[("key", &key)])).transpose()?;
                let name = self.name(&name.unwrap_or(key));
                let value = to_bytes(text(pair, "Value")).into_owned();
                self.check(&name, &value).map_err(|why| format!("the key {path:?} {why}"))?;
                if let Some(other) = paths.insert(name.clone(), path) {
                    return Err(format!("the keys {other:?} and {path:?} both set {name}"));
                }
                all.insert(name.into(), OsString::from_vec(value));
            }
        }
        for service in &self.services {
            for (name, value) in service.pairs(data)? {
                let name = self.name(&name);
                self.check(&name, value.as_bytes())
                    .map_err(|why| format!("{} {why}", service.source))?;
                all.insert(name.into(), value.into());
            }
        }
        if TOTAL_MAX < all.iter().map(|(name, value)| name.len() + value.len() + 10).sum() {
            return Err("the variables take more than 1 MiB".to_owned());
        }
        Ok(all)
    }

    fn name(&self, key: &str) -> String {
        let name = if self.sanitizes { sanitized(key) } else { key.to_owned() };
        if self.upcases { each_letter(&name, char::to_uppercase) } else { name }
    }

    /// A variable that the system would refuse is found here, while the running program is not yet stopped.
    fn check(&self, name: &str, value: &[u8]) -> Result<(), String> {
        let is_guarded = name == "PATH" || name.starts_with("LD_");
        if is_guarded && !self.allowed.iter().any(|it| crate::settings::matches(it, name)) {
            Err(format!("would set {name}, which chooses the code that runs; -allow permits it"))
        } else if name.contains(['=', '\0']) {
            Err("has = or a NUL byte in its name; -sanitize replaces them".to_owned())
        } else if value.contains(&0) {
            Err("has a NUL byte in its value".to_owned())
        } else if ONE_MAX < name.len() + value.len() + 2 {
            Err("is longer than the 128 KiB that Linux allows for a variable".to_owned())
        } else {
            Ok(())
        }
    }
}

pub(crate) fn sanitized(name: &str) -> String {
    name.replace(|it: char| !it.is_ascii_alphanumeric(), "_")
}

const ONE_MAX: usize = 128 << 10;

/// Half of Linux's usual room for arguments and variables.
const TOTAL_MAX: usize = 1 << 20;
