//! Answers the requests of other agents for certificates. The [`Issuer`] decides which ones are granted.

use tokio::sync::mpsc;
use tokio::time::sleep;
use tracing::info;
use tribune_base::secret::Secret;
use tribune_core::background::admission::{AdmissionStep, Issuer, Offer, grant_datacenter};
use tribune_core::background::enroll::{EnrollError, Enrollment, Grant, Proof};
use tribune_io::gossip::Guard;
use tribune_io::handle::AgentHandle;

use super::Credentials;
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
        let asked = agent.now();
        let (authorities, subject, call, approval) = loop {
            let (authorities, version) = self.stored_keys();
            let step = Issuer {
                view: &agent.leased_view().0,
                domain: &self.config.dns.domain,
                is_secure: self.config.tls.issuance == Issuance::Secure,
                stored: &authorities.ids,
                version,
            }
            .step(enrollment, asked, agent.now())?;
            match step {
                AdmissionStep::Wait(pause) => sleep(pause).await,
                AdmissionStep::Admit(call) => {
                    let reply = agent.submit(call).await;
                    return grant_datacenter(reply, &agent.view(), gossip_keys(&self.guards.1));
                }
                AdmissionStep::Sign(subject, call, it) => break (authorities, subject, call, it),
            }
        };
        let certificate = authorities.issue(&subject, &enrollment.request.public_key);
        let certificate = certificate.map_err(|it| EnrollError::Refused(it.to_string()))?;
        let reply = agent.submit(call).await;
        let offer = Offer {
            certificate,
            authorities: authorities.certificates(),
            cluster_keys: authorities.keys.clone(),
            gossip_keys: (gossip_keys(&self.guards.0), gossip_keys(&self.guards.1)),
            federation: self.state().federation.affiliation.clone(),
        };
        approval.grant(reply, offer)
    }
}

/// Writes joins and refusals to the audit log.
fn record(
    agent: &AgentHandle,
    Enrollment { request, address, .. }: &Enrollment,
    error: Option<&EnrollError>,
) {
    let (node, address) = (request.node.to_string(), address.to_string());
    let decision = match error {
        None if matches!(request.proof, Proof::DatacenterToken(..)) => {
            info!(datacenter = request.node.datacenter, address, "admitted a datacenter");
            "allowed"
        }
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
