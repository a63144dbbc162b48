//! The steps of the Helm chart that its templates cannot do. Each one may be repeated.

mod rotation;
mod secrets;

use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use tribune_base::id::Uuid;
use tribune_base::json::items;
use tribune_client::ApiClient;

pub use self::rotation::Step;
use crate::api::call;
use crate::kubernetes::{self, Kubernetes};
use crate::{read, sync, variable};

/// An installation of the chart.
#[derive(Debug)]
pub struct Release {
    /// The name of its StatefulSet, with which those of its other objects begin.
    pub name: String,
    /// Its namespace.
    pub namespace: String,
}

impl Release {
    /// Before the server in this pod stops: waits until Services no longer lead to it. If the StatefulSet has
    /// shrunk, the server then leaves, so that the others do not count it for their quorum.
    pub async fn stop(&self, api: &ApiClient) -> Result<(), String> {
        sleep(Duration::from_secs(5)).await;
        let pod = variable("POD_NAME").unwrap_or_default();
        let number = pod
            .rsplit('-')
            .next()
            .and_then(|it| it.parse::<u64>().ok())
            .ok_or("POD_NAME ends in no number")?;
        let deadline = Instant::now() + Duration::from_secs(45);
        loop {
            match self.leave_if_surplus(api, number).await {
                Err(_) if Instant::now() < deadline => sleep(PAUSE).await,
                result => return result,
            }
        }
    }

    async fn leave_if_surplus(&self, api: &ApiClient, number: u64) -> Result<(), String> {
        let set = match self.stateful_set().await {
            // An uninstallation removes the permission first.
            Ok(None) | Err(kubernetes::Error { status: Some(401 | 403), .. }) => return Ok(()),
            result => result?.unwrap_or_default(),
        };
        // With no servers at all, the cluster is only stopped.
        let is_surplus =
            |n| set["spec"]["replicas"].as_u64().is_some_and(|it| (1..=n).contains(&it));
        if !is_surplus(number) || !set["metadata"]["deletionTimestamp"].is_null() {
            return Ok(());
        }
        // A surplus server that is down cannot leave, and this one may be needed for a quorum until it is removed.
        let members = call(api, &Method::GET, "/v1/agent/members", &[], "").await?;
        for member in items(&members).iter().filter(|it| it["Status"] != ALIVE) {
            let suffix = member["Name"]
                .as_str()
                .and_then(|it| it.strip_prefix(&self.name)?.strip_prefix('-'));
            if let Some(id) = member["Tags"]["id"].as_str()
                && suffix.and_then(|it| it.parse().ok()).is_some_and(is_surplus)
            {
                // This fails if it is no longer a peer.
                _ = call(api, &Method::DELETE, "/v1/operator/raft/peer", &[("id", id)], "").await;
            }
        }
        call(api, &Method::PUT, "/v1/agent/leave", &[], "").await.map(drop)
    }

    async fn stateful_set(&self) -> Result<Option<Value>, kubernetes::Error> {
        let Self { name, namespace } = self;
        Kubernetes::default()
            .server()
            .await?
            .find(&format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}"))
            .await
    }
}

/// Once the servers run: creates the tokens in the directory `files`, and the auth method. `node` is that of the sync.
pub async fn configure(
    api: &ApiClient,
    files: &str,
    node: Option<&str>,
    log: &dyn Fn(&str),
) -> Result<(), String> {
    retry(log, async || try_configure(api, files, node).await).await
}

/// Repeats an attempt for some minutes, and logs why.
async fn retry(
    log: &dyn Fn(&str),
    attempt: impl AsyncFn() -> Result<(), String>,
) -> Result<(), String> {
    let (deadline, mut last) = (Instant::now() + Duration::from_mins(4), String::new());
    loop {
        match attempt().await {
            Err(error) if Instant::now() < deadline => {
                if error != last {
                    log(&format!("Waiting: {error}"));
                }
                last = error;
                sleep(PAUSE).await;
            }
            result => return result,
        }
    }
}

async fn try_configure(api: &ApiClient, files: &str, node: Option<&str>) -> Result<(), String> {
    let file = |name| read(format!("{files}/{name}"));
    let links = json!({ "TemplatedPolicies": [{ "TemplateName": "builtin/dns" }] });
    put_token(api, &file("dns.token")?, "DNS of the Helm chart", links).await?;
    if let Some(node) = node {
        let rules = format!(
            "service_prefix \"\" {{ policy = \"write\" }}\nnode \"{node}\" {{ policy = \"write\" }}\n\
             session \"{node}\" {{ policy = \"write\" }}\nkey \"{}\" {{ policy = \"write\" }}\n",
            sync::key(node)
        );
        // An operator may have narrowed the policy.
        let name = format!("sync-{node}");
        if !exists(api, "policies", &name).await? {
            put(api, "policy", &json!({ "Name": name, "Rules": rules })).await?;
        }
        let links = json!({ "Policies": [{ "Name": name }] });
        put_token(api, &file("sync.token")?, "Sync of the Helm chart", links).await?;
    }
    let address = kubernetes::address_in_pod().ok_or("this is no pod")?;
    let config = json!({
        "Host": format!("https://{address}"),
        "CACert": file("reviewer.crt")?,
        "ServiceAccountJWT": file("reviewer.jwt")?,
    });
    let (path, mut method) = if exists(api, "auth-methods", "kubernetes").await? {
        (
            "auth-method/kubernetes",
            call(api, &Method::GET, "/v1/acl/auth-method/kubernetes", &[], "").await?,
        )
    } else {
        ("auth-method", json!({ "Name": "kubernetes", "Type": "kubernetes", "MaxTokenTTL": "24h" }))
    };
    method["Config"] = config;
    put(api, path, &method).await
}

async fn put_token(
    api: &ApiClient,
    secret: &str,
    description: &str,
    mut token: Value,
) -> Result<(), String> {
    let digest = tribune_base::secret::Digest::of(&[b"accessor", secret.as_bytes()]).to_string();
    let accessor =
        Uuid::from_entropy(u128::from_str_radix(&digest[..32], 16).unwrap_or_default()).to_string();
    (token["AccessorID"], token["SecretID"]) = (json!(accessor), json!(secret));
    token["Description"] = json!(description);
    let path = format!("token/{accessor}");
    let is_new = call(api, &Method::GET, &format!("/v1/acl/{path}"), &[], "").await.is_err();
    put(api, if is_new { "token" } else { &path }, &token).await
}

async fn exists(api: &ApiClient, list: &str, name: &str) -> Result<bool, String> {
    let all = call(api, &Method::GET, &format!("/v1/acl/{list}"), &[], "").await?;
    Ok(items(&all).iter().any(|it| it["Name"] == name))
}

async fn put(api: &ApiClient, path: &str, row: &Value) -> Result<(), String> {
    call(api, &Method::PUT, &format!("/v1/acl/{path}"), &[], &row.to_string()).await.map(drop)
}

/// The status of a member.
const ALIVE: u8 = 1;

const PAUSE: Duration = Duration::from_secs(1);
