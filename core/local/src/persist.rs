//! The files that keep registrations over a restart: one JSON file for each registration through the API or of
//! a container.
//!
//! ```text
//!   services/<hash>      {"Version":1,"Token":"…","Service":{…}}        without its checks
//!   checks/<hash>        {"Version":1,"Token":"…","Check":{…}}          with `ServiceID`
//!   checks/state/<hash>  {"Version":1,"CheckID":"…","Status":"…","Output":"…","Probe":"…"}
//!   services/container-<hash>  {"Version":2,"Container":"…","BootID":"…","Service":{…},"Checks":[…],
//!                               "Health":{"Started":…,"IsHealthy":…}}
//! ```
//!
//! The names are hashes, because an id may contain any characters. Definitions have the format of the API,
//! and unknown fields of later releases are skipped. A release that adds a field which must not be skipped
//! increases `Version`. The agent ignores files with an unknown version and keeps them. It also keeps files
//! without a version: they are from the original, which uses the same folders, and are needed for a return
//! to it. The age of a report is the age of its file.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tribune_state::{Check, Status};

use crate::check::{CheckSource, LocalCheck};
use crate::container::Verdict;
use crate::container::engine::{EngineTime, is_id};
use crate::definition::{CheckDefinition, ServiceDefinition, UnknownFields};
use crate::maintenance;
use crate::output::{ChangeSeq, Output};

/// The changes of files that the shell still has to write.
#[derive(Debug, Default)]
pub(crate) struct Files {
    /// The contents for the next [`Output::Save`], by path. A later change of a file replaces an earlier
    /// one.
    pending: BTreeMap<String, Option<Bytes>>,
    /// The changes that `pending` contains, in order.
    waiting: VecDeque<ChangeSeq>,
    /// The changes that the current `Save` contains, if there is one.
    saving: Option<VecDeque<ChangeSeq>>,
}

/// The contents of a file.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Record {
    Service(ServiceDefinition),
    Check(Box<CheckDefinition>),
    Maintenance(Check),
    State(State),
    Container(ContainerService),
}

/// A service of a container, with the checks of its labels.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ContainerService {
    pub(crate) container: String,
    pub(crate) boot_id: String,
    pub(crate) service: ServiceDefinition,
    pub(crate) verdict: Option<Verdict>,
}

/// The last result of a check.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct State {
    #[serde(rename = "CheckID")]
    pub(crate) check_id: String,
    pub(crate) status: String,
    #[serde(default)]
    pub(crate) output: String,
    /// For the result of a probe: the hash of its definition. The result says nothing about another one.
    #[serde(default)]
    pub(crate) probe: Option<String>,
}

impl State {
    pub(crate) fn new(check: &Check) -> Self {
        Self {
            check_id: check.id.clone(),
            status: check.status.as_str().to_owned(),
            output: check.output.clone(),
            probe: None,
        }
    }

    pub(crate) fn status(&self) -> Option<Status> {
        self.status.parse().ok()
    }
}

impl Files {
    /// Sets the contents of `path` with change `seq`. `None` removes the file.
    pub(crate) fn write(&mut self, seq: ChangeSeq, path: String, bytes: Option<Bytes>) {
        self.pending.insert(path, bytes);
        if self.waiting.back() != Some(&seq) {
            self.waiting.push_back(seq);
        }
    }

    /// Returns the next [`Output::Save`], unless one is in progress. Two at a time could write the same
    /// file in the wrong order.
    pub(crate) fn next(&mut self) -> Option<Output> {
        let seq = *self.waiting.back()?;
        if self.saving.is_some() {
            return None;
        }
        self.saving = Some(std::mem::take(&mut self.waiting));
        let writes = std::mem::take(&mut self.pending).into_iter().collect();
        Some(Output::Save { seq, writes })
    }

    /// Confirms the `Save` with the number `seq`.
    pub(crate) fn saved(&mut self, seq: ChangeSeq) {
        let changes = self.saving.take();
        assert!(changes.and_then(|it| it.back().copied()) == Some(seq), "not being saved: {seq:?}");
    }

    /// Whether change `seq` is written, or needs no file.
    pub(crate) fn has_saved(&self, seq: ChangeSeq) -> bool {
        let first = self.saving.iter().flatten().chain(&self.waiting).min();
        first.is_none_or(|it| seq < *it)
    }
}

/// The path of a service's file.
pub(crate) fn service_path(id: &str) -> String {
    format!("services/{}", hash(id))
}

/// The path of the file of a container's service.
pub(crate) fn container_path(id: &str) -> String {
    format!("services/container-{}", hash(id))
}

/// The path of a check's file.
pub(crate) fn check_path(id: &str) -> String {
    format!("checks/{}", hash(id))
}

/// The path of the file with the last report to a check.
pub(crate) fn state_path(id: &str) -> String {
    format!("checks/state/{}", hash(id))
}

