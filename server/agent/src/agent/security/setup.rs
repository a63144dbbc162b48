//! The first start of an agent with the cluster's own authority: it founds a cluster, or joins one. A new cluster
//! may also join a federation.

use std::io::{IsTerminal as _, Write as _};
use std::net::SocketAddr;

use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};
use tribune_acl::{Caller, ClusterKey, ClusterKeys};
use tribune_api::acl::{AgentToken, Settings};
use tribune_base::id::Uuid;
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::Duration;
use tribune_core::background::enroll::{commit, committed};
use tribune_core::background::renewal::renews_at_start;
use tribune_io::gossip::{Key, Keyring, file};
use tribune_io::handle::AgentHandle;
use tribune_io::tls::Material;
use tribune_io::tls::certificate::Node;
use tribune_io::tls::enroll::{EnrollError, Grant, JoinToken, Proof};
use tribune_io::tls::issue::{Authority, derive_token, management_token};
use tribune_io::{clock, entropy};
use tribune_state::trust::{Command, Invitation};

use super::keys::gossip_keys;
use super::renewal::Courier;
use super::store::{self, Federation, IDENTITY, Identity, JOIN_TOKEN, KEYS, Store};
use super::{Credentials, DAY, own_node};
use crate::agent::restore::Restored;
use crate::agent::{ConfigLoader, Failed};
use crate::config::{Config, Issuance, MANAGEMENT_TOKEN, SECURE_MARK};

/// Puts the keys and certificates into the data directory that the agent needs before it can talk to others.
/// Returns the configuration, which depends on those files.
pub(in crate::agent) async fn prepare(
    config: Config,
    loader: &ConfigLoader,
    restored: &Restored,
) -> Result<Config, Failed> {
    let (store, node) = (Store::new(&config), own_node(&config, restored.node_id));
    let is_secure = config.tls.issuance == Issuance::Secure;
    if config.tls.issuance == Issuance::Off || config.server && !is_secure {
        return Ok(config);
    }
    let is_recoverable = !is_secure
        || store.has(RECOVERY_TOKEN)
        || config.acl.token(&[AgentToken::Recovery]).is_some();
    if !is_recoverable {
        // A full disk must not keep the agent from starting.
        let token = Uuid::from_entropy(u128::from_be_bytes(entropy::secret()));
        _ = store.write(RECOVERY_TOKEN, &format!("{token}\n")).inspect_err(|it| warn!("{it}"));
    }
    let reload = || loader().map_err(|it| Failed::new("configuration", it));
    let is_prepared = store.has(if config.server { KEYS } else { IDENTITY });
    let datacenter_token = config.tls.join_token.as_ref().filter(|it| it.datacenter.is_some());
    if is_prepared && (store.has(SECURE_MARK) || !is_secure) {
        if !config.server {
            resume(&config, &store, node).await?;
        } else if let Some(token) = datacenter_token
            && store.federation()?.token != Some(token.secret.digest())
        {
            // This datacenter works alone too, and may be a member already.
            match add_datacenter(&config, &store, node, token, Patience::Once).await {
                Ok(()) => return reload(),
                Err(error) => warn!("{error}. The next start tries again"),
            }
        } else if restored.core.raft.snapshot.is_none() && restored.core.raft.entries.is_empty() {
            warn_of_ignored_key(&config, &store);
        }
        return if is_recoverable { Ok(config) } else { reload() };
    }
    if let Some(token) = datacenter_token {
        // An admitted key must survive a crash. One from a file does, and the operator may still have to correct that.
        if config.tls.cluster_key_file.is_none() {
            store_first_keys(&config, &store)?;
        }
        add_datacenter(&config, &store, node, token, Patience::UntilAnswered).await?;
        found(&reload()?, &store)?;
    } else if config.server && config.tls.join_token.is_none() {
        found(&config, &store)?;
    } else {
        join(&config, &store, node).await?;
    }
    if is_secure {
        store.write(SECURE_MARK, "While this file exists, the agent starts with -secure.\n")?;
    }
    reload()
}

/// A server without a log may have made its first start with a wrong key. But its stored key may also be the last copy.
fn warn_of_ignored_key(config: &Config, store: &Store) {
    let given = config.tls.cluster_key_file.as_ref().and_then(|it| store::read_keys(it).ok());
    if given.zip(store.keys().ok()).is_some_and(|(given, stored)| given.0 != stored.0) {
        warn!(
            "cluster_key_file is ignored, because the data directory has another key. This server has not joined a \
             cluster yet. To use the file, move the content of the data directory aside"
        );
    }
}

