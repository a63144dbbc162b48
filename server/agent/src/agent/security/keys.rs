//! Keeps the cluster keys of a server in step with the replicated state. The [`Keeper`] decides the steps.

use std::sync::Arc;

use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use tribune_acl::{ClusterKey, ClusterKeys};
use tribune_base::json;
use tribune_base::secret::Secret;
use tribune_core::Encryption;
use tribune_core::background::derived::Derived;
use tribune_core::background::keys::{
    CHECK_INTERVAL, CLOCK_INTERVAL, Keeper, KeyTask, Stored, renews_own_certificate,
};
use tribune_io::gossip::Guard;
use tribune_io::handle::AgentHandle;
use tribune_io::tls::Material;
use tribune_io::tls::enroll::EnrollError;
use tribune_io::tls::issue::{
    Authority, IssueError, Key, Subject, derive_secret, management_token,
};
use tribune_io::{clock, entropy};
use tribune_state::trust::{KeyId, LIFETIME};

use super::Credentials;
use super::store::{AUTHORITIES, read_keys};
use crate::agent::Failed;
use crate::config::{Issuance, MANAGEMENT_TOKEN};

/// The cluster keys of a server, and their authorities in the same order.
#[derive(Debug, Default)]
pub(super) struct Authorities {
    pub(super) keys: ClusterKeys,
    pub(super) ids: Vec<KeyId>,
    all: Vec<Authority>,
}

impl Authorities {
    fn new(keys: ClusterKeys) -> Self {
        let all: Vec<_> = keys.0.iter().map(Authority::derive).collect();
        Self { keys, ids: all.iter().map(|it| it.id).collect(), all }
    }

    /// Their certificates, in PEM format.
    pub(super) fn certificates(&self) -> String {
        self.all.iter().map(|it| it.certificate.as_str()).collect()
    }

    /// A new certificate, followed by that of its authority, which joining agents know only by its hash.
    pub(super) fn issue(&self, subject: &Subject, public_key: &[u8]) -> Result<String, IssueError> {
        let authority = &self.all[0];
        Ok(authority.issue(subject, public_key, (clock::wall(), LIFETIME))?
            + &authority.certificate)
    }
}

impl Credentials {
    /// Makes keys durable, and then uses them.
    pub(super) fn store_keys(&self, keys: ClusterKeys) -> Result<(), Failed> {
        block_in_place(|| self.store.write_keys(&keys).and_then(|()| self.use_keys(keys)))
    }

    /// Trusts the authorities of these keys. In a secure cluster, this server also signs a new certificate for
    /// itself.
    pub(super) fn use_keys(&self, keys: ClusterKeys) -> Result<(), Failed> {
        let (config, authorities) = (&self.config, Arc::new(Authorities::new(keys)));
        let trusted = authorities.certificates();
        let issued = match config.tls.issuance {
            Issuance::Off => None,
            Issuance::AutoEncrypt => Material::from_pem(&trusted, None),
            Issuance::Secure => {
                let mut subject =
                    Subject::of_node(&self.node, config.advertise_addr, &config.dns.domain);
                for name in &config.tls.auto_encrypt_names {
                    match name.parse() {
                        Ok(address) => subject.addresses.push(address),
                        Err(_) => subject.names.push(name.clone()),
                    }
                }
                let key = Key::generate();
                let chain = authorities
                    .issue(&subject, &key.public)
                    .map_err(|it| Failed::new("tls", it))?;
                Material::from_pem(&trusted, Some((&chain, &key.private.0)))
            }
        };
        // A full disk must not keep this server from renewing its certificate.
        if let Some(Err(error)) = issued.is_some().then(|| self.store.write(AUTHORITIES, &trusted))
        {
            warn!("{error}");
        }
        self.update(|it| (it.authorities, it.issued) = (authorities, issued.unwrap_or_default()))
    }

    /// The stored keys, and the version that this server has announced.
    pub(super) fn stored_keys(&self) -> (Arc<Authorities>, u64) {
        let state = self.state();
        (Arc::clone(&state.authorities), state.key_version)
    }

    /// Executes the tasks of the keeper, and renews the certificate of this server.
    pub(super) async fn maintain_keys(self, agent: AgentHandle) {
        let changes = async {
            loop {
                self.follow_members(&agent);
                tokio::select! {
                    () = agent.trust_changed() => self.changed.notify_one(),
                    () = agent.federation_changed() => {}
                }
            }
        };
        let renewals = async {
            loop {
                sleep(CLOCK_INTERVAL).await;
                let expires = self.state().issued.certificate().map(|it| it.expires);
                let keys = self.stored_keys().0.keys.clone();
                if renews_own_certificate(expires, clock::wall())
                    && let Err(error) = block_in_place(|| self.use_keys(keys))
                {
                    warn!("cannot renew the certificate of this server: {error}");
                    sleep(CHECK_INTERVAL).await;
                }
            }
        };
        tokio::join!(self.execute_tasks(&agent), changes, renewals);
    }

