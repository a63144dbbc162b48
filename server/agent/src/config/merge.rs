//! Merges the settings of all sources: later scalars replace earlier ones, lists are appended, and maps are
//! merged.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use tribune_base::hcl::Outline;

use super::effect::{self, KeyUse};
use super::key::{self, Key, Support};
use super::runtime::{Definition, Unsupported};
use super::schema::Setting;

/// The merged settings of all sources.
#[derive(Clone, Debug, Default)]
pub(crate) struct Settings {
    by_path: BTreeMap<&'static str, Merged>,
    definitions: BTreeMap<&'static str, Vec<Definition>>,
}

/// The origin of a key that no source has set.
pub(crate) const DEFAULTS: &str = "the defaults";

#[derive(Clone, Debug)]
struct Merged {
    /// The last source that has set the value.
    origin: String,
    /// The earlier sources whose values are lost.
    replaced: Vec<String>,
    setting: Setting,
}

impl Settings {
    /// Merges `settings` into the existing ones, with priority over them.
    pub(crate) fn add(
        &mut self,
        source: &str,
        outline: &Outline,
        settings: Vec<(&'static Key, Setting)>,
    ) {
        let at = |line: Option<usize>| {
            line.map_or_else(|| source.to_owned(), |it| format!("{source}:{it}"))
        };
        for (key, setting) in settings {
            // Definitions of services, checks and watches keep their origins, for a reload.
            if key.support != Support::Honoured
                && let Setting::Blocks(blocks) = setting
            {
                let definition =
                    |(n, value)| Definition { origin: at(outline.object_line(key.path, n)), value };
                let definitions = self.definitions.entry(key.path).or_default();
                definitions.extend(blocks.into_iter().enumerate().map(definition));
                continue;
            }
            let (setting, replaced) = match self.by_path.remove(key.path) {
                Some(Merged { origin, mut replaced, setting: before }) => {
                    let merged = merge_settings(before.clone(), setting.clone());
                    replaced.extend((merged == setting && merged != before).then_some(origin));
                    (merged, replaced)
                }
                None => (setting, Vec::new()),
            };
            self.by_path.insert(
                key.path,
                Merged { origin: at(outline.name_line(key.path)), replaced, setting },
            );
        }
    }

    /// Sets a key unless a source has set it.
    pub(crate) fn imply(&mut self, origin: &str, path: &'static str, setting: Setting) {
        let origin = origin.to_owned();
        self.by_path.entry(path).or_insert(Merged { origin, replaced: Vec::new(), setting });
    }

    /// Sets a key, also if a source has set it.
    pub(crate) fn set(&mut self, origin: &str, path: &'static str, setting: Setting) {
        self.by_path.remove(path);
        self.imply(origin, path, setting);
    }

    /// Whether a source has set `path`.
    pub(crate) fn is_set(&self, path: &str) -> bool {
        self.setting(path).is_some()
    }

    /// Returns the last source that has set `path`.
    pub(crate) fn origin(&self, path: &str) -> &str {
        self.by_path.get(path).map_or(DEFAULTS, |it| it.origin.as_str())
    }

    pub(crate) fn flag(&self, path: &str) -> Option<bool> {
        let Setting::Bool(flag) = self.setting(path)? else { panic!("{path} is not a flag") };
        Some(*flag)
    }

    pub(crate) fn int(&self, path: &str) -> Option<i64> {
        let Setting::Int(int) = self.setting(path)? else { panic!("{path} is not a number") };
        Some(*int)
    }

    pub(crate) fn raw(&self, path: &str) -> Option<&Value> {
        let Setting::Raw(value) = self.setting(path)? else { panic!("{path} has a fixed type") };
        Some(value)
    }

    pub(crate) fn float(&self, path: &str) -> Option<f64> {
        let Setting::Float(float) = self.setting(path)? else { panic!("{path} is not a number") };
        Some(*float)
    }

    pub(crate) fn text(&self, path: &str) -> Option<&str> {
        let Setting::Text(text) = self.setting(path)? else { panic!("{path} is not a text") };
        Some(text)
    }

    /// Returns the text at `path`, if it is not empty.
    pub(crate) fn some_text(&self, path: &str) -> Option<&str> {
        self.text(path).filter(|it| !it.is_empty())
    }

    pub(crate) fn span(&self, path: &str) -> Option<Duration> {
        let Setting::Duration(span) = self.setting(path)? else {
            panic!("{path} is not a duration")
        };
        Some(*span)
    }

    pub(crate) fn texts(&self, path: &str) -> Vec<String> {
        let Some(setting) = self.setting(path) else { return Vec::new() };
        let Setting::Texts(texts) = setting else { panic!("{path} is not a list") };
        texts.clone()
    }

    pub(crate) fn text_map(&self, path: &str) -> BTreeMap<String, String> {
        let Some(setting) = self.setting(path) else { return BTreeMap::new() };
        let Setting::TextMap(map) = setting else { panic!("{path} is not a map of texts") };
        map.clone()
    }

    pub(crate) fn span_map(&self, path: &str) -> BTreeMap<String, Duration> {
        let Some(setting) = self.setting(path) else { return BTreeMap::new() };
        let Setting::DurationMap(map) = setting else { panic!("{path} is not a map of durations") };
        map.clone()
    }

    pub(crate) fn blocks(&self, path: &str) -> Option<&[Value]> {
        let Setting::Blocks(blocks) = self.setting(path)? else { panic!("{path} is not a block") };
        Some(blocks)
    }

    pub(crate) fn definitions(&self, path: &str) -> &[Definition] {
        self.definitions.get(path).map_or(&[], Vec::as_slice)
    }

    /// Returns the unsupported keys whose values request something.
    pub(crate) fn unsupported(&self) -> Vec<Unsupported> {
        let single = self.by_path.iter();
        let single = single.filter(|(_, it)| !is_off(&it.setting));
        let single = single.map(|(path, it)| (*path, &it.origin));
        let blocks = self.definitions.iter();
        let blocks = blocks.flat_map(|(path, all)| all.iter().map(|it| (*path, &it.origin)));
        let unsupported = |(path, origin): (&str, &String)| {
            let security = match key::find(path)?.support {
                Support::Honoured | Support::Reloaded | Support::Unneeded => return None,
                Support::Ignored => false,
                Support::Unguarded => true,
            };
            Some(Unsupported { origin: origin.clone(), key: path.to_owned(), security })
        };
        single.chain(blocks).filter_map(unsupported).collect()
    }

    /// Whether the key at `path` has a value that requests something.
    pub(crate) fn is_on(&self, path: &str) -> bool {
        self.setting(path).is_some_and(|it| !is_off(it))
    }

    /// Returns all keys that are set, and then all definitions. `server`: whether the agent is a server.
    pub(crate) fn uses(&self, server: bool) -> Vec<KeyUse> {
        let mut uses = Vec::new();
        for (path, it) in &self.by_path {
            let mut key =
                KeyUse::new(path, effect::shown(path, &it.setting), &it.origin, (self, server));
            key.replaced.clone_from(&it.replaced);
            uses.push(key);
        }
        for (path, all) in &self.definitions {
            for Definition { origin, value } in all {
                let name = ["id", "ID", "name", "Name", "type"].iter().find_map(|it| value.get(it));
                uses.push(KeyUse::new(
                    path,
                    name.cloned().unwrap_or_default(),
                    origin,
                    (self, server),
                ));
            }
        }
        uses
    }

    /// Returns the keys whose changes need a restart, with their values.
    pub(crate) fn fixed(&self) -> BTreeMap<&'static str, Setting> {
        let is_fixed =
            |path: &&str| key::find(path).is_some_and(|it| it.support == Support::Honoured);
        let fixed = self.by_path.iter().filter(|(path, _)| is_fixed(path));
        fixed.map(|(path, it)| (*path, it.setting.clone())).collect()
    }

