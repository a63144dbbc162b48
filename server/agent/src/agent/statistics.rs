//! Prints statistics when the agent receives the signal USR1.

use std::io::Write as _;

use serde_json::Value;
use tribune_api::agent::AgentCall;
use tribune_core::{Answer, Call};
use tribune_io::handle::AgentHandle;

use crate::log;

/// Writes the statistics of `/v1/agent/self` to standard error, regardless of the log level.
pub(super) async fn write(agent: &AgentHandle) {
    let call = Call::from(AgentCall::Itself { pretty: false, runtime: Default::default() });
    let Ok(reply) = agent.submit(call).await else { return };
    let response = Answer::from(reply).response;
    // Ignore a closed standard error: it is no reason to stop the agent.
    _ = std::io::stderr().write_all(lines(&response.body, &log::now()).as_bytes());
}

/// Formats the statistics in a response of `/v1/agent/self`, one value per line: time, group, name and value.
fn lines(body: &[u8], now: &str) -> String {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let groups = body["Stats"].as_object().into_iter().flatten();
    let values = groups.flat_map(|(group, values)| {
        let values = values.as_object().into_iter().flatten();
        values.map(move |(name, value)| (group, name, value.as_str().unwrap_or_default()))
    });
    values.map(|(group, name, value)| format!("[{now}] {group}.{name}: {value}\n")).collect()
}

#[test]
fn each_statistic_is_a_line_with_its_group_and_name() {
    let body =
        br#"{"Config": {"Server": true}, "Stats": {"raft": {"term": "2", "num_peers": "0"}}}"#;
    assert_eq!(lines(body, "now"), "[now] raft.term: 2\n[now] raft.num_peers: 0\n");
}