    /// Trusts the authorities in the record of the federation, and stores them for the next start.
    fn follow_members(&self, agent: &AgentHandle) {
        let updated =
            self.state().federation.affiliation.authorities.updated(&agent.view().snapshot);
        let is_secure = self.config.tls.issuance == Issuance::Secure;
        let Some(authorities) = updated.filter(|_| is_secure) else { return };
        // A full disk must not keep an old authority trusted.
        let stored = block_in_place(|| {
            self.update(|it| it.federation.affiliation.authorities = authorities)?;
            let federation = self.state().federation.clone();
            self.store.write_federation(&federation)
        });
        match stored {
            Ok(()) => info!("this server trusts the current CAs of the datacenters"),
            Err(error) => warn!("cannot store the CAs of the datacenters: {error}"),
        }
        self.changed.notify_one();
    }

    async fn execute_tasks(&self, agent: &AgentHandle) {
        let is_secure = self.config.tls.issuance == Issuance::Secure;
        let mut keeper = Keeper::new(self.node.clone(), is_secure, |it| Authority::derive(it).id);
        loop {
            let mut result = Ok(());
            match self.next_task(&mut keeper, agent) {
                KeyTask::Idle(pause) => _ = timeout(pause, self.changed.notified()).await,
                KeyTask::Sleep(pause) => sleep(pause).await,
                KeyTask::Warn(text) => warn!("{text}"),
                KeyTask::Announce(version, stage) => {
                    result = self.update(|it| it.key_version = version).inspect(|()| {
                        info!(version, ?stage, "this server has the cluster keys");
                    });
                }
                KeyTask::Store(keys) => result = self.store_keys(keys),
                KeyTask::SaveToken(token) => result = block_in_place(|| self.save_token(&token)),
                KeyTask::Submit(call) => keeper.on_reply(agent.submit(call).await),
            }
            if let Err(error) = result {
                keeper.on_failure(&error.to_string());
            }
        }
    }

    /// Writes the file only if that changes it, so that a full disk does not stop the renewal of a certificate.
    fn save_token(&self, token: &Secret) -> Result<(), Failed> {
        let (path, text) = (self.store.path(MANAGEMENT_TOKEN), format!("{}\n", token.0));
        if std::fs::read_to_string(&path).is_ok_and(|it| it == text) {
            return Ok(());
        }
        self.store.write(MANAGEMENT_TOKEN, &text)?;
        info!(file = %path.display(), "Saved the management token of the new cluster key");
        Ok(())
    }

    fn next_task(&self, keeper: &mut Keeper, agent: &AgentHandle) -> KeyTask {
        let (view, (authorities, version)) = (Arc::clone(&agent.view()), self.stored_keys());
        let (keys, ids) = (&authorities.keys, &authorities.ids);
        let mut derived = Vec::new();
        if self.config.tls.issuance == Issuance::Secure {
            let datacenter = &self.config.datacenter;
            derived.extend(keys.0.iter().zip(ids).map(|(key, id)| Derived {
                id: *id,
                token: Secret(management_token(key, datacenter).to_string()),
                gossip: gossip_keys(key, datacenter).map(|it| Secret(json::base64(&it))),
            }));
        }
        let keyrings = &[&self.guards.0, &self.guards.1].map(keys_in_use);
        let stored = Stored { keys, ids, version, derived: &derived, keyrings };
        let is_slow = keeper.is_resealing();
        let mut draw = || match &self.config.tls.next_cluster_key_file {
            Some(path) => read_keys(path).map(|it| it.0[0].clone()).map_err(|it| it.to_string()),
            None => Ok(ClusterKey(entropy::secret())),
        };
        let mut next = || keeper.next(stored, &view, agent.now(), &mut draw);
        if is_slow { block_in_place(next) } else { next() }
    }
}

/// The gossip keys of the LAN pool and of the WAN pool that follow from a cluster key.
pub(super) fn gossip_keys(key: &ClusterKey, datacenter: &str) -> [[u8; 32]; 2] {
    [derive_secret(key, &format!("LAN {datacenter}")), derive_secret(key, "WAN")]
}

/// The keys of a pool. One that sends in the clear has none in use, and cannot pass on a new one.
fn keys_in_use(guard: &Guard) -> Vec<Secret> {
    let keyring = guard.keyring().filter(|_| guard.encryption() == Encryption::On);
    keyring.iter().flat_map(|it| it.keys()).map(|it| Secret(it.to_base64())).collect()
}

impl From<EnrollError> for Failed {
    fn from(error: EnrollError) -> Self {
        Self::new("certificate authority", error)
    }
}