    fn setting(&self, path: &str) -> Option<&Setting> {
        debug_assert!(key::find(path).is_some_and(|it| it.path == path), "no such key: {path}");
        self.by_path.get(path).map(|it| &it.setting)
    }
}

/// Returns the setting that results if a source sets `after` and an earlier one `before`.
fn merge_settings(before: Setting, after: Setting) -> Setting {
    match (before, after) {
        (Setting::Texts(mut all), Setting::Texts(more)) => {
            all.extend(more);
            Setting::Texts(all)
        }
        (Setting::Blocks(mut all), Setting::Blocks(more)) => {
            all.extend(more);
            Setting::Blocks(all)
        }
        (Setting::TextMap(mut all), Setting::TextMap(more)) => {
            all.extend(more);
            Setting::TextMap(all)
        }
        (Setting::DurationMap(mut all), Setting::DurationMap(more)) => {
            all.extend(more);
            Setting::DurationMap(all)
        }
        (Setting::Raw(mut all), Setting::Raw(more)) => {
            merge(&mut all, more);
            Setting::Raw(all)
        }
        (_, after) => after,
    }
}

/// Merges `more` into `all`, recursively.
fn merge(all: &mut Value, more: Value) {
    match (all, more) {
        (_, Value::Null) => {}
        (Value::Object(all), Value::Object(more)) => {
            for (name, value) in more {
                merge(all.entry(name).or_insert(Value::Null), value);
            }
        }
        (all, more) => *all = more,
    }
}

