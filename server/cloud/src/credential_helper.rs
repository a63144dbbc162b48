//! Runs the programs that a kubeconfig or a profile of AWS names for its credentials.

use std::time::Duration;

use serde_json::Value;
use tokio::time::timeout;
use tribune_client::program::{Program, ending};
use tribune_io::tail;

/// Returns the JSON that the program prints. No error quotes that output.
pub(crate) async fn run(program: &Program, variables: &[(&str, &str)]) -> Result<Value, String> {
    let mut command = program.command();
    command.envs(variables.iter().copied());
    let output = timeout(RUN_MAX, tail::output(command)).await;
    let output = output.map_err(|_| format!("it has not ended within {RUN_MAX:?}"))?;
    let output = output.map_err(|it| program.explain(&it))?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{}: {:.300}", ending(output.status), reason.trim()));
    }
    serde_json::from_slice(&output.stdout).map_err(|_| "it prints no JSON".to_owned())
}

const RUN_MAX: Duration = Duration::from_secs(20);
