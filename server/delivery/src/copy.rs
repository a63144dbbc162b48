//! The last good copy: the data of the last delivery that has succeeded, for a start while the cluster is down.
//!
//! If all keys are deleted, the previous copy is kept as `*.json.bak`. Nothing reads that file, and the next such loss
//! replaces it.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tribune_base::secret::Digest;
use tribune_base::time::WallTime;
use tribune_client::describe;

use crate::data::{Answer, Data, Part};
use crate::install::Destination;
use crate::log::Level;
use crate::source::{Place, What};
use crate::template::rows::{Row, items};

#[derive(Debug)]
pub(crate) struct CopyFile {
    file: Destination,
    /// What this process has last written.
    stored: Data,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Stored {
    version: u32,
    parts: Vec<StoredPart>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct StoredPart {
    place: Place,
    index: u64,
    #[serde(default)]
    founded: Vec<(What, u64)>,
    answers: Vec<(What, String)>,
}

const VERSION: u32 = 1;

impl CopyFile {
    /// Processes with different outputs can share the folder.
    pub(crate) fn new(folder: &Path, outputs: &str) -> Self {
        let path =
            folder.join(format!("{:.16}.json", Digest::of(&[outputs.as_bytes()]).to_string()));
        let file = Destination { path, mode: Some(0o600), ..Destination::default() };
        Self { file, stored: Data::default() }
    }

    /// Returns the copy and its age, if there is one.
    pub(crate) fn load(&self) -> Result<Option<(Data, Duration)>, String> {
        let path = &self.file.path;
        let failed = |why| format!("the last good copy {} is unusable: {why}", path.display());
        let bytes = match fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            other => other.map_err(|it| failed(describe(&it)))?,
        };
        let age = tribune_io::clock::age(path).unwrap_or_default();
        Ok(Some((decode(&bytes).map_err(failed)?, Duration::from_secs(age.as_secs()))))
    }

    pub(crate) async fn store(&mut self, data: &Data) -> Result<(), String> {
        if self.stored.0 == data.0 && self.file.path.exists() {
            return Ok(());
        }
        let part = |(place, part): (&Place, &Arc<Part>)| {
            let answers = part.answers.iter().map(|(what, it)| (what.clone(), it.text.to_string()));
            StoredPart {
                place: place.clone(),
                index: part.index,
                founded: part.founded.iter().map(|(what, it)| (what.clone(), it.0)).collect(),
                answers: answers.collect(),
            }
        };
        let stored = Stored { version: VERSION, parts: data.0.iter().map(part).collect() };
        let path = &self.file.path;
        let failed = |why| format!("the last good copy {}: {why}", path.display());
        let bytes = serde_json::to_vec(&stored).map_err(|it| failed(it.to_string()))?;
        let folder = DirBuilder::new().recursive(true).mode(0o700).create(path.with_file_name(""));
        folder.map_err(|it| failed(describe(&it)))?;
        self.file.keeps_backup = self.loses_all_keys(data);
        if self.file.install(&bytes).await.map_err(failed)? && self.file.keeps_backup {
            let path = path.display();
            Level::Warn.log(format!(
                "all keys that were read from a datacenter are gone. Their last good copy is now {path}.bak"
            ));
        }
        self.stored = data.clone();
        Ok(())
    }

    /// Whether the file has keys of a place of which `data` has none.
    fn loses_all_keys(&self, data: &Data) -> bool {
        let has_keys = |part: &Arc<Part>| {
            part.answers
                .iter()
                .any(|(what, it)| what.path().is_some() && !items(&it.value).is_empty())
        };
        let loses = |old: &Data| {
            data.0
                .iter()
                .any(|(place, new)| !has_keys(new) && old.0.get(place).is_some_and(has_keys))
        };
        if self.stored.0.is_empty() {
            self.load().ok().flatten().is_some_and(|it| loses(&it.0))
        } else {
            loses(&self.stored) && self.file.path.exists()
        }
    }
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Data, String> {
    let stored: Stored = serde_json::from_slice(bytes).map_err(|it| it.to_string())?;
    if stored.version != VERSION {
        return Err(format!("it has the format {} of a later release", stored.version));
    }
    let mut parts = BTreeMap::new();
    for StoredPart { place, index, founded, answers } in stored.parts {
        let founded = founded.into_iter().map(|(what, it)| (what, WallTime(it))).collect();
        let mut part = Part { index, founded, ..Part::default() };
        for (what, text) in answers {
            part.answers
                .insert(what.clone(), Answer::new(&what, &without_neighbours(&what, text)?)?);
        }
        parts.insert(place, Arc::new(part));
    }
    Ok(Data(parts))
}

/// In the copy of an earlier release, a prefix also has the keys of neighbouring folders.
fn without_neighbours(what: &What, answer: String) -> Result<String, String> {
    let What::Prefix(_) = what else { return Ok(answer) };
    let mut rows: Vec<Row> = serde_json::from_str(&answer).map_err(|it| it.to_string())?;
    rows.retain(|it| what.covers(&it.key));
    serde_json::to_string(&rows).map_err(|it| it.to_string())
}

#[test]
fn the_keys_of_a_neighbour_in_an_old_copy_are_left_out() {
    let data = decode(include_str!("copy-1.json").replace("b/c/d", "bc/d").as_bytes()).unwrap();
    assert_eq!(&*data.0[&Place::HOME].answers[&What::Prefix("b".into())].text, "[]");
}
