//! Checks the setting `kv_history`.
//!
//! A leader adds and widens its blocks at once. It narrows or removes a block only when all voters that run have the
//! same blocks. Until then, `tribune status` names those that differ.

use serde::Deserialize;
use serde_json::Value;
use tribune_base::duration;
use tribune_state::kv_history::Rule;

use super::check::Checker;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Block {
    prefix: String,
    max_versions: Option<u32>,
    max_age: Option<String>,
}

impl Checker<'_> {
    /// Returns the rules for the history of keys. `None` if no source has the setting.
    pub(crate) fn kv_history(&mut self) -> Option<Vec<Rule>> {
        let mut rules = Vec::new();
        for block in self.settings.blocks(PATH)? {
            match rule(block, &rules) {
                Ok(rule) => rules.push(rule),
                Err(problem) => self.report(PATH, format!("{PATH}: {problem}")),
            }
        }
        Some(rules)
    }
}

fn rule(block: &Value, earlier: &[Rule]) -> Result<Rule, String> {
    let Block { prefix, max_versions, max_age } =
        Block::deserialize(block).map_err(|it| it.to_string())?;
    let versions_max = max_versions.unwrap_or(100);
    let age_max = duration::parse(max_age.as_deref().unwrap_or("720h"))
        .map_err(|it| format!("max_age: {it}"))?;
    if !(2..=10_000).contains(&versions_max) {
        return Err(format!("max_versions cannot be {versions_max}. Must be between 2 and 10000"));
    }
    if age_max.as_secs() == 0 {
        return Err("max_age must be at least 1s".to_owned());
    }
    if prefix.starts_with('/') {
        return Err(format!("the prefix {prefix:?} must not begin with a slash"));
    }
    if earlier.iter().any(|it| it.prefix == prefix) {
        return Err(format!("the prefix {prefix:?} has two rules"));
    }
    Ok(Rule { prefix: prefix.into(), versions_max, age_max })
}

const PATH: &str = "kv_history";
