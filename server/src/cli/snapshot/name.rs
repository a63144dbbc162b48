//! The name of a backup's file with `-append-filename`.

use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::cli::client::{Client, RequestError};

/// What can be added, in the order in which the name has it.
pub(super) const PARTS: [&str; 4] = ["version", "dc", "node", "status"];

/// Inserts facts about the agent before the extension of `path`. The datacenter is that of the backup.
pub(super) fn with_parts(
    path: &Path,
    wanted: &[String],
    client: &Client,
) -> Result<PathBuf, RequestError> {
    if wanted.is_empty() {
        return Ok(path.to_owned());
    }
    let mut agent: Value = client.get("/v1/agent/self", &[])?.json()?;
    if let Some((_, named)) = client.api.shared.iter().find(|it| it.0 == "dc" && !it.1.is_empty()) {
        agent["Config"]["Datacenter"] = named.as_str().into();
    }
    Ok(insert(path, wanted, &agent))
}

fn insert(path: &Path, wanted: &[String], agent: &Value) -> PathBuf {
    let setting = |name: &str| agent["Config"][name].as_str().unwrap_or_default();
    let status = if agent["Stats"]["consul"]["leader"] == "true" { "leader" } else { "follower" };
    let values = [setting("Version"), setting("Datacenter"), setting("NodeName"), status];
    let mut name = path.file_stem().unwrap_or_default().to_owned();
    for (part, value) in PARTS.into_iter().zip(values) {
        if wanted.iter().any(|it| it == part) {
            name.push(format!("-{}", value.replace('/', "_")));
        }
    }
    if let Some(extension) = path.extension() {
        name.push(".");
        name.push(extension);
    }
    path.with_file_name(name)
}

#[test]
fn the_parts_stand_before_the_extension_and_name_no_other_folder() {
    let agent = serde_json::json!({ "Config": { "Datacenter": "dc1", "NodeName": "../n1" } });
    let wanted = ["status", "node", "dc"].map(str::to_owned);
    let path = insert(Path::new("a/b.snap"), &wanted, &agent);
    assert_eq!(path, Path::new("a/b-dc1-.._n1-follower.snap"));
}