/// Returns whether the setting requests nothing, so that ignoring it has no consequence.
fn is_off(setting: &Setting) -> bool {
    match setting {
        Setting::Bool(it) => !it,
        Setting::Int(it) => *it <= 0,
        Setting::Float(it) => *it <= 0.0,
        Setting::Text(it) => it.is_empty(),
        Setting::Duration(it) => it.is_zero(),
        Setting::Texts(it) => it.is_empty(),
        Setting::TextMap(it) => it.is_empty(),
        Setting::DurationMap(it) => it.is_empty(),
        Setting::Blocks(it) => it.is_empty(),
        Setting::Raw(it) => is_value_off(it),
    }
}

fn is_value_off(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(it) => !it,
        Value::Number(it) => it.as_f64().is_some_and(|it| it <= 0.0),
        Value::String(it) => it.is_empty(),
        Value::Array(it) => it.iter().all(is_value_off),
        Value::Object(it) => it.values().all(is_value_off),
    }
}

#[cfg(test)]
fn merged(sources: &[Value]) -> Settings {
    let mut settings = Settings::default();
    for (n, source) in sources.iter().enumerate() {
        settings.add(&n.to_string(), &Outline::default(), super::schema::read(source.clone()).0);
    }
    settings
}

#[test]
fn later_scalars_replace_lists_append_and_maps_merge() {
    let settings = merged(&[
        serde_json::json!({
            "node_name": "a", "retry_join": ["x"], "node_meta": { "rack": "1", "row": "1" },
            "service": { "name": "web" },
        }),
        serde_json::json!({
            "node_name": "b", "retry_join": ["y"], "node_meta": { "rack": "2" },
            "service": [{ "name": "db" }], "ports": { "http": 1 },
        }),
    ]);
    assert_eq!((settings.text("node_name"), settings.origin("node_name")), (Some("b"), "1"));
    assert_eq!(settings.texts("retry_join"), ["x", "y"]);
    let meta = settings.text_map("node_meta").into_iter().collect::<Vec<_>>();
    assert_eq!(meta, [("rack".into(), "2".into()), ("row".into(), "1".into())]);
    let origins: Vec<_> = settings.definitions("service").iter().map(|it| &it.origin).collect();
    assert_eq!(origins, ["0", "1"]);
    assert_eq!((settings.int("ports.http"), settings.int("ports.dns")), (Some(1), None));
}

#[test]
fn an_unsupported_key_is_reported_unless_its_value_requests_nothing() {
    let settings = merged(&[serde_json::json!({
        "auto_config": { "enabled": true }, "connect": { "enabled": false },
        "disable_update_check": true, "ports": { "https": -1, "grpc": 8502 },
    })]);
    assert_eq!(unsupported(&settings), [("auto_config", true), ("ports.grpc", false)]);
}

#[test]
fn the_last_source_decides_whether_a_key_is_unsupported() {
    let enabled = |it: bool| serde_json::json!({ "auto_config": { "enabled": it } });
    assert_eq!(unsupported(&merged(&[enabled(true), enabled(false)])), []);
    assert_eq!(unsupported(&merged(&[enabled(false), enabled(true)])), [("auto_config", true)]);
    let settings = merged(&[
        serde_json::json!({ "auto_config": { "enabled": true } }),
        serde_json::json!({ "auto_config": { "intro_token": "" } }),
    ]);
    assert_eq!(unsupported(&settings), [("auto_config", true)]);
}

#[cfg(test)]
fn unsupported(settings: &Settings) -> Vec<(&'static str, bool)> {
    let path = |it: &Unsupported| key::find(&it.key).unwrap().path;
    settings.unsupported().iter().map(|it| (path(it), it.security)).collect()
}
