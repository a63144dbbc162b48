//! The address of the API server and the credentials for it: from a kubeconfig, or from the pod.

use std::env;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tribune_api::yaml::{self, Dialect};
use tribune_base::json::{base64, base64_decode};
use tribune_client::{ApiClient, Endpoint};
use tribune_io::tls::Connector;

use super::plugin::Cache;
use crate::{read, variable};

/// Returns a client, and the prefix of all paths.
pub(super) async fn load(
    kubeconfig: Option<&Path>,
    cache: &Cache,
) -> Result<(ApiClient, String), String> {
    let home = env::home_dir().unwrap_or_default().join(".kube/config");
    let mut paths =
        variable("KUBECONFIG").map_or_else(|| vec![home], |it| env::split_paths(&it).collect());
    paths.retain(|it| it.is_file());
    match kubeconfig {
        Some(path) => of_files(&[path.to_owned()], cache).await,
        None if paths.is_empty() => of_pod(),
        None => of_files(&paths, cache).await,
    }
}

fn of_pod() -> Result<(ApiClient, String), String> {
    let address = super::address_in_pod().ok_or("there is no kubeconfig, and this is no pod")?;
    let mut api = ApiClient::new(Endpoint::Tls(address));
    let file = |name| {
        read(format!("/var/run/secrets/kubernetes.io/serviceaccount/{name}"))
            .map_err(|it| format!("{it}. Is automountServiceAccountToken off?"))
    };
    api.headers.push(("Authorization", format!("Bearer {}", file("token")?)));
    api.connector = Connector::from_pem(Some(&file("ca.crt")?), None)?;
    Ok((api, String::new()))
}

/// Like `kubectl`, takes each entry from the first file that has it.
async fn of_files(paths: &[PathBuf], cache: &Cache) -> Result<(ApiClient, String), String> {
    let mut files = Vec::new();
    for path in paths {
        let parsed = yaml::parse(&read(path)?, Dialect::Flagd);
        files.push((path.as_path(), parsed.map_err(|it| format!("{}: {it}", path.display()))?));
    }
    let first = paths[0].display();
    let find = |kind: &str, name: &Value| {
        let mut entries = files.iter().flat_map(|(path, file)| {
            file[format!("{kind}s")].as_array().into_iter().flatten().map(move |it| (*path, it))
        });
        let found = entries
            .find(|it| it.1["name"] == *name)
            .map(|(path, it)| Entry { path, fields: &it[kind] });
        found.ok_or_else(|| format!("{first} has no {kind} {name}"))
    };
    let current =
        files.iter().map(|it| &it.1["current-context"]).find(|it| !it.is_null() && *it != "");
    let context =
        find("context", current.ok_or_else(|| format!("{first} has no current-context"))?)?;
    let cluster = find("cluster", &context.fields["cluster"])?;
    let user = match &context.fields["user"] {
        name if name.is_null() || name == "" => Entry { fields: &Value::Null, ..context },
        name => find("user", name)?,
    };
    client(&cluster, &user, cache).await
}