/// The keys of a server that has none yet. Those of the first leader become the cluster's.
pub(super) fn first_keys(config: &Config) -> Result<ClusterKeys, Failed> {
    match &config.tls.cluster_key_file {
        Some(path) => store::read_keys(path),
        None => Ok(ClusterKeys([ClusterKey(entropy::secret())].into())),
    }
}

fn store_first_keys(config: &Config, store: &Store) -> Result<(), Failed> {
    if !store.has(KEYS) {
        let is_first = config.bootstrap_expect == 1 && !store.has(SECURE_MARK);
        if !is_first && config.tls.cluster_key_file.is_none() {
            let advice = "this server needs the key of its cluster. Start it with -join-token, from \
                          `join-token create -server`, or give all servers the same -cluster-key-file";
            return Err(Failed::new("secure", advice));
        }
        store.write_keys(&first_keys(config)?)?;
    }
    Ok(())
}

/// Derives the secrets of a new cluster from its key, so that servers with the same key agree on them.
fn found(config: &Config, store: &Store) -> Result<(), Failed> {
    store_first_keys(config, store)?;
    if config.bootstrap_expect == 1 && !store.has(SECURE_MARK) {
        // The empty file tells the running server to create the token.
        store.write(JOIN_TOKEN, "")?;
    }
    let keys = store.keys()?;
    for (name, derived) in
        [file::LAN, file::WAN].into_iter().zip(gossip_keys(&keys.0[0], &config.datacenter))
    {
        let derived = Key::new(&derived).expect("a key may have 32 bytes");
        let key = config.encrypt.key.as_ref().unwrap_or(&derived);
        file::begin(Some(&store.path(name)), Some(key)).map_err(|it| Failed::new("encrypt", it))?;
    }
    if config.primary_datacenter != config.datacenter || config.acl.initial_management.is_some() {
        return Ok(());
    }
    info!(file = %store.path(MANAGEMENT_TOKEN).display(), "Saved the management token");
    store
        .write(MANAGEMENT_TOKEN, &format!("{}\n", management_token(&keys.0[0], &config.datacenter)))
}

/// Asks the servers for a certificate and the keys until one answers.
async fn join(config: &Config, store: &Store, node: Node) -> Result<(), Failed> {
    const FAILURE: &str = "cannot get a certificate";
    if config.join.retry_join.is_empty() && config.join.start_join.is_empty() {
        return Err(Failed::new(FAILURE, "name a server with -retry-join"));
    }
    let courier =
        Courier::new(config, node, config.tls.rpc.read().map_err(|it| Failed::new("tls", it))?);
    let (identity, grant) = apply(&courier, Patience::UntilAnswered, FAILURE).await?;
    store_grant(store, &grant, None)?;
    info!("the cluster has admitted this agent");
    if config.server {
        store.write_keys(&ClusterKeys(grant.cluster_keys.into()))
    } else {
        store.write_identity(&identity)
    }
}

/// Trades the authorities of this datacenter for the keys of the WAN pool and the authorities of the members.
async fn add_datacenter(
    config: &Config,
    store: &Store,
    node: Node,
    token: &JoinToken,
    patience: Patience,
) -> Result<(), Failed> {
    let keys = if store.has(KEYS) { store.keys()? } else { first_keys(config)? };
    let authorities = keys.0.iter().map(|it| Authority::derive(it).id).collect();
    let mut courier = Courier::new(config, node, Material::default());
    courier.applicant.token = Some(Proof::DatacenterToken(token.secret.clone(), authorities));
    courier.applicant.attempt = Secret(derive_token(&keys.0[0], "admission").to_string());
    let (_, grant) = apply(&courier, patience, "cannot join the federation").await?;
    store_grant(store, &grant, Some(token.secret.digest()))?;
    info!("the primary datacenter has admitted this one");
    Ok(())
}

/// How often an agent asks the servers.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Patience {
    Once,
    UntilAnswered,
}

/// Applies with the token. `failure` begins the text of each error.
async fn apply(
    courier: &Courier<'_>,
    patience: Patience,
    failure: &str,
) -> Result<(Identity, Grant), Failed> {
    let (pool, started) = (courier.pool(), Instant::now());
    let mut tries = 0;
    loop {
        let apply = |found| courier.applicant.clone().join(found, courier.now());
        let error = match courier.deliver_to_retry_join(apply, None).await {
            Ok(joined) => return Ok(joined),
            Err(error) => error,
        };
        tries += 1;
        match (&error, pool.pause(tries, started.elapsed())) {
            (EnrollError::Unavailable(_), Some(pause)) if patience == Patience::UntilAnswered => {
                warn!(retry_in = ?pause, "{failure}: {error}");
                sleep(pause).await;
            }
            _ => return Err(Failed::new(failure, error)),
        }
    }
}

