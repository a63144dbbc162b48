//! The steps of the Helm chart that its templates cannot do. Each one may be repeated.

use std::collections::BTreeMap;
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use tribune_base::id::Uuid;
use tribune_base::json::{base64, base64_decode};
use tribune_client::ApiClient;
use tribune_io::entropy;
use tribune_io::tls::issue::{Authority, derive_token, management_token, parse_keys};

use crate::kubernetes::{self, Kubernetes};
use crate::sync::{self, call};
use crate::{read, variable};

/// An installation of the chart.
#[derive(Debug)]
pub struct Release {
    /// The name of its StatefulSet, with which those of its other objects begin.
    pub name: String,
    /// Its namespace.
    pub namespace: String,
}

impl Release {
    /// Before the servers start: stores the cluster key, and the tokens and the authority that derive from it.
    /// Helm never sees these, so neither an upgrade nor `helm template` can replace them.
    pub async fn prepare(&self, datacenter: &str) -> Result<(), String> {
        let Self { name, namespace } = self;
        let kubernetes = Kubernetes::default();
        let text = match kubernetes.find(&format!("{}/{name}", self.path("secrets"))).await? {
            Some(secret) => {
                base64_decode(secret["data"]["cluster.key"].as_str().unwrap_or_default())
                    .unwrap_or_default()
            }
            None if self.stateful_set().await?.is_some() => {
                return Err(format!(
                    "the Secret {name} with the cluster key is gone. Create it again from your copy"
                ));
            }
            None => {
                let text = base64(&entropy::secret::<32>());
                let secret =
                    json!({ "metadata": { "name": name }, "stringData": { "cluster.key": text } });
                kubernetes.call(&Method::POST, &self.path("secrets"), &[], Some(&secret)).await?;
                text.into()
            }
        };
        let keys = parse_keys(&String::from_utf8_lossy(&text));
        let keys = keys.ok_or_else(|| {
            format!("the Secret {namespace}/{name} needs a cluster.key from `tribune keygen`")
        })?;
        let key = &keys.0[0];
        let old = kubernetes
            .find(&format!("{}/{name}-tokens", self.path("secrets")))
            .await?
            .unwrap_or_default();
        if let Some(old) =
            old["metadata"]["annotations"][DATACENTER].as_str().filter(|it| *it != datacenter)
        {
            return Err(format!(
                "the datacenter must stay {old}. For a new and empty cluster, first save a backup outside of the volumes with `tribune snapshot save`. Then delete the volumes and the Secret {name}-tokens"
            ));
        }
        let [dns, sync] =
            ["dns", "sync"].map(|it| derive_token(key, &format!("{it} token {datacenter}")));
        let tokens = BTreeMap::from([
            ("management.token", management_token(key, datacenter).to_string()),
            ("dns.token", dns.to_string()),
            ("dns.hcl", format!("acl {{ tokens {{ dns = \"{dns}\" }} }}\n")),
            ("sync.token", sync.to_string()),
        ]);
        self.store("secrets", "tokens", json!({ "metadata": { "annotations": { DATACENTER: datacenter } }, "stringData": tokens }), &Value::Null).await?;
        // Each derived certificate has another serial number, so one for the same key is kept.
        let authority = Authority::derive(key);
        let annotations = json!({ "tribune/authority": authority.id.to_string() });
        let map = json!({ "metadata": { "annotations": annotations }, "data": { "ca.pem": authority.certificate } });
        self.store("configmaps", "ca", map, &annotations["tribune/authority"]).await
    }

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
        for member in members.as_array().into_iter().flatten().filter(|it| it["Status"] != ALIVE) {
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

    fn path(&self, kind: &str) -> String {
        format!("/api/v1/namespaces/{}/{kind}", self.namespace)
    }

    async fn stateful_set(&self) -> Result<Option<Value>, kubernetes::Error> {
        let Self { name, namespace } = self;
        Kubernetes::default()
            .find(&format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}"))
            .await
    }

    /// Creates or updates an object, unless it has this `authority` already.
    async fn store(
        &self,
        kind: &str,
        suffix: &str,
        mut object: Value,
        authority: &Value,
    ) -> Result<(), String> {
        let (kubernetes, name) = (Kubernetes::default(), format!("{}-{suffix}", self.name));
        let (all, own) = (self.path(kind), format!("{}/{name}", self.path(kind)));
        object["metadata"]["name"] = json!(name);
        let (method, path) = match kubernetes.find(&own).await? {
            Some(old)
                if !authority.is_null()
                    && old["metadata"]["annotations"]["tribune/authority"] == *authority =>
            {
                return Ok(());
            }
            Some(_) => (Method::PATCH, own),
            None => (Method::POST, all),
        };
        Ok(kubernetes.call(&method, &path, &[], Some(&object)).await.map(drop)?)
    }
}

/// Once the servers run: creates the tokens in the directory `files`, and the auth method. `node` is that of the sync.
pub async fn configure(
    api: &ApiClient,
    files: &str,
    node: Option<&str>,
    log: &dyn Fn(&str),
) -> Result<(), String> {
    let (deadline, mut last) = (Instant::now() + Duration::from_mins(4), String::new());
    loop {
        match try_configure(api, files, node).await {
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
    Ok(all.as_array().into_iter().flatten().any(|it| it["Name"] == name))
}

async fn put(api: &ApiClient, path: &str, row: &Value) -> Result<(), String> {
    call(api, &Method::PUT, &format!("/v1/acl/{path}"), &[], &row.to_string()).await.map(drop)
}

const DATACENTER: &str = "tribune/datacenter";

/// The status of a member.
const ALIVE: u8 = 1;

const PAUSE: Duration = Duration::from_secs(1);
