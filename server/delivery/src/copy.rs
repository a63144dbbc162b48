//! The last good copy: the data of the last delivery that has succeeded, for a start while the cluster is down.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tribune_base::secret::Digest;
use tribune_client::describe;

use crate::data::{Answer, Data, Part};
use crate::install::Destination;
use crate::source::{Place, What};

#[derive(Debug)]
pub(crate) struct CopyFile(Destination);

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
    answers: Vec<(What, String)>,
}

const VERSION: u32 = 1;

impl CopyFile {
    /// Processes with different outputs can share the folder.
    pub(crate) fn new(folder: &Path, outputs: &str) -> Self {
        let path =
            folder.join(format!("{:.16}.json", Digest::of(&[outputs.as_bytes()]).to_string()));
        Self(Destination { path, mode: Some(0o600), ..Destination::default() })
    }

    /// Returns the copy and its age, if there is one.
    pub(crate) fn load(&self) -> Result<Option<(Data, Duration)>, String> {
        let path = &self.0.path;
        let failed = |why| format!("the last good copy {} is unusable: {why}", path.display());
        let bytes = match fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            other => other.map_err(|it| failed(describe(&it)))?,
        };
        let age = tribune_io::clock::age(path).unwrap_or_default();
        Ok(Some((decode(&bytes).map_err(failed)?, Duration::from_secs(age.as_secs()))))
    }

    pub(crate) async fn store(&self, data: &Data) -> Result<(), String> {
        let part = |(place, part): (&Place, &Arc<Part>)| {
            let answers = part.answers.iter().map(|(what, it)| (what.clone(), it.text.to_string()));
            StoredPart { place: place.clone(), index: part.index, answers: answers.collect() }
        };
        let stored = Stored { version: VERSION, parts: data.0.iter().map(part).collect() };
        let path = &self.0.path;
        let failed = |why| format!("the last good copy {}: {why}", path.display());
        let bytes = serde_json::to_vec(&stored).map_err(|it| failed(it.to_string()))?;
        let folder = DirBuilder::new().recursive(true).mode(0o700).create(path.with_file_name(""));
        folder.map_err(|it| failed(describe(&it)))?;
        self.0.install(&bytes).await.map(drop).map_err(failed)
    }
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Data, String> {
    let stored: Stored = serde_json::from_slice(bytes).map_err(|it| it.to_string())?;
    if stored.version != VERSION {
        return Err(format!("it has the format {} of a later release", stored.version));
    }
    let mut parts = BTreeMap::new();
    for StoredPart { place, index, answers } in stored.parts {
        let mut part = Part { index, ..Part::default() };
        for (what, text) in answers {
            part.answers.insert(what.clone(), Answer::new(&what, &text)?);
        }
        parts.insert(place, Arc::new(part));
    }
    Ok(Data(parts))
}
