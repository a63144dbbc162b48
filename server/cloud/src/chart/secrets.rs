//! The cluster key in Kubernetes, and the tokens and the CA that derive from it. Helm never sees these, so neither an
//! upgrade nor `helm template` can replace them.

use hyper::Method;
use serde_json::{Value, json};
use tribune_acl::ClusterKey;
use tribune_base::json::{base64, base64_decode};
use tribune_io::entropy;
use tribune_io::tls::issue::{Authority, derive_token, management_token, parse_keys};

use super::Release;
use crate::kubernetes::Kubernetes;

/// The Secret with the cluster key. Only a rotation adds the other keys.
pub(super) struct Keys {
    pub(super) current: ClusterKey,
    /// Clients trust its CA already.
    pub(super) pending: Option<ClusterKey>,
    /// The servers may switch to it, or have done so.
    pub(super) next: Option<ClusterKey>,
    /// Its tokens are still valid.
    pub(super) previous: Option<ClusterKey>,
}

impl Release {
    /// Before the servers start: creates the cluster key unless there is one, and stores what derives from it.
    pub async fn prepare(&self, datacenter: &str) -> Result<(), String> {
        let name = &self.name;
        let stored = self.find("secrets", "-tokens").await?.unwrap_or_default();
        if let Some(old) =
            stored["metadata"]["annotations"][DATACENTER].as_str().filter(|it| *it != datacenter)
        {
            return Err(format!(
                "the datacenter must stay {old}. For a new and empty cluster, first save a backup outside of the volumes with `tribune snapshot save`. Then delete the volumes and the Secret {name}-tokens"
            ));
        }
        let Keys { current, pending, .. } = self.keys().await?;
        let [management, dns, sync] = tokens(&current, datacenter);
        let config = format!("acl {{ tokens {{ dns = \"{dns}\" }} }}\n");
        let data = json!({ "management.token": management, "dns.token": dns, "dns.hcl": config, "sync.token": sync });
        let secret = json!({ "metadata": { "annotations": { DATACENTER: datacenter } }, "stringData": data });
        self.store("secrets", "-tokens", secret).await?;

        let trusted = Vec::from_iter([current].iter().chain(&pending).map(Authority::derive));
        let ids = Vec::from_iter(trusted.iter().map(|it| it.id.to_string())).join(" ");
        // Each derived certificate has another serial number, so those for the same keys are kept.
        if self.authorities().await?.as_ref() == Some(&ids) {
            return Ok(());
        }
        let bundle: String = trusted.into_iter().map(|it| it.certificate).collect();
        let map = json!({ "metadata": { "annotations": { AUTHORITY: ids } }, "data": { "ca.pem": bundle } });
        self.store("configmaps", "-ca", map).await
    }

    /// Fails if the chart would replace the installation with the name `former` by a new and empty one.
    pub async fn check_name(&self, former: &str) -> Result<(), String> {
        let other = Self { name: former.to_owned(), namespace: self.namespace.clone() };
        if self.authorities().await?.is_none() && other.authorities().await?.is_some() {
            return Err(format!(
                "the servers and their volumes have the name {former}, so set fullnameOverride={former}. For a new and empty cluster, delete the ConfigMap {former}-ca"
            ));
        }
        Ok(())
    }

    /// The ids of the CAs in the `ConfigMap`.
    async fn authorities(&self) -> Result<Option<String>, String> {
        let map = self.find("configmaps", "-ca").await?.unwrap_or_default();
        Ok(map["metadata"]["annotations"][AUTHORITY].as_str().map(str::to_owned))
    }

    pub(super) async fn keys(&self) -> Result<Keys, String> {
        let Self { name, namespace } = self;
        let secret = match self.find("secrets", "").await? {
            Some(it) => it,
            None if self.stateful_set().await?.is_some() => {
                return Err(format!(
                    "the Secret {name} with the cluster key is gone. Create it again from your copy"
                ));
            }
            None => {
                let data = json!({ FIELDS[0]: base64(&entropy::secret::<32>()) });
                self.send(
                    &Method::POST,
                    "secrets",
                    &json!({ "metadata": { "name": name }, "stringData": data }),
                )
                .await?
            }
        };
        let invalid =
            |field| format!("the Secret {namespace}/{name} needs a {field} from `tribune keygen`");
        let parse = |text| {
            Some(parse_keys(&String::from_utf8_lossy(&base64_decode(text).ok()?))?.0[0].clone())
        };
        let [current, pending, next, previous] = FIELDS.map(|field| {
            secret["data"][field]
                .as_str()
                .map(|it| parse(it).ok_or_else(|| invalid(field)))
                .transpose()
        });
        let current = current?.ok_or_else(|| invalid(FIELDS[0]))?;
        Ok(Keys { current, pending: pending?, next: next?, previous: previous? })
    }

    pub(super) async fn store_keys(&self, keys: &Keys) -> Result<(), String> {
        let all = [
            Some(&keys.current),
            keys.pending.as_ref(),
            keys.next.as_ref(),
            keys.previous.as_ref(),
        ];
        let texts = all.map(|key| key.map(|it| base64(base64(&it.0).as_bytes())));
        self.store(
            "secrets",
            "",
            json!({ "data": Value::from_iter(FIELDS.into_iter().zip(texts)) }),
        )
        .await
    }

    async fn find(&self, kind: &str, suffix: &str) -> Result<Option<Value>, String> {
        let path = self.path(&format!("{kind}/{}{suffix}", self.name));
        Ok(Kubernetes::default().server().await?.find(&path).await?)
    }

    /// Creates or updates an object.
    async fn store(&self, kind: &str, suffix: &str, mut object: Value) -> Result<(), String> {
        let name = format!("{}{suffix}", self.name);
        object["metadata"]["name"] = json!(name);
        let (method, path) = match self.find(kind, suffix).await? {
            Some(_) => (Method::PATCH, format!("{kind}/{name}")),
            None => (Method::POST, kind.to_owned()),
        };
        self.send(&method, &path, &object).await.map(drop)
    }

    async fn send(&self, method: &Method, path: &str, object: &Value) -> Result<Value, String> {
        Ok(Kubernetes::default()
            .server()
            .await?
            .call(method, &self.path(path), &[], Some(object))
            .await?)
    }

    fn path(&self, rest: &str) -> String {
        format!("/api/v1/namespaces/{}/{rest}", self.namespace)
    }
}

/// The tokens for management, for DNS and for the sync.
pub(super) fn tokens(key: &ClusterKey, datacenter: &str) -> [String; 3] {
    let [dns, sync] =
        ["dns", "sync"].map(|it| derive_token(key, &format!("{it} token {datacenter}")));
    [management_token(key, datacenter), dns, sync].map(|it| it.to_string())
}

/// In the order of the fields of [`Keys`].
const FIELDS: [&str; 4] = ["cluster.key", "pending.key", "next.key", "previous.key"];

const AUTHORITY: &str = "tribune/authority";
const DATACENTER: &str = "tribune/datacenter";