/// Stores the gossip keys and the federation. `token` has added this datacenter.
fn store_grant(store: &Store, grant: &Grant, token: Option<Digest>) -> Result<(), Failed> {
    for (name, keys) in [(file::LAN, &grant.lan_keys), (file::WAN, &grant.wan_keys)] {
        let mut keys = keys.iter().filter_map(|it| Key::parse(&it.0).ok());
        let Some(mut keyring) = keys.next().map(Keyring::new) else { continue };
        keys.for_each(|it| keyring.install(it));
        file::save(&store.path(name), &keyring).map_err(|it| Failed::new("encrypt", it))?;
    }
    let Some(affiliation) = grant.federation.clone() else { return Ok(()) };
    store.write_federation(&Federation { affiliation, token })
}

/// Checks the stored certificate of a client agent. Tries to renew one that is not valid now, so that the first join succeeds.
async fn resume(config: &Config, store: &Store, node: Node) -> Result<(), Failed> {
    let identity = store.identity()?;
    let certificate = identity.material()?.certificate();
    let Some(certificate) = certificate.filter(|it| it.node.as_ref() == Some(&node)) else {
        let advice = "the certificate is for another node name, node id or datacenter. Restore them, or join \
                      again with an empty data directory";
        return Err(Failed::new(store.path(IDENTITY).display(), advice));
    };
    if renews_at_start(certificate.expires, clock::wall()) {
        let files = config.tls.rpc.read().map_err(|it| Failed::new("tls", it))?;
        let (courier, standing) = (Courier::new(config, node, files), identity.standing());
        let times = (certificate.expires, clock::wall());
        let apply = |found| {
            courier.applicant.clone().resume(&standing, standing.servers_after(found), times)
        };
        // After a failure, the running agent tries again and logs the reason.
        if let Ok((renewed, _)) = courier.deliver_to_retry_join(apply, Some(&identity)).await {
            _ = store.write_identity(&renewed);
        }
    }
    Ok(())
}

impl Credentials {
    /// Creates the first join token of a cluster that this server has founded alone, and prints how to use it.
    pub(in crate::agent) async fn invite_first_agents(self, agent: AgentHandle) {
        let config = &self.config;
        let issues = config.server && config.tls.issuance != Issuance::Off;
        if !issues || !self.store.path(JOIN_TOKEN).metadata().is_ok_and(|it| it.len() == 0) {
            return;
        }
        while !agent.view().snapshot.all().cluster_keys().is_some_and(|it| it.is_secure) {
            sleep(Duration::from_millis(20)).await;
        }
        let token = JoinToken::generate(self.state().authorities.ids[0]);
        let invitation = Invitation {
            digest: token.secret.digest(),
            is_server: false,
            node: "*".to_owned(),
            uses: None,
            datacenter: None,
        };
        let Secret(token) = token.text();
        let call = commit(Caller::UNRESTRICTED, Command::Invite(Box::new(invitation), DAY));
        let invited = committed(agent.submit(call).await);
        if let Err(error) = invited
            .map_err(Failed::from)
            .and_then(|()| self.store.write(JOIN_TOKEN, &format!("{token}\n")))
        {
            return error!("there is no join token yet. Use `join-token create`: {error}");
        }
        let mut flags = format!(
            "-retry-join={}",
            SocketAddr::new(config.advertise_addr, config.ports.serf_lan)
        );
        for (flag, value, default) in
            [("datacenter", &config.datacenter, "dc1"), ("domain", &config.dns.domain, "consul")]
        {
            flags.extend((value != default).then(|| format!(" -{flag}={value}")));
        }
        // Any other output ends up in a file or in the journal.
        let (token, place) = if std::io::stdout().is_terminal() {
            (token.as_str(), String::new())
        } else {
            ("TOKEN", format!("\n    TOKEN is in {}\n", self.store.path(JOIN_TOKEN).display()))
        };
        let mut text = format!(
            "\n==> The cluster is secured. For 24 hours, this command joins another machine:\n\n    \
             tribune agent -join-token={token} {flags} -data-dir={}\n{place}",
            self.store.path("").components().as_path().display()
        );
        if let Ok(file) = self.store.path(MANAGEMENT_TOKEN).canonicalize() {
            text += "\n==> To manage the cluster from this machine:\n\n";
            text += &format!("    export CONSUL_HTTP_TOKEN_FILE={}\n", file.display());
        }
        // The token must not be in the log, which clients and debug bundles read.
        _ = writeln!(std::io::stdout(), "{text}");
    }
}

const RECOVERY_TOKEN: &str = Settings::RECOVERY_FILE;
