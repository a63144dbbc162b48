//! Decides which agent gets a certificate, and with which names. The table [`trust`](tribune_state::trust) has the
//! last word, and the shell signs.
//!
//! ```text
//!   Enrollment ──> [ Issuer::step ] ──> sign ──> commit ──> [ Approval::grant ] ──> Grant
//!                    ^          │
//!                    └── wait ──┘
//! ```

use std::collections::BTreeSet;
use std::net::IpAddr;

use tribune_acl::{Caller, ClusterKeys};
use tribune_api::error::Error;
use tribune_base::bug;
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::{Duration, Instant};
use tribune_state::trust::{Admission, Command, INVALID_TOKEN, Join, KeyId, MemberAuthorities};

use super::enroll::{
    Affiliation, EnrollError, Enrollment, Grant, Node, Proof, Request, Subject, commit, committed,
};
use crate::contract::call::Call;
use crate::contract::reply::Reply;
use crate::view::View;

/// What a server knows for a request.
#[derive(Clone, Copy, Debug)]
pub struct Issuer<'a> {
    /// The newest view.
    pub view: &'a View,
    /// The DNS domain.
    pub domain: &'a str,
    /// Whether agents join with join tokens. Otherwise they use `auto_encrypt`.
    pub is_secure: bool,
    /// The keys on the disk of the server, in their order.
    pub stored: &'a [KeyId],
    /// Their version, as the server has announced it.
    pub version: u64,
}

/// The next step for a request.
#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // A step exists only for a moment.
pub enum AdmissionStep {
    /// Take the step again after this time.
    Wait(Duration),
    /// Sign a certificate with the first stored key, and only then submit the call: an invalid key must not use up a
    /// join token.
    Sign(Subject, Call, Approval),
    /// Submit the call, which admits another datacenter. [`grant_datacenter`] has the answer.
    Admit(Call),
}

/// A request that only the log can still refuse.
#[derive(Clone, Copy, Debug)]
pub struct Approval {
    version: u64,
    is_secure: bool,
    is_server: bool,
}

/// All that a server could give to an agent.
#[derive(Debug)]
pub struct Offer {
    /// The signed certificate.
    pub certificate: String,
    /// The authorities of the keys that were stored then.
    pub authorities: String,
    /// These keys.
    pub cluster_keys: ClusterKeys,
    /// The current keys of the LAN pool and of the WAN pool.
    pub gossip_keys: (Vec<Secret>, Vec<Secret>),
    /// What the server has stored about its federation.
    pub federation: Affiliation,
}

