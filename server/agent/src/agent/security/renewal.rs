//! Asks the servers for certificates: the first one of an agent, and all later ones of a client agent.
//! [`renewal`](tribune_core::background::renewal) decides when and where.

use std::net::SocketAddr;

use tokio::task::block_in_place;
use tokio::time::sleep;
use tracing::{info, warn};
use tribune_api::acl::AgentToken;
use tribune_api::keyring::KeyringOperation;
use tribune_base::secret::Secret;
use tribune_base::time::Instant;
use tribune_core::background::renewal::{
    Applicant, Application, ApplicationStep, Due, Renewal, Standing,
};
use tribune_core::call::Source;
use tribune_core::security::gossip_changes;
use tribune_core::{Call, PoolKind, Reply};
use tribune_io::clock;
use tribune_io::handle::AgentHandle;
use tribune_io::tls::Material;
use tribune_io::tls::certificate::Node;
use tribune_io::tls::enroll::{self, EnrollError, Grant, Proof, draw_secret};
use tribune_io::tls::issue::Key;

use super::Credentials;
use super::store::Identity;
use crate::agent::Failed;
use crate::agent::join::Pool;
use crate::config::{Config, Issuance};

/// Sends the requests for one certificate, with a new key.
pub(super) struct Courier<'a> {
    config: &'a Config,
    pub(super) applicant: Applicant,
    /// The configured authorities.
    files: Material,
    private_key: Secret,
    created: tokio::time::Instant,
}

impl<'a> Courier<'a> {
    pub(super) fn new(config: &'a Config, node: Node, files: Material) -> Self {
        let (tls, Key { private, public }) = (&config.tls, Key::generate());
        let token = match &tls.join_token {
            Some(token) => Some(Proof::JoinToken(token.secret.clone())),
            None => (tls.issuance == Issuance::AutoEncrypt).then(|| {
                let token = config.acl.token(&[AgentToken::Agent, AgentToken::Default]);
                Proof::AclToken(token.map(|it| it.secret.clone()))
            }),
        };
        let (attempt, names) = (draw_secret(), tls.auto_encrypt_names.clone());
        let applicant = Applicant { node, token, public_key: public, attempt, names };
        Self {
            config,
            applicant,
            files,
            private_key: private,
            created: tokio::time::Instant::now(),
        }
    }

    /// The pool whose addresses are those of the servers to ask. A new datacenter asks the primary one.
    pub(super) fn pool(&self) -> Pool {
        let is_of_datacenter = matches!(self.applicant.token, Some(Proof::DatacenterToken(..)));
        Pool::all(self.config).remove(is_of_datacenter.into())
    }

    pub(super) fn now(&self) -> Instant {
        Instant::START + self.created.elapsed()
    }

    /// Delivers the application that `apply` makes for the addresses in `retry_join`. Those that are found late follow if
    /// no server has answered.
    pub(super) async fn deliver_to_retry_join(
        &self,
        apply: impl Fn(Vec<SocketAddr>) -> Application,
        previous: Option<&Identity>,
    ) -> Result<(Identity, Grant), EnrollError> {
        let mut search = self.pool().search();
        loop {
            let result = self.deliver(apply(search.next().await), previous).await;
            if search.is_complete() || !matches!(result, Err(EnrollError::Unavailable(_))) {
                search.warn(|_, _| true);
                return result;
            }
        }
    }

    /// Executes the steps of an application.
    async fn deliver(
        &self,
        mut application: Application,
        previous: Option<&Identity>,
    ) -> Result<(Identity, Grant), EnrollError> {
        let certified =
            previous.and_then(|it| it.material().ok()).unwrap_or_default().or(&self.files);
        let pinned = self.config.tls.join_token.as_ref().map(|it| it.authority);
        let mut step = application.begin(self.now());
        let (standing, grant) = loop {
            step = match step {
                ApplicationStep::Ask(server, request) => {
                    let is_renewal = application.presents_certificate();
                    let (material, pinned) =
                        if is_renewal { (&certified, None) } else { (&self.files, pinned) };
                    let domain = &self.config.dns.domain;
                    let answer = enroll::send(&request, server, material, pinned, domain).await;
                    if application.has_met_silence(&answer, self.now()) {
                        application.start_over(self.pool().named_addresses().await);
                    }
                    application.on_answer(answer, self.now())
                }
                ApplicationStep::Pause(pause, reason) => {
                    warn!(
                        "{reason}. If its agent has stopped, the servers notice that in a few seconds"
                    );
                    sleep(pause).await;
                    application.begin(self.now())
                }
                ApplicationStep::Done(result) => break result?,
            };
        };
        let identity = Identity {
            key: self.private_key.0.clone(),
            certificate: grant.certificate.clone(),
            authorities: grant.authorities.clone(),
            version: standing.version,
            confirmed: standing.confirmed,
            servers: standing.servers,
        };
        Ok((identity, grant))
    }
}

