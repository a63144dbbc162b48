//! Keeps the cluster keys of a server in step with the replicated state. [`ServerKeys`] decides the steps.

use std::sync::Arc;

use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use tribune_acl::{Caller, ClusterKey, ClusterKeys};
use tribune_api::plan::{Write, WriteAnswer};
use tribune_base::time::Duration;
use tribune_core::security::duty::{KeyStep, ServerKeys, is_renewal_due, retry_pause};
use tribune_core::{Call, Reply};
use tribune_io::handle::AgentHandle;
use tribune_io::tls::Material;
use tribune_io::tls::certificate::Node;
use tribune_io::tls::enroll::EnrollError;
use tribune_io::tls::issue::{Authority, IssueError, Key, Subject};
use tribune_io::{clock, entropy};
use tribune_state::trust::{Command, Holder, KeyId, LIFETIME};
use tribune_state::{Entry, acl, combine};

use super::Credentials;
use super::store::AUTHORITIES;
use crate::agent::Failed;
use crate::config::Issuance;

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
                let subject =
                    Subject::of_node(&self.node, config.advertise_addr, &config.dns.domain);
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

    /// Takes the steps that are due, after each change of the state.
    pub(super) async fn maintain_keys(self, agent: AgentHandle) {
        let steps = async {
            let mut failures = 0;
            loop {
                match self.take_step(&agent).await {
                    Ok(true) => failures = 0,
                    Ok(false) => _ = timeout(CHECK_INTERVAL, self.changed.notified()).await,
                    Err(error) => {
                        // A change of the leader or of a holder causes single failures.
                        if 3 <= failures {
                            warn!("{error}");
                        }
                        _ = timeout(retry_pause(failures), self.changed.notified()).await;
                        failures += 1;
                    }
                }
            }
        };
        let changes = async {
            loop {
                agent.trust_changed().await;
                self.changed.notify_one();
            }
        };
        // The clock may be set at any time, and without a valid certificate no step succeeds.
        let renewals = async {
            loop {
                sleep(CLOCK_INTERVAL).await;
                let (own, stored) = {
                    let state = self.state();
                    (state.issued.certificate(), Arc::clone(&state.authorities))
                };
                if own.is_some_and(|it| is_renewal_due(it.expires, 0, 0, clock::wall()))
                    && let Err(error) = block_in_place(|| self.use_keys(stored.keys.clone()))
                {
                    warn!("cannot renew the certificate of this server: {error}");
                    sleep(CHECK_INTERVAL).await;
                }
            }
        };
        tokio::join!(steps, changes, renewals);
    }

    /// Takes one step, if one is due. Returns whether it did.
    async fn take_step(&self, agent: &AgentHandle) -> Result<bool, Failed> {
        let (view, state) = (Arc::clone(&agent.view()), self.state().clone());
        let stored = &state.authorities;
        let leads = view.freshness.leads;
        let is_current = leads || view.freshness.current_as_of.is_some();
        let Some(keys) = view.snapshot.all().cluster_keys().filter(|_| is_current) else {
            return Ok(false);
        };
        if keys.ids == stored.ids && keys.version != state.key_version {
            self.update(|it| it.key_version = keys.version)?;
            info!(version = keys.version, stage = ?keys.stage, "this server has the cluster keys");
        }
        let is_secure = self.config.tls.issuance == Issuance::Secure;
        // The leader's time stamps come from this clock.
        let (now, confirmed_at) = (view.wall(agent.now()), state.confirmed_at);
        let server =
            ServerKeys { id: self.node.id, confirmed_at, leads, is_secure, stored: &stored.ids };
        let command = match server.next_step(&view.snapshot, now) {
            None => return Ok(false),
            Some(KeyStep::Adopt(ids)) => {
                return self.adopt(agent, stored, &ids).await.map(|()| true);
            }
            Some(KeyStep::Draw(mut keys)) => {
                let new = ClusterKey(entropy::secret());
                keys.ids.push(Authority::derive(&new).id);
                self.store_keys(ClusterKeys(
                    stored.keys.0.iter().take(1).cloned().chain([new]).collect(),
                ))?;
                Command::SetKeys(keys)
            }
            Some(KeyStep::Reseal(keys)) => {
                reseal(agent, &stored.keys).await?;
                Command::SetKeys(keys)
            }
            Some(KeyStep::Commit(keys)) => Command::SetKeys(keys),
            Some(KeyStep::Confirm(version)) => {
                commit(agent, Command::Confirm(holder(&self.node, version))).await?;
                self.state().confirmed_at = Some(now);
                return Ok(true);
            }
        };
        commit(agent, command).await?;
        Ok(true)
    }

    /// Replaces the stored keys by those with these ids.
    async fn adopt(
        &self,
        agent: &AgentHandle,
        stored: &Authorities,
        ids: &[KeyId],
    ) -> Result<(), Failed> {
        let keys = collect(agent, stored, ids).await?;
        self.store_keys(keys.clone())?;
        // A new server encrypts secrets with a key of its own until it has the cluster's.
        if !stored.ids.is_empty() && !stored.ids.iter().any(|it| ids.contains(it)) {
            let (agent, all) =
                (agent.clone(), ClusterKeys([&*keys.0, &stored.keys.0].concat().into()));
            tokio::spawn(async move {
                if let Err(error) = reseal(&agent, &all).await {
                    warn!("the secrets of the newest tokens may be shown as hidden: {error}");
                }
            });
        }
        Ok(())
    }
}

