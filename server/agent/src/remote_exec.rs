//! The protocol between `exec` and the agents that run its command. It is the original's.
//!
//! The command creates a session, stores a [`Job`], and sends an [`Announcement`] as a user event. The session
//! locks all keys, so they are deleted when it ends.
//!
//! | key below `PREFIX/SESSION/` | value |
//! | --- | --- |
//! | `job` | the job |
//! | `NODE/ack` | empty: the agent has the job |
//! | `NODE/out/00000`, and so on in hexadecimal | output; empty: the program still runs |
//! | `NODE/exit` | the exit code |

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::client::{ApiClient, RequestError};

/// The payload of the event.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Announcement {
    /// The folder with the keys of all jobs.
    pub prefix: String,
    /// The session of the job, which is also the name of the job's folder.
    pub session: String,
}

/// What to run.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Job {
    /// A command line for the shell.
    pub command: Option<String>,
    /// A program and its arguments.
    pub args: Option<Vec<String>>,
    /// The content of an executable file, as base64.
    pub script: Option<String>,
    /// After so many nanoseconds without a new key, the command ends.
    pub wait: u64,
}

impl Announcement {
    /// The key with this name in the job's folder.
    pub fn key(&self, name: &str) -> String {
        let key = format!("{}/{}/{name}", self.prefix.trim_end_matches('/'), self.session);
        key.trim_start_matches('/').to_owned()
    }

    /// Writes a key of the job. This fails if the session has ended.
    pub async fn write(
        &self,
        api: &ApiClient,
        name: &str,
        value: impl Into<Bytes>,
    ) -> Result<(), RequestError> {
        api.put_key(&self.key(name), &[("acquire", &self.session)], value).await.map(drop)
    }
}