impl Credentials {
    /// Renews the certificate of this client agent whenever that is due.
    pub(super) async fn renew_certificate(self, agent: AgentHandle) {
        let mut identity = self.store.identity().expect("the file was read at the start");
        let (mut standing, mut is_saved) = (identity.standing(), true);
        let mut renewal = Renewal::default();
        loop {
            sleep(renewal.pause()).await;
            if !is_saved && self.save(&agent, &identity).is_ok() {
                info!("saved the certificate of this agent");
                (standing, is_saved) = (identity.standing(), true);
            }
            let Ok(Reply::Servers(servers)) = agent.submit(Call::Servers).await else { continue };
            let expires = agent.view().tls.expires.unwrap_or_default();
            let Some(due) =
                renewal.check(self.node.id, &standing, &servers, (expires, clock::wall()))
            else {
                continue;
            };
            match self.renew(&agent, &identity, &standing, due).await {
                Ok(renewed) => identity = renewed,
                Err(error) => {
                    warn!(%expires, "cannot renew the certificate of this agent: {error}");
                    continue;
                }
            }
            let saved = self.save(&agent, &identity);
            is_saved = saved.is_ok();
            info!(version = identity.version, "renewed the certificate of this agent");
            if let Err(error) = saved {
                warn!("the agent uses its new certificate, but cannot save it yet: {error}");
            } else {
                renewal.on_renewed(&standing, &identity.standing());
                standing = identity.standing();
            }
        }
    }

    fn save(&self, agent: &AgentHandle, identity: &Identity) -> Result<(), Failed> {
        let saved = block_in_place(|| self.store.write_identity(identity));
        agent.observer().on_certificate_saved(saved.as_ref().err().map(Failed::to_string));
        saved
    }

    /// Gets a certificate and uses it. `standing` is the saved one: if the agent confirmed keys that it has only in
    /// memory, their rotation could end, and after a restart it would trust only a retired authority.
    async fn renew(
        &self,
        agent: &AgentHandle,
        previous: &Identity,
        standing: &Standing,
        due: Due,
    ) -> Result<Identity, Failed> {
        let is_alone = due == Due::Alone;
        let files = self.state().configured.rpc.1.clone();
        let courier = Courier::new(&self.config, self.node.clone(), files);
        let apply = |servers| courier.applicant.clone().renew(standing, servers);
        let (identity, grant) = match due {
            Due::Pool(servers) => courier.deliver(apply(servers), Some(previous)).await?,
            Due::Alone => {
                let apply = |found| apply(standing.servers_after(found));
                courier.deliver_to_retry_join(apply, Some(previous)).await?
            }
        };
        let issued = identity.material()?;
        self.update(|it| it.issued = issued)?;
        if is_alone {
            // If one of these fails, the agent is still alone and tries again.
            if let Err(error) = block_in_place(|| self.replace_gossip_keys(&grant.lan_keys)) {
                warn!("cannot take the gossip keys of the cluster: {error}");
            }
            _ = agent.submit(Source::Stored.call(PoolKind::Lan, identity.servers.clone())).await;
        }
        Ok(identity)
    }

    fn replace_gossip_keys(&self, keys: &[Secret]) -> Result<(), String> {
        let guard = &self.guards.0;
        let own =
            if keys.is_empty() { Vec::new() } else { guard.execute(&KeyringOperation::List)? };
        gossip_changes(own, keys).iter().try_for_each(|it| guard.execute(it).map(drop))
    }
}