/// The contents of a service's file.
pub(crate) fn service(definition: &ServiceDefinition) -> Bytes {
    bytes(&json!({ "Version": VERSION, "Token": definition.token, "Service": definition }))
}

/// The contents of the file of a container's service.
pub(crate) fn container(
    ContainerService { container, boot_id, service, verdict }: &ContainerService,
) -> Bytes {
    let health = verdict.map(|it| json!({ "Started": it.started.0, "IsHealthy": it.is_healthy }));
    bytes(&json!({ "Version": CONTAINER_VERSION, "Container": container, "BootID": boot_id,
        "Service": service, "Checks": service.checks, "Health": health }))
}

/// The contents of a check's file.
pub(crate) fn check(definition: &CheckDefinition) -> Bytes {
    bytes(&json!({ "Version": VERSION, "Token": definition.token, "Check": definition }))
}

/// The contents of a maintenance check's file.
pub(crate) fn maintenance(check: &Check) -> Bytes {
    let body = json!({ "ServiceID": check.service_id, "Reason": check.notes });
    bytes(&json!({ "Version": VERSION, "Maintenance": body }))
}

/// The contents of the file with a report.
pub(crate) fn state(state: &State) -> Bytes {
    let body = json!({ "Version": VERSION, "CheckID": state.check_id, "Status": state.status,
        "Output": state.output, "Probe": state.probe });
    bytes(&body)
}

/// The value of [`State::probe`] for a check.
pub(crate) fn probe_hash(check: &LocalCheck) -> Option<String> {
    matches!(check.source, CheckSource::Probe(_))
        .then(|| hash(&json!(check.definition).to_string()))
}

/// Reads a file.
///
/// # Errors
///
/// The reason why the file cannot be used, for operators.
pub(crate) fn read(bytes: &[u8]) -> Result<Record, String> {
    let file: Value = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    let version = file.get("Version").ok_or("written by another program")?;
    if version.as_u64() == Some(CONTAINER_VERSION) && file.get("Container").is_some() {
        return read_container(&file)
            .map(Record::Container)
            .ok_or_else(|| "not a service of a container".into());
    }
    if version.as_u64() != Some(VERSION) {
        return Err("written by a later release".into());
    }
    let token = file.get("Token").and_then(Value::as_str).unwrap_or_default().to_owned();
    let skip = UnknownFields::Skipped;
    if let Some(service) = file.get("Service") {
        let service = ServiceDefinition::from_value(service, skip).map_err(|it| it.to_string())?;
        return Ok(Record::Service(ServiceDefinition { token, ..service }));
    }
    if let Some(check) = file.get("Check") {
        let check = CheckDefinition::from_value(check, skip).map_err(|it| it.to_string())?;
        return Ok(Record::Check(Box::new(CheckDefinition { token, ..check })));
    }
    if let Some(body) = file.get("Maintenance") {
        let text = |field: &str| body.get(field).and_then(Value::as_str);
        let service = text("ServiceID").ok_or("no ServiceID")?;
        return Ok(Record::Maintenance(maintenance::check(service, text("Reason"))));
    }
    let state: State = serde_json::from_value(file).map_err(|error| error.to_string())?;
    if state.status().is_none() {
        return Err(format!("no status of a check: {:?}", state.status));
    }
    Ok(Record::State(state))
}

fn read_container(file: &Value) -> Option<ContainerService> {
    let skip = UnknownFields::Skipped;
    let checks =
        file["Checks"].as_array()?.iter().map(|it| CheckDefinition::from_value(it, skip).ok());
    let service = ServiceDefinition::from_value(&file["Service"], skip).ok()?;
    let health = file["Health"]["Started"].as_i64().zip(file["Health"]["IsHealthy"].as_bool());
    Some(ContainerService {
        verdict: health.map(|(at, is_healthy)| Verdict { started: EngineTime(at), is_healthy }),
        container: file["Container"].as_str().filter(|it| is_id(it))?.to_owned(),
        boot_id: file["BootID"].as_str()?.to_owned(),
        service: ServiceDefinition { checks: checks.collect::<Option<_>>()?, ..service },
    })
}

fn bytes(value: &Value) -> Bytes {
    serde_json::to_vec(value).expect("all keys are texts").into()
}

/// The FNV-1a hash with 128 bits, which is the same in each release.
fn hash(id: &str) -> String {
    let hash = id.bytes().fold(0x6c62_272e_07bb_0142_62b8_2175_6295_c58d_u128, |hash, byte| {
        (hash ^ u128::from(byte)).wrapping_mul(0x0000_0000_0100_0000_0000_0000_0000_013b)
    });
    format!("{hash:032x}")
}

/// The version of the files that this release writes.
const VERSION: u64 = 1;

/// Earlier releases must skip the services of containers, because they would never remove them.
const CONTAINER_VERSION: u64 = 2;

#[cfg(test)]
mod tests;
