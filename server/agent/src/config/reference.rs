//! Generates the book's page of configuration keys.
//!
//! `reference.txt` has sections with rows of the form `KEYS | DEFAULT | MEANING`. A default in backticks is a value
//! in HCL, which a test compares with the real one.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use super::key::{self, KEYS, Key, Kind, Support};
use super::{Gossip, Host, Sources, effect};
use tribune_golden::{check_page, table};

#[test]
fn the_page_of_configuration_keys_is_current() {
    let mut page = INTRODUCTION.to_owned();
    for (title, rows) in sections() {
        page += &format!("\n## {title}\n");
        page += &table(["Key", "Type", "Default", "Meaning"], rows.iter().map(Row::cells));
    }
    let mut by_reason = BTreeMap::<_, Vec<_>>::new();
    for key in KEYS.iter().filter(|it| !is_applied(it)) {
        let keys = by_reason.entry(effect::reason(key.path).unwrap()).or_default();
        keys.push(format!("`{}`", key.path));
    }
    let mut rows: Vec<_> =
        by_reason.into_iter().map(|(why, keys)| [keys.join(", "), why.to_owned()]).collect();
    rows.sort();
    page += WITHOUT_EFFECT;
    page += &table(["Keys", "Reason"], rows);
    check_page("configuration.md", "server/agent/src/config/key.rs and reference.txt", &page);
}

#[test]
fn each_key_with_an_effect_has_one_row() {
    let listed: Vec<_> = sections().flat_map(|it| it.1).flat_map(|it| it.keys).collect();
    let count = |key: &Key| listed.iter().filter(|it| it.path == key.path).count();
    let wrong: Vec<_> = KEYS.iter().filter(|it| count(it) != usize::from(is_applied(it))).collect();
    assert!(wrong.is_empty(), "correct reference.txt for {wrong:#?}");
}

#[test]
fn setting_a_key_to_its_documented_default_changes_nothing() {
    let mut wrong = Vec::new();
    for row in sections().flat_map(|it| it.1) {
        let Some(value) = row.default.strip_prefix('`').and_then(|it| it.strip_suffix('`')) else {
            continue;
        };
        let paths = row.keys.iter().map(|it| it.path);
        wrong.extend(paths.filter(|it| effective(it, Some(value)) != effective(it, None)));
    }
    assert_eq!(wrong, [""; 0]);
    assert_ne!(effective("backup.retain", Some("29")), effective("backup.retain", None));
}

struct Row {
    keys: Vec<&'static Key>,
    default: &'static str,
    meaning: &'static str,
}

impl Row {
    fn parse(line: &'static str) -> Self {
        let cells: Vec<_> = line.split('|').map(str::trim).collect();
        let [paths, default, meaning] = cells[..] else { panic!("not three cells: {line}") };
        let find = |path| key::find(path).unwrap_or_else(|| panic!("no such key: {path}"));
        let keys: Vec<_> = paths.split(' ').map(find).collect();
        assert!(keys.iter().all(|it| it.kind == keys[0].kind), "different types: {line}");
        Self { keys, default, meaning }
    }

    fn cells(&self) -> [String; 4] {
        let mark = |key: &Key| if key.support == Support::Reloaded { "&nbsp;↻" } else { "" };
        let names: Vec<_> =
            self.keys.iter().map(|it| format!("`{}`{}", it.path, mark(it))).collect();
        let kind = match self.keys[0].kind {
            Kind::Bool => "boolean",
            Kind::Int | Kind::Uint => "integer",
            Kind::Float => "number",
            Kind::Text => "string",
            Kind::Duration => "duration",
            Kind::Texts => "list",
            Kind::TextMap | Kind::DurationMap => "map",
            Kind::Blocks | Kind::Raw => "blocks",
        };
        [&names.join("<br>"), kind, self.default, self.meaning].map(str::to_owned)
    }
}

fn sections() -> impl Iterator<Item = (&'static str, Vec<Row>)> {
    include_str!("reference.txt").split("\n\n").map(|section| {
        let (title, rows) = section.split_once('\n').unwrap();
        (title.trim_start_matches("# "), rows.lines().map(Row::parse).collect())
    })
}

fn is_applied(key: &Key) -> bool {
    matches!(key.support, Support::Honoured | Support::Reloaded)
}

/// Describes the configuration in which `path` has this value, without the records of which keys were set.
fn effective(path: &str, value: Option<&str>) -> String {
    let mut sources = Sources::new(None);
    let others = PREREQUISITES.into_iter().filter(|it| it.0 != path);
    for (path, value) in others.chain(value.map(|it| (path, it))) {
        let ends = " }".repeat(path.matches('.').count());
        sources.fragment(&format!("{} = {value}{ends}", path.replace('.', " { ")));
    }
    let host =
        Host { name: "vm".into(), v4: [Ipv4Addr::new(10, 0, 0, 7)].into(), ..Host::default() };
    let mut config = sources.build(&host).unwrap();
    config.keys.clear();
    config.fixed.clear();
    (config.acl.is_explicit, config.acl.keeps_default) = (true, false);
    let (lan, wan) = (tribune_gossip::Config::lan("dc1"), tribune_gossip::Config::wan());
    let lan = config.gossip_lan.applied_to(lan, config.join.reconnect_timeout.take());
    let wan = config.gossip_wan.applied_to(wan, config.join.reconnect_timeout_wan.take());
    [config.gossip_lan, config.gossip_wan] = [Gossip::default(); 2];
    format!("{config:?} {lan:?} {wan:?}")
}

/// Settings without which other keys would have no effect.
const PREREQUISITES: [(&str, &str); 12] = [
    ("data_dir", "\"/nowhere\""),
    ("server", "true"),
    ("acl.enabled", "true"),
    ("backup.command", "\"true\""),
    ("backup.directory", "\"/nowhere\""),
    ("containers.enabled", "true"),
    ("log_file", "\"/nowhere\""),
    ("enable_syslog", "true"),
    ("limits.rpc_rate", "1"),
    ("limits.request_limits.mode", "\"enforcing\""),
    ("limits.per_address.mode", "\"enforcing\""),
    ("limits.per_token.mode", "\"enforcing\""),
];

const INTRODUCTION: &str = "# Configuration keys

A dot stands for a block: `ports.http` is written `ports { http = 8500 }`. A duration is a string such as `\"1m30s\"`.
Lists and maps contain strings. `-dev` changes several defaults.

A [reload](../configuration.md#change-a-running-agent) applies the keys with ↻. The others need a restart.
";

const WITHOUT_EFFECT: &str = "
## Keys without an effect

These keys of Consul are known. The agent [reports each one](../configuration.md#see-what-each-key-does) that is set.
";
