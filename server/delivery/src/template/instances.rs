//! The instances that the function `service` returns.

use std::sync::Arc;

use gotmpl::Value;
use tribune_api::balance::{Condition, InstanceState, Rules, TagAndPort, Weights};

use super::rows::{get, items, text};
use crate::kept::Kept;

/// Those of `all` that have one of the `statuses`, and the tag or the named port. Kept ones count as passing.
pub(crate) fn select(all: &[Value], tag: &str, statuses: &[&str], kept: &Kept) -> Vec<Value> {
    let is_kept = |it: &Value| kept.contains(text(it, "Node"), text(it, "ID"));
    // A mass failure keeps only critical instances.
    let fails_open = all.iter().any(|it| is_kept(it) && text(it, "Status") == "warning");
    let state = |it: &Value| InstanceState {
        condition: condition(it),
        weights: Weights::default(),
        is_in_mass_failure: is_kept(it),
        fails_open,
    };
    let mut wanted: Vec<_> = all.iter().filter_map(|it| with_wanted_port(it, tag)).collect();
    let rules = Rules::new(true, wanted.iter().map(state));
    wanted.retain(|it| {
        statuses.contains(&"any")
            || statuses.contains(&text(it, "Status"))
            || statuses.contains(&"passing") && rules.judge(state(it)).is_usable()
    });
    wanted
}

fn condition(instance: &Value) -> Condition {
    let is_failed_agent =
        |it: &Value| text(it, "CheckID") == "serfHealth" && text(it, "Status") == "critical";
    match text(instance, "Status") {
        "passing" => Condition::Passing,
        "warning" => Condition::Warning,
        "maintenance" => Condition::Maintenance,
        _ if items(get(instance, "Checks")).iter().any(is_failed_agent) => Condition::AgentFailed,
        _ => Condition::Critical,
    }
}

/// The instance with the port that a tag such as `admin.port` names. `None`: it has neither the tag nor that port.
fn with_wanted_port(instance: &Value, tag: &str) -> Option<Value> {
    let has_tag = |tag: &str| {
        let mut tags = items(get(instance, "Tags")).iter().filter_map(Value::as_str);
        tags.any(|it| it.eq_ignore_ascii_case(tag))
    };
    let port_named = |name: &str| {
        let mut ports = items(get(instance, "Ports")).iter();
        get(ports.find(|it| text(it, "Name").eq_ignore_ascii_case(name))?, "Port").as_int()
    };
    let wanted = TagAndPort { tag: Some(tag).filter(|it| !it.is_empty()), port: None };
    let mut instance = instance.clone();
    if let (Some(port), Value::Map(fields)) =
        (wanted.port_of(&has_tag, &port_named)?, &mut instance)
    {
        Arc::make_mut(fields).insert("Port".into(), Value::Int(port));
    }
    Some(instance)
}
