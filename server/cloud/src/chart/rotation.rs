//! Replaces the cluster key and all that derives from it, in three upgrades. Between them, the operator hands the new CA
//! and the new tokens to the clients. Each step records its end in the Secret, and may be repeated.

use std::collections::BTreeSet;

use hyper::Method;
use serde_json::{Value, json};
use tribune_acl::ClusterKey;
use tribune_base::json::{base64, items};
use tribune_client::{ApiClient, Endpoint};
use tribune_io::entropy;
use tribune_io::tls::Connector;
use tribune_io::tls::issue::{Authority, derive_secret};

use super::secrets::{Keys, tokens};
use super::{Release, put_token, retry};
use crate::api::{ask, call};

/// A step of a rotation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Step {
    /// Draws a key, and publishes its CA beside the old one.
    Trust,
    /// Makes the cluster use the new key, and creates the new tokens.
    Switch,
    /// Deletes the old tokens and gossip keys.
    Finish,
}

impl Release {
    /// Takes a step, unless it is done. [`prepare`](Self::prepare) must have succeeded.
    pub async fn rotate(
        &self,
        step: Step,
        datacenter: &str,
        log: &dyn Fn(&str),
    ) -> Result<(), String> {
        let mut keys = self.keys().await?;
        let api = self.client(&keys, datacenter)?;
        match (step, keys.pending.clone(), keys.previous.clone()) {
            (Step::Trust, None, None) => keys.pending = Some(ClusterKey(entropy::secret())),
            (Step::Switch, Some(new), None) => {
                let datacenters =
                    call(&api, &Method::GET, "/v1/catalog/datacenters", &[], "").await?;
                if 1 < items(&datacenters).len() {
                    return Err("other datacenters would not trust the new CA".to_owned());
                }
                retry(log, async || self.check_rollout(false).await).await?;
                let pairs =
                    tokens(&keys.current, datacenter).into_iter().zip(tokens(&new, datacenter));
                for (old, new) in pairs {
                    retry(log, async || copy_token(&api, &old, &new).await).await?;
                }
                keys.next = Some(new.clone());
                self.store_keys(&keys).await?;
                retry(log, async || switch(&api, &new).await).await?;
                (keys.pending, keys.previous) =
                    (None, Some(std::mem::replace(&mut keys.current, new)));
            }
            (Step::Finish, None, Some(old)) => {
                retry(log, async || self.check_rollout(true).await).await?;
                retry(log, async || revoke(&api, &tokens(&old, datacenter), &keys.current).await)
                    .await?;
                keys.previous = None;
            }
            (Step::Trust, Some(_), None)
            | (Step::Switch, None, Some(_))
            | (Step::Finish, None, None) => return Ok(()),
            (_, None, None) => return Err("first set rotation=trust".to_owned()),
            (_, Some(_), None) => return Err("first set rotation=switch".to_owned()),
            (_, _, Some(_)) => return Err("first set rotation=finish".to_owned()),
        }
        self.store_keys(&keys).await?;
        self.prepare(datacenter).await
    }

    /// A client with the management token, which trusts both CAs.
    fn client(&self, keys: &Keys, datacenter: &str) -> Result<ApiClient, String> {
        let mut api =
            ApiClient::new(Endpoint::Tls(format!("{}.{}.svc:8501", self.name, self.namespace)));
        let trusted: String = keys
            .pending
            .iter()
            .chain([&keys.current])
            .map(|it| Authority::derive(it).certificate)
            .collect();
        api.connector = Connector::from_pem(Some(&trusted), None)?;
        Ok(with_token(&api, &tokens(&keys.current, datacenter)[0]))
    }

    /// Fails unless all servers run with the previous step. They read the token for DNS only when they start.
    async fn check_rollout(&self, is_switched: bool) -> Result<(), String> {
        let set = self.stateful_set().await?.unwrap_or_default();
        let (spec, status) = (&set["spec"], &set["status"]);
        let is_done = spec["template"]["metadata"]["annotations"]["tribune/switched"]
            == is_switched.to_string().as_str()
            && status["observedGeneration"] == set["metadata"]["generation"]
            && status["updatedReplicas"] == spec["replicas"];
        is_done
            .then_some(())
            .ok_or_else(|| "some servers have not restarted with the previous step".to_owned())
    }
}

/// Succeeds once the cluster uses only the `new` key.
async fn switch(api: &ApiClient, new: &ClusterKey) -> Result<(), String> {
    let state = call(api, &Method::GET, "/v1/operator/cluster-key", &[], "").await?;
    match state["Stage"].as_str() {
        Some("stable")
            if state["Authorities"][0] == Authority::derive(new).id.to_string().as_str() =>
        {
            keyring(api, &Method::POST, &gossip_key(new)).await?;
            keyring(api, &Method::PUT, &gossip_key(new)).await
        }
        Some("stable") => {
            call(api, &Method::PUT, "/v1/operator/cluster-key/rotate", &[], "").await?;
            Err("the rotation has begun".to_owned())
        }
        Some("requested") => {
            Err("Kubernetes has not passed the new key to the leader's pod yet".to_owned())
        }
        _ => Err("some nodes lack the new key. `tribune cluster-key status` names them".to_owned()),
    }
}

async fn revoke(
    api: &ApiClient,
    old_tokens: &[String],
    current: &ClusterKey,
) -> Result<(), String> {
    for secret in old_tokens {
        if let Some(id) = find_token(api, secret).await?.unwrap_or_default()["AccessorID"].as_str()
        {
            call(api, &Method::DELETE, &format!("/v1/acl/token/{id}"), &[], "").await?;
        }
    }
    let pools = call(api, &Method::GET, KEYRING, &[], "").await?;
    let all = items(&pools).iter().filter_map(|it| it["Keys"].as_object()).flat_map(|it| it.keys());
    for key in all.filter(|it| **it != gossip_key(current)).collect::<BTreeSet<_>>() {
        keyring(api, &Method::DELETE, key).await?;
    }
    Ok(())
}

/// The key for both pools. It is derived, so that a repeated step has the same one.
fn gossip_key(key: &ClusterKey) -> String {
    base64(&derive_secret(key, "gossip of the chart"))
}

async fn keyring(api: &ApiClient, method: &Method, key: &str) -> Result<(), String> {
    call(api, method, KEYRING, &[], &json!({ "Key": key }).to_string()).await.map(drop)
}

/// Without a sync, its token does not exist.
async fn copy_token(api: &ApiClient, old: &str, new: &str) -> Result<(), String> {
    let Some(token) = find_token(api, old).await? else { return Ok(()) };
    let links =
        json!({ "Policies": token["Policies"], "TemplatedPolicies": token["TemplatedPolicies"] });
    put_token(api, new, token["Description"].as_str().unwrap_or_default(), links).await
}

async fn find_token(api: &ApiClient, secret: &str) -> Result<Option<Value>, String> {
    let reply = ask(&with_token(api, secret), &Method::GET, "/v1/acl/token/self", &[], "").await?;
    (reply.status != 403).then(|| reply.json()).transpose().map_err(|it| format!("Tribune: {it}"))
}

fn with_token(api: &ApiClient, secret: &str) -> ApiClient {
    ApiClient { headers: vec![("X-Consul-Token", secret.to_owned())], ..api.clone() }
}

const KEYRING: &str = "/v1/operator/keyring";