async fn client(
    cluster: &Entry<'_>,
    user: &Entry<'_>,
    cache: &Cache,
) -> Result<(ApiClient, String), String> {
    let unsupported =
        [(user, "auth-provider"), (user, "password"), (user, "as"), (cluster, "proxy-url")];
    if let Some((entry, key)) = unsupported.iter().find(|(entry, key)| !entry.fields[key].is_null())
    {
        let path = entry.path.display();
        return Err(format!(
            "{path}: {key} is not supported. Connect directly, with a token, a client certificate or exec"
        ));
    }
    let server = cluster
        .text("server")
        .ok_or_else(|| format!("{} names no server", cluster.path.display()))?;
    let (scheme, rest) = server.split_once("://").unwrap_or(("https", server));
    let (host, prefix) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let mut api = ApiClient::new(
        Endpoint::parse(&format!("{scheme}://{host}")).map_err(|it| it.to_string())?,
    );
    let mut token = user.file("tokenFile")?.or_else(|| user.text("token").map(str::to_owned));
    let (mut chain, mut key) = (user.pem("client-certificate")?, user.pem("client-key")?);
    let trusted = cluster.pem("certificate-authority")?;
    if token.is_none() && chain.is_none() && !user.fields["exec"].is_null() {
        let authority = trusted.as_ref().map(|it| base64(it.as_bytes()));
        let described = json!({ "server": server, "certificate-authority-data": authority });
        let fields = &cache.get(&user.fields["exec"], described, user.directory()).await?;
        [token, chain, key] = ["token", "clientCertificateData", "clientKeyData"]
            .map(|it| Entry { fields, ..*user }.text(it).map(str::to_owned));
    }
    api.headers.extend(token.map(|it| ("Authorization", format!("Bearer {}", it.trim()))));
    api.connector = Connector::from_pem(trusted.as_deref(), chain.as_deref().zip(key.as_deref()))
        .map_err(|it| format!("{}: {it}", cluster.path.display()))?;
    api.tls.skip_verify = cluster.fields["insecure-skip-tls-verify"] == true;
    cluster.text("tls-server-name").unwrap_or_default().clone_into(&mut api.tls.server_name);
    Ok((api, prefix.trim_end_matches('/').to_owned()))
}

/// A cluster, a user or a context.
struct Entry<'a> {
    /// The file that has it.
    path: &'a Path,
    fields: &'a Value,
}

impl Entry<'_> {
    fn text(&self, key: &str) -> Option<&str> {
        self.fields[key].as_str().filter(|it| !it.is_empty())
    }

    fn directory(&self) -> &Path {
        self.path.parent().unwrap_or(self.path)
    }

    fn file(&self, key: &str) -> Result<Option<String>, String> {
        self.text(key).map(|it| read(self.directory().join(it))).transpose()
    }

    fn pem(&self, key: &str) -> Result<Option<String>, String> {
        let Some(data) = self.text(&format!("{key}-data")) else { return self.file(key) };
        let bytes = base64_decode(&data.split_whitespace().collect::<String>());
        let bytes =
            bytes.map_err(|_| format!("{}: {key}-data is no base64", self.path.display()))?;
        Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
    }
}

#[tokio::test]
async fn a_kubeconfig_gives_the_address_and_the_token_or_names_what_is_wrong() {
    let dir = tempfile::tempdir().unwrap();
    let paths = ["first", "second"].map(|it| dir.path().join(it));
    let cache = Cache::default();
    let load = async |user: &str| {
        let first = format!(
            "\u{feff}current-context: c\r\nusers:\r\n- name: u\r\n  user: {{ {user} }}\r\n"
        );
        let second = "{contexts: [{name: c, context: {cluster: k, user: u}}], users: [{name: u, user: {token: late}}],
            clusters: [{name: k, cluster: {server: 'https://[::1]/k8s/c-1/'}}]}";
        for (path, text) in paths.iter().zip([&first, second]) {
            std::fs::write(path, text).unwrap();
        }
        of_files(&paths, &cache)
            .await
            .map(|(api, prefix)| format!("{} {prefix} {}", api.endpoint.host(), api.headers[0].1))
    };
    std::fs::write(dir.path().join("t"), "def\n").unwrap();
    assert_eq!(load("token: abc").await.unwrap(), "[::1]:443 /k8s/c-1 Bearer abc");
    assert_eq!(load("tokenFile: t").await.unwrap(), "[::1]:443 /k8s/c-1 Bearer def");
    assert!(load("as: admin").await.unwrap_err().contains("first: as is not supported"));
    assert!(load("exec: { command: 'false' }").await.unwrap_err().contains("fails: exit status 1"));
    assert!(
        load("exec: { command: echo, args: ['1'] }").await.unwrap_err().contains("prints no token")
    );
    assert!(
        load("client-key-data: '!'").await.unwrap_err().ends_with("client-key-data is no base64")
    );
    assert!(of_files(&paths[..1], &cache).await.unwrap_err().ends_with("has no context \"c\""));
}