/// Returns the keys with these ids. Asks other servers for those that are not `stored`, the leader first.
async fn collect(
    agent: &AgentHandle,
    stored: &Authorities,
    ids: &[KeyId],
) -> Result<ClusterKeys, Failed> {
    let view = Arc::clone(&agent.view());
    let servers =
        view.leader_addr.as_deref().into_iter().chain(view.peers.iter().map(String::as_str));
    let mut servers = servers.filter_map(|it| it.parse().ok()).collect::<Vec<_>>().into_iter();
    let mut known = stored.keys.0.to_vec();
    loop {
        let find = |id: &KeyId| known.iter().find(|it| Authority::derive(it).id == *id).cloned();
        if let Some(keys) = ids.iter().map(find).collect() {
            return Ok(ClusterKeys(keys));
        }
        let advice = "if it is lost, replace it with `cluster-key rotate`";
        let server = servers
            .next()
            .ok_or_else(|| Failed::new("no reachable server has the cluster key", advice))?;
        if let Ok(Reply::ClusterKeys(keys)) = agent.submit(Call::ClusterKeys(server)).await {
            known.extend(keys);
        }
    }
}

/// Encrypts all secrets in the state with the first key.
async fn reseal(agent: &AgentHandle, keys: &ClusterKeys) -> Result<(), EnrollError> {
    sleep(SETTLE).await;
    let state = agent.view().snapshot.clone();
    let changes: Vec<_> = block_in_place(|| {
        let changes = state.sealed_secrets().filter_map(|(row, owner, old)| {
            let new = keys.seal(&owner, keys.open(&owner, old)?.borrowed())?;
            (new != *old).then(|| (row, old.clone(), new))
        });
        changes.collect()
    });
    for batch in changes.chunks(RESEALED_MAX) {
        commit(agent, acl::Command::Reseal(batch.to_vec())).await?;
    }
    Ok(())
}

pub(super) fn holder(node: &Node, version: u64) -> Holder {
    Holder { id: node.id, name: node.name.clone(), is_server: node.is_server, version }
}

/// Commits an entry of this server itself.
pub(super) async fn commit(
    agent: &AgentHandle,
    entry: impl Into<Entry>,
) -> Result<(), EnrollError> {
    commit_as(agent, Caller::UNRESTRICTED, entry.into()).await
}

/// Commits an entry if the caller has the permissions for it.
pub(super) async fn commit_as(
    agent: &AgentHandle,
    caller: Caller,
    entry: Entry,
) -> Result<(), EnrollError> {
    let write = Write { entry, caller, answer: WriteAnswer::Empty, pretty: false };
    match agent.submit(Call::Write(write)).await {
        Ok(Reply::Committed { outcomes, .. }) => {
            combine(outcomes).map(drop).map_err(|it| EnrollError::Refused(it.text))
        }
        Ok(_) => Err(EnrollError::Unavailable("the request was not committed".to_owned())),
        Err(error) => Err(EnrollError::Unavailable(error.to_string())),
    }
}

impl From<EnrollError> for Failed {
    fn from(error: EnrollError) -> Self {
        Self::new("certificate authority", error)
    }
}

/// How often a server checks for steps that time alone makes due.
const CHECK_INTERVAL: Duration = Duration::from_mins(1);

/// How often a server compares its certificate with the clock.
const CLOCK_INTERVAL: Duration = Duration::from_secs(1);

/// The time for requests that still use the old key or a certificate of it, before that key is dropped.
const SETTLE: Duration = Duration::from_secs(1);

/// The number of secrets in one log entry.
const RESEALED_MAX: usize = 1_000;
