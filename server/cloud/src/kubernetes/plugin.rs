//! The credential plugins of a kubeconfig, such as `aws eks get-token` and `gke-gcloud-auth-plugin`.

use std::path::Path;

use chrono::DateTime;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tribune_base::json::items;
use tribune_client::program::Program;
use tribune_io::clock;

use crate::credential_helper;

/// The last credential, with the settings that have led to it. Plugins are too slow to run for each request.
#[derive(Default)]
pub(super) struct Cache(Mutex<Option<([Value; 2], Value)>>);

impl Cache {
    /// Returns the `status` of an `ExecCredential`. `exec` is that field of a user, from a file in `directory`.
    pub(super) async fn get(
        &self,
        exec: &Value,
        cluster: Value,
        directory: &Path,
    ) -> Result<Value, String> {
        let (mut cached, key) = (self.0.lock().await, [exec.clone(), cluster]);
        if let Some((_, status)) = cached.as_ref().filter(|it| it.0 == key && !has_expired(&it.1)) {
            return Ok(status.clone());
        }
        let status = run(exec, &key[1], directory).await;
        let status = status
            .map_err(|it| format!("the credential plugin {} fails: {it}", exec["command"]))?;
        Ok(cached.insert((key, status)).1.clone())
    }

    /// The API server has refused the credential.
    pub(super) async fn clear(&self) {
        *self.0.lock().await = None;
    }
}

async fn run(exec: &Value, cluster: &Value, directory: &Path) -> Result<Value, String> {
    if exec["interactiveMode"] == "Always" {
        return Err("it needs a terminal".to_owned());
    }
    let command = match exec["command"].as_str().ok_or("it has no command")? {
        path if path.contains('/') => directory.join(path).display().to_string(),
        name => name.to_owned(),
    };
    let mut info = json!({ "apiVersion": exec["apiVersion"], "kind": "ExecCredential", "spec": { "interactive": false } });
    if exec["provideClusterInfo"] == true {
        info["spec"]["cluster"] = cluster.clone();
    }
    let info = info.to_string();
    let own = items(&exec["env"]).iter().map(|it| it["name"].as_str().zip(it["value"].as_str()));
    let variables: Option<Vec<_>> = own.chain([Some(("KUBERNETES_EXEC_INFO", &*info))]).collect();
    let arguments = items(&exec["args"]).iter().map(|it| it.as_str().map(str::to_owned));
    let words: Option<_> = [Some(command)].into_iter().chain(arguments).collect();
    let (words, variables) = words.zip(variables).ok_or("args and env must have only strings")?;
    let status =
        credential_helper::run(&Program::Words(words), &variables).await?["status"].clone();
    let has = |key: &str| status[key].as_str().is_some_and(|it| !it.is_empty());
    if has("token") || has("clientCertificateData") && has("clientKeyData") {
        return Ok(status);
    }
    Err("it prints no token and no certificate".to_owned())
}

fn has_expired(status: &Value) -> bool {
    let end =
        status["expirationTimestamp"].as_str().and_then(|it| DateTime::parse_from_rfc3339(it).ok());
    end.is_some_and(|it| it.timestamp_millis() <= clock::wall().0.cast_signed() + MARGIN_MILLIS)
}

/// A credential must outlast the way to the server.
const MARGIN_MILLIS: i64 = 10_000;
