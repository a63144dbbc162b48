//! Answers the requests of other agents for certificates. The table [`trust`](tribune_state::trust) decides
//! which ones are granted.

use std::net::IpAddr;

use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tracing::info;
use tribune_acl::Caller;
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::Duration;
use tribune_io::gossip::Guard;
use tribune_io::handle::AgentHandle;
use tribune_io::tls::certificate::Node;
use tribune_io::tls::enroll::{EnrollError, Enrollment, Grant, Proof};
use tribune_io::tls::issue::Subject;
use tribune_state::trust::{Command, INVALID_TOKEN, Join};

use super::keys::{commit_as, holder};
use super::{Credentials, State};
use crate::config::Issuance;

impl Credentials {
    /// Answers each request in a task of its own. The limits on connections bound their number.
    pub(super) async fn issue_certificates(self, agent: AgentHandle) {
        let (enrollments, mut requests) = mpsc::channel(1);
        self.rpc.set_enrollments(enrollments);
        while let Some((enrollment, reply)) = requests.recv().await {
            let (this, agent) = (self.clone(), agent.clone());
            tokio::spawn(async move {
                let result = this.grant(&agent, &enrollment).await;
                record(&agent, &enrollment, result.as_ref().err());
                // The other agent may have disconnected.
                _ = reply.send(result);
            });
        }
    }

    async fn grant(
        &self,
        agent: &AgentHandle,
        enrollment: &Enrollment,
    ) -> Result<Grant, EnrollError> {
        let request = &enrollment.request;
        let subject = self.subject(agent, enrollment)?;
        let State { authorities, key_version: version, .. } = self.current_state(agent).await?;
        let (caller, command) = self.admission(agent, enrollment, version)?;
        // An invalid key must not use up a join token.
        let certificate = authorities.issue(&subject, &request.public_key).map_err(refused)?;
        commit_as(agent, caller, command.into()).await?;
        let mut grant = Grant {
            certificate,
            authorities: authorities.certificates(),
            version,
            ..Grant::default()
        };
        if self.config.tls.issuance == Issuance::Secure {
            grant.lan_keys = gossip_keys(&self.guards.0);
        }
        if request.node.is_server {
            grant.wan_keys = gossip_keys(&self.guards.1);
            grant.cluster_keys = authorities.keys.0.to_vec();
        }
        Ok(grant)
    }

    /// The command that decides about a request, and its caller. Only a join token admits a server.
    fn admission(
        &self,
        agent: &AgentHandle,
        enrollment: &Enrollment,
        version: u64,
    ) -> Result<(Caller, Command), EnrollError> {
        let Enrollment { request, certified, .. } = enrollment;
        let (node, view) = (&request.node, agent.view());
        let join = |invitation: Option<Digest>| {
            let (holder, attempt) = (holder(node, version), request.attempt.digest());
            Command::Join(Box::new(Join { holder, invitation, attempt }))
        };
        match (&request.proof, self.config.tls.issuance) {
            (Proof::JoinToken(secret), Issuance::Secure) => {
                // Hosts without a token must not cause log entries.
                let digest = secret.digest();
                if !view.snapshot.all().invitations().any(|(it, _)| it.digest == digest) {
                    return Err(refused(INVALID_TOKEN));
                }
                Ok((Caller::UNRESTRICTED, join(Some(digest))))
            }
            (Proof::AclToken(token), Issuance::AutoEncrypt) if !node.is_server => {
                // An operator may create or correct the token while the agent tries again.
                let caller = view.caller(token.as_ref().map(Secret::digest), agent.now());
                let caller =
                    caller.ok_or_else(|| EnrollError::Unavailable("ACL not found".to_owned()))?;
                let checked =
                    caller.permissions.check(|it| view.snapshot.needs(&join(None).into(), it));
                checked.map_err(|it| EnrollError::Unavailable(caller.lacks(&it)))?;
                Ok((caller, join(None)))
            }
            (Proof::Certificate, _) if !node.is_server && certified.as_ref() == Some(node) => {
                Ok((Caller::UNRESTRICTED, Command::Confirm(holder(node, request.version))))
            }
            _ => Err(refused(
                "The servers do not accept this kind of request. Compare secure and auto_encrypt",
            )),
        }
    }

