//! The CPU profile of a bundle, taken by Linux's `perf`.
//!
//! A profiler inside the agent would unwind stacks in a signal handler, which can deadlock or crash a server.
//! The profile has no call stacks, because `perf` would copy the agent's memory for them.

use std::fs;
use std::io;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use bytes::Bytes;
use serde_json::Value;
use tribune_io::platform::machine::process_identity;

/// A recording in progress.
pub(super) struct Profile {
    perf: Child,
    data: PathBuf,
}

impl Profile {
    /// Starts to record `process`, as `/v1/agent/host` describes it, into the temporary file `data`.
    pub(super) fn start(process: &Value, data: PathBuf) -> Result<Self, String> {
        let pid = process["pid"].as_u64().filter(|it| process["identity"] == process_identity(*it));
        let pid = pid.ok_or("run this command on the machine or in the container of the agent")?;
        let mut perf = Command::new("perf");
        perf.args(["record", "--freq=199", "--no-buildid", &format!("--pid={pid}"), "--output"]);
        // The recording lasts until the input of `cat` is closed, so it cannot outlive this process.
        perf.arg(&data)
            .args(["--", "cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        Ok(Self { perf: perf.spawn().map_err(cannot_run)?, data })
    }

    /// Ends the recording, and returns the functions with their shares of the CPU time.
    pub(super) fn finish(self) -> Result<Bytes, String> {
        let recorded = self.perf.wait_with_output().map_err(cannot_run)?;
        let arguments = ["report", "--stdio", "--sort=comm,symbol", "--input"];
        let report = Command::new("perf").args(arguments).arg(&self.data).output();
        _ = fs::remove_file(self.data);
        let report = report.map_err(cannot_run)?.stdout;
        if report.is_empty() {
            let text = String::from_utf8_lossy(&recorded.stderr);
            return Err(format!(
                "perf has failed: {}",
                text.lines().take(2).collect::<Vec<_>>().join(" ")
            ));
        }
        Ok(report.into())
    }
}

fn cannot_run(error: io::Error) -> String {
    format!("the program perf cannot be run: {error}")
}