impl Issuer<'_> {
    /// The next step for a request that has arrived at `asked`.
    ///
    /// # Errors
    ///
    /// The agent gets no certificate.
    pub fn step(
        &self,
        enrollment: &Enrollment,
        asked: Instant,
        now: Instant,
    ) -> Result<AdmissionStep, EnrollError> {
        let request = &enrollment.request;
        if let Proof::DatacenterToken(secret, authorities) = &request.proof {
            if !self.is_current(asked) {
                return wait(asked, now);
            }
            return self
                .datacenter_admission(request, secret, authorities)
                .map(AdmissionStep::Admit);
        }
        let subject = self.subject(enrollment)?;
        if !self.is_current(asked) {
            return wait(asked, now);
        }
        let (version, is_server) = (self.version, request.node.is_server);
        let approval = Approval { version, is_secure: self.is_secure, is_server };
        Ok(AdmissionStep::Sign(subject, self.admission(enrollment, now)?, approval))
    }

    /// The call that decides about a new datacenter.
    fn datacenter_admission(
        &self,
        request: &Request,
        secret: &Secret,
        authorities: &BTreeSet<KeyId>,
    ) -> Result<Call, EnrollError> {
        let (state, context) = (&self.view.snapshot, &self.view.context);
        let (name, invitation) = (&request.node.datacenter, secret.digest());
        // Hosts without a token must not cause log entries.
        if !state.all().invitations().any(|(it, _)| it.digest == invitation) {
            return Err(match context.acl.primary_in(state) {
                Some(primary) => EnrollError::Unavailable(format!(
                    "a server of {} has answered. Name one of the primary datacenter {primary} with -retry-join-wan",
                    context.datacenter
                )),
                None => refused(INVALID_TOKEN),
            });
        }
        if !request.node.is_server || !(1..=2).contains(&authorities.len()) {
            return Err(refused("Only a server with a cluster key can add its datacenter"));
        }
        let is_recorded = state
            .federation()
            .is_some_and(|it| it.member_names().contains(&**name) || it.is_retired(name));
        let servers = self.view.coordinates.datacenters.iter().filter(|it| *it.name == **name);
        if !is_recorded && servers.flat_map(|it| &it.members).any(|it| it.failed.is_none()) {
            return Err(refused(format!(
                "A datacenter {name} runs in the WAN pool. To replace it, first run `tribune datacenter retire {name}`"
            )));
        }
        let (datacenter, authorities) = (name.clone(), authorities.clone());
        let admission =
            Admission { datacenter, invitation, attempt: request.attempt.digest(), authorities };
        Ok(commit(Caller::UNRESTRICTED, Command::Admit(admission.into())))
    }

    /// Whether this server has all entries from before the request, and their keys. So a new join token works at
    /// every server.
    fn is_current(&self, asked: Instant) -> bool {
        let (freshness, keys) = (self.view.freshness, self.view.snapshot.all().cluster_keys());
        Some(asked) <= freshness.lease_until.max(freshness.current_as_of)
            && keys.is_some_and(|it| it.version == self.version && it.ids == self.stored)
    }

    /// The call that decides about a request. Only a join token admits a server.
    fn admission(&self, enrollment: &Enrollment, now: Instant) -> Result<Call, EnrollError> {
        let (Enrollment { request, certified, .. }, view) = (enrollment, self.view);
        let node = &request.node;
        let join = |invitation: Option<Digest>| {
            let (holder, attempt) = (node.holder(self.version), request.attempt.digest());
            Box::new(Join { holder, invitation, attempt })
        };
        let is_certified = certified.as_ref().is_some_and(|it| it == node || bug!(S09));
        match &request.proof {
            Proof::JoinToken(secret) if self.is_secure => {
                // Hosts without a token must not cause log entries.
                let digest = secret.digest();
                if !view.snapshot.all().invitations().any(|(it, _)| it.digest == digest) {
                    return Err(refused(INVALID_TOKEN));
                }
                let command = if is_certified { Command::Rejoin } else { Command::Join };
                Ok(commit(Caller::UNRESTRICTED, command(join(Some(digest)))))
            }
            Proof::AclToken(token) if !self.is_secure && !node.is_server => {
                // An operator may create or correct the token while the agent tries again.
                let caller = view.caller(token.as_ref().map(Secret::digest), now);
                let caller =
                    caller.ok_or_else(|| EnrollError::Unavailable("ACL not found".to_owned()))?;
                let checked = caller
                    .permissions
                    .check(|it| view.snapshot.needs(&Command::Join(join(None)).into(), it));
                checked.map_err(|it| EnrollError::Unavailable(caller.lacks(&it)))?;
                Ok(commit(caller, Command::Join(join(None))))
            }
            Proof::Certificate if !node.is_server && is_certified => {
                Ok(commit(Caller::UNRESTRICTED, self.confirmation(request)))
            }
            Proof::JoinToken(_)
            | Proof::AclToken(_)
            | Proof::Certificate
            | Proof::DatacenterToken(..) => Err(refused(
                "The servers do not accept this kind of request. Compare secure and auto_encrypt",
            )),
        }
    }

    /// Records the keys that the agent has stored. The response with newer ones may be lost.
    fn confirmation(&self, request: &Request) -> Command {
        let version = if bug!(S11) { self.version } else { request.version };
        Command::Confirm(request.node.holder(version))
    }

    /// The names for the certificate. An agent must not get one with which it could pose as another.
    fn subject(
        &self,
        Enrollment { request, address, .. }: &Enrollment,
    ) -> Result<Subject, EnrollError> {
        let (node, view) = (&request.node, self.view);
        if node.datacenter != view.context.datacenter || !Node::is_valid_name(&node.name) {
            return Err(refused("The node name or the datacenter is invalid"));
        }
        let mut subject = Subject::of_node(node, *address, self.domain);
        let is_of_another_node = |address: IpAddr| {
            let nodes = view.snapshot.all().node_by_address(&address.to_string());
            nodes.iter().any(|it| !it.name.eq_ignore_ascii_case(&node.name))
        };
        for name in request.names.iter().filter(|_| !self.is_secure) {
            let is_reserved = is_in_domain(name, self.domain) && !subject.names.contains(name);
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
}

impl Approval {
    /// The part of the offer that the agent gets, after the reply to the call.
    ///
    /// # Errors
    ///
    /// The log has refused the request, or has not committed it.
    pub fn grant(self, reply: Result<Reply, Error>, offer: Offer) -> Result<Grant, EnrollError> {
        match committed(reply) {
            Err(EnrollError::Refused(_)) if bug!(S08) => {}
            result => result?,
        }
        let Offer { certificate, authorities, cluster_keys, gossip_keys: (lan, wan), federation } =
            offer;
        let mut grant =
            Grant { certificate, authorities, version: self.version, ..Grant::default() };
        if self.is_secure {
            grant.lan_keys = lan;
        }
        if self.is_server {
            (grant.wan_keys, grant.cluster_keys) = (wan, cluster_keys.0.to_vec());
            grant.federation = Some(federation).filter(|it| *it != Affiliation::default());
        }
        Ok(grant)
    }
}

/// What a new datacenter gets. `view` is from after the reply to its call, and `wan_keys` are the current ones.
///
/// # Errors
///
/// The log has refused the request, or has not committed it.
pub fn grant_datacenter(
    reply: Result<Reply, Error>,
    view: &View,
    wan_keys: Vec<Secret>,
) -> Result<Grant, EnrollError> {
    committed(reply)?;
    let record = view.snapshot.federation().filter(|it| it.is_primary());
    let record =
        record.ok_or_else(|| EnrollError::Unavailable("the primary has moved".to_owned()))?;
    let primary = Some(view.context.datacenter.clone());
    let federation = Some(Affiliation { primary, authorities: MemberAuthorities::of(record) });
    Ok(Grant { wan_keys, federation, ..Grant::default() })
}

/// The step of a server whose state is not current.
fn wait(asked: Instant, now: Instant) -> Result<AdmissionStep, EnrollError> {
    if now < asked + WAIT_MAX {
        Ok(AdmissionStep::Wait(POLL_INTERVAL))
    } else {
        Err(EnrollError::Unavailable("No cluster leader".to_owned()))
    }
}

/// Whether a name is one of those that agents answer, and that identify servers, nodes and services.
fn is_in_domain(name: &str, domain: &str) -> bool {
    name.trim_end_matches('.').to_lowercase().ends_with(&format!(".{domain}"))
}

fn refused(reason: impl Into<String>) -> EnrollError {
    EnrollError::Refused(reason.into())
}

/// How long a request waits for a current state, and how often it looks.
const WAIT_MAX: Duration = Duration::from_secs(7);
const POLL_INTERVAL: Duration = Duration::from_millis(25);