    /// The names for the certificate. An agent must not get one with which it could pose as another.
    fn subject(
        &self,
        agent: &AgentHandle,
        Enrollment { request, address, .. }: &Enrollment,
    ) -> Result<Subject, EnrollError> {
        let (node, domain) = (&request.node, &self.config.dns.domain);
        if node.datacenter != self.node.datacenter || !Node::is_valid_name(&node.name) {
            return Err(refused("The node name or the datacenter is invalid"));
        }
        let mut subject = Subject::of_node(node, *address, domain);
        let view = agent.view();
        let is_of_another_node = |address: IpAddr| {
            view.snapshot
                .all()
                .node_by_address(&address.to_string())
                .iter()
                .any(|it| !it.name.eq_ignore_ascii_case(&node.name))
        };
        for name in
            request.names.iter().filter(|_| self.config.tls.issuance == Issuance::AutoEncrypt)
        {
            let is_reserved = is_in_domain(name, domain) && !subject.names.contains(name);
            match name.parse() {
                Ok(address)
                    if subject.addresses.contains(&address) || !is_of_another_node(address) =>
                {
                    subject.addresses.push(address);
                }
                Err(_) if Node::is_valid_name(name) && !is_reserved => {
                    subject.names.push(name.clone());
                }
                Ok(_) | Err(_) => {
                    return Err(refused(format!("A client agent cannot have the name {name:?}")));
                }
            }
        }
        Ok(subject)
    }

    /// Waits until this server has all entries from before the request, and their keys. So a new join token
    /// works at every server.
    async fn current_state(&self, agent: &AgentHandle) -> Result<State, EnrollError> {
        let asked = agent.now();
        let current = || {
            let (view, state) = (agent.view(), self.state());
            let keys = view.snapshot.all().cluster_keys()?;
            let is_current =
                Some(asked) <= view.freshness.lease_until.max(view.freshness.current_as_of);
            let has_keys = keys.version == state.key_version && keys.ids == state.authorities.ids;
            (is_current && has_keys).then(|| state.clone())
        };
        let wait = async {
            loop {
                match current() {
                    Some(state) => return state,
                    None => sleep(Duration::from_millis(25)).await,
                }
            }
        };
        let state = timeout(Duration::from_secs(7), wait).await;
        state.map_err(|_| EnrollError::Unavailable("No cluster leader".to_owned()))
    }
}

/// Whether a name is one of those that agents answer, and that identify servers, nodes and services.
fn is_in_domain(name: &str, domain: &str) -> bool {
    name.trim_end_matches('.').to_lowercase().ends_with(&format!(".{domain}"))
}

/// Writes joins and refusals to the audit log.
fn record(
    agent: &AgentHandle,
    Enrollment { request, address, .. }: &Enrollment,
    error: Option<&EnrollError>,
) {
    let (node, address) = (request.node.to_string(), address.to_string());
    let decision = match error {
        None if request.proof != Proof::Certificate => {
            info!(
                node = request.node.name,
                address,
                server = request.node.is_server,
                "admitted a node"
            );
            "allowed"
        }
        Some(EnrollError::Refused(reason)) => reason,
        None | Some(EnrollError::Unavailable(_)) => return,
    };
    let details = [("node", &*node), ("address", &address), ("decision", decision)];
    agent.protection().audit.event("JoinEvent", &details);
}

fn gossip_keys(guard: &Guard) -> Vec<Secret> {
    guard.keyring().iter().flat_map(|it| it.keys()).map(|it| Secret(it.to_base64())).collect()
}

fn refused(reason: impl ToString) -> EnrollError {
    EnrollError::Refused(reason.to_string())
}
