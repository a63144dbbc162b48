//! Asks the servers for certificates: the first one of an agent, and all later ones of a client agent.

use std::net::SocketAddr;

use tokio::task::block_in_place;
use tokio::time::sleep;
use tracing::{info, warn};
use tribune_api::acl::AgentToken;
use tribune_api::keyring::KeyringOperation;
use tribune_base::secret::Secret;
use tribune_base::time::Duration;
use tribune_core::security::duty::{is_renewal_due, retry_pause};
use tribune_core::{Call, PoolKind, Reply};
use tribune_io::clock;
use tribune_io::handle::AgentHandle;
use tribune_io::tls::Material;
use tribune_io::tls::certificate::Node;
use tribune_io::tls::enroll::{EnrollError, Grant, Proof, Request, draw_secret};
use tribune_io::tls::issue::Key;
use tribune_state::trust::KeyId;

use super::Credentials;
use super::store::Identity;
use crate::agent::Failed;
use crate::agent::join::Pool;
use crate::config::{Config, Issuance};

/// An agent that asks for one certificate, with a new key.
pub(super) struct Applicant<'a> {
    config: &'a Config,
    node: Node,
    /// The configured authorities.
    files: Material,
    key: Key,
    attempt: Secret,
}

type Granted = Result<(Identity, Grant), EnrollError>;

impl<'a> Applicant<'a> {
    pub(super) fn new(config: &'a Config, node: Node, files: Material) -> Self {
        Self { config, node, files, key: Key::generate(), attempt: draw_secret() }
    }

    /// Asks with the configured token.
    pub(super) async fn join(&self, servers: &[SocketAddr]) -> Granted {
        let tls = &self.config.tls;
        let (proof, pinned) = match &tls.join_token {
            Some(token) => (Proof::JoinToken(token.secret.clone()), Some(token.authority)),
            None if tls.issuance == Issuance::AutoEncrypt => {
                let token = self.config.acl.token(&[AgentToken::Agent, AgentToken::Default]);
                (Proof::AclToken(token.map(|it| it.secret.clone())), None)
            }
            None => return Err(EnrollError::Refused("this agent needs -join-token".to_owned())),
        };
        self.ask(servers, (proof, None), (&self.files, pinned)).await
    }

    /// Asks with the previous certificate, and with the token if the servers no longer accept that.
    pub(super) async fn renew(&self, previous: &Identity, mut servers: Vec<SocketAddr>) -> Granted {
        if servers.is_empty() {
            servers = Pool::all(self.config)[0].addresses().await;
            let stored: Vec<_> =
                previous.servers.iter().filter(|it| !servers.contains(it)).collect();
            servers.extend(stored);
        }
        let material = previous.material().unwrap_or_default().or(&self.files);
        match self
            .ask(&servers, (Proof::Certificate, Some(previous.version)), (&material, None))
            .await
        {
            Err(error @ EnrollError::Unavailable(_)) => {
                self.join(&servers).await.map_err(|it| match it {
                    EnrollError::Refused(reason) => EnrollError::Unavailable(format!(
                        "{error}. It cannot join again either: {reason}"
                    )),
                    EnrollError::Unavailable(_) => error,
                })
            }
            result => result,
        }
    }

    /// Asks one server after the other. `version`: that of the stored authorities, if there are any.
    async fn ask(
        &self,
        servers: &[SocketAddr],
        (proof, version): (Proof, Option<u64>),
        trust: (&Material, Option<KeyId>),
    ) -> Granted {
        let request = Request {
            node: self.node.clone(),
            proof,
            public_key: self.key.public.clone(),
            version: version.unwrap_or(0),
            attempt: self.attempt.clone(),
            names: self.config.tls.auto_encrypt_names.clone(),
        };
        let mut result =
            Err(EnrollError::Unavailable("no address of a server is known".to_owned()));
        for server in servers {
            result = request.send(*server, trust, &self.config.dns.domain).await;
            if !matches!(result, Err(EnrollError::Unavailable(_))) {
                break;
            }
        }
        let grant = result?;
        let identity = Identity {
            key: self.key.private.0.clone(),
            certificate: grant.certificate.clone(),
            authorities: grant.authorities.clone(),
            version: grant.version,
            confirmed: version.unwrap_or(grant.version),
            servers: servers.iter().copied().take(STORED_SERVERS_MAX).collect(),
        };
        Ok((identity, grant))
    }
}

impl Credentials {
    /// Renews the certificate of this client agent whenever that is due. An agent without servers in its pool
    /// renews it too: it may have missed a change of the gossip key, which comes with the certificate.
    pub(super) async fn renew_certificate(self, agent: AgentHandle) {
        let mut identity = self.store.identity().expect("the file was read at the start");
        let mut attempts = 0;
        loop {
            sleep(retry_pause(attempts).max(CHECK_INTERVAL)).await;
            let Ok(Reply::Servers(servers)) = agent.submit(Call::Servers).await else { continue };
            let newest = servers.iter().map(|it| it.1).fold(identity.version, u64::max);
            let expires = agent.view().tls.expires.unwrap_or_default();
            if !servers.is_empty()
                && !is_renewal_due(expires, identity.confirmed, newest, clock::wall())
            {
                attempts = 0;
                continue;
            }
            // Any member can announce a version, so successful attempts become rarer too.
            attempts += 1;
            let mut servers: Vec<_> = servers.into_iter().map(|it| it.0).collect();
            let first = (self.node.id.0.0 % servers.len().max(1) as u128) as usize;
            servers.rotate_left(first);
            match self.renew(&agent, &identity, servers).await {
                Ok(renewed) => {
                    info!(version = renewed.version, "renewed the certificate of this agent");
                    attempts *= u32::from(renewed.version == identity.version);
                    identity = renewed;
                }
                Err(error) => {
                    warn!(%expires, "cannot renew the certificate of this agent: {error}");
                }
            }
        }
    }

    async fn renew(
        &self,
        agent: &AgentHandle,
        previous: &Identity,
        servers: Vec<SocketAddr>,
    ) -> Result<Identity, Failed> {
        let (is_alone, files) = (servers.is_empty(), self.state().configured.rpc.1.clone());
        let applicant = Applicant::new(&self.config, self.node.clone(), files);
        let (identity, grant) = applicant.renew(previous, servers).await?;
        let issued = identity.material()?;
        block_in_place(|| self.store.write_identity(&identity))?;
        self.update(|it| it.issued = issued)?;
        if is_alone {
            block_in_place(|| self.replace_gossip_keys(&grant.lan_keys))
                .map_err(|it| Failed::new("encrypt", it))?;
            // If this fails, the agent is still alone and tries again.
            _ = agent
                .submit(Call::Join { pool: PoolKind::Lan, addrs: identity.servers.clone() })
                .await;
        }
        Ok(identity)
    }

    fn replace_gossip_keys(&self, keys: &[Secret]) -> Result<(), String> {
        let (guard, keys): (_, Vec<_>) =
            (&self.guards.0, keys.iter().map(|it| it.0.clone()).collect());
        let Some(primary) = keys.first().cloned() else { return Ok(()) };
        let before = guard.execute(&KeyringOperation::List)?;
        let removed =
            before.into_iter().filter(|it| !keys.contains(it)).map(KeyringOperation::Remove);
        let installed = keys.iter().cloned().map(KeyringOperation::Install);
        let mut operations = installed.chain([KeyringOperation::Use(primary)]).chain(removed);
        operations.try_for_each(|it| guard.execute(&it).map(drop))
    }
}

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const STORED_SERVERS_MAX: usize = 16;
