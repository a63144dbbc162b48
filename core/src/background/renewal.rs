//! Decides when an agent asks for a certificate, which servers it asks, and with which proof. An [`Application`] is
//! for one certificate, and a [`Renewal`] begins those of a running client agent.

use std::net::SocketAddr;

use tribune_base::bug;
use tribune_base::id::NodeId;
use tribune_base::secret::Secret;
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_state::trust::{GRACE, NAME_TAKEN};

use super::duty::{is_ahead, is_renewal_due, retry_pause};
use super::enroll::{EnrollError, Grant, Node, Proof, Request};

/// An agent that needs one certificate.
#[derive(Clone, Debug)]
pub struct Applicant {
    /// The node.
    pub node: Node,
    /// Its join token or ACL token.
    pub token: Option<Proof>,
    /// A new key, in DER format.
    pub public_key: Vec<u8>,
    /// A new secret.
    pub attempt: Secret,
    /// The names that it wants under `auto_encrypt`.
    pub names: Vec<String>,
}

/// What a client agent stores beside its certificate.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Standing {
    /// The version of the cluster keys behind its authorities.
    pub version: u64,
    /// The version that the servers know this agent to have.
    pub confirmed: u64,
    /// Servers to ask if the gossip pool has none.
    pub servers: Vec<SocketAddr>,
}

/// The requests for one certificate. They go to one server after the other, until one decides.
#[derive(Debug)]
pub struct Application {
    applicant: Applicant,
    servers: Vec<SocketAddr>,
    /// The number of servers that were asked in this round.
    asked: usize,
    round: Round,
    /// Whether [`Round::Patient`] follows after a failure.
    may_join: bool,
    /// When the last request was sent.
    asked_at: Instant,
    /// The addresses that have kept a request waiting. They are not asked again.
    silent: Vec<SocketAddr>,
    /// Whether the agent has a previous certificate.
    is_certified: bool,
    /// Why a server has refused the join token alone, while it is asked again with that certificate.
    refusal: Option<String>,
}

#[derive(Debug)]
enum Round {
    /// With the previous certificate, whose authorities have this version.
    Certificate(u64),
    /// With the token, after the previous certificate has failed for this reason.
    Token(EnrollError),
    /// With the token. Until this time, it is repeated while the servers count an earlier agent with this name as
    /// alive.
    Patient(Instant),
}

/// What the shell does next for an application.
#[derive(Debug)]
pub enum ApplicationStep {
    /// Send the request, and pass the result to [`Application::on_answer`]. If the application
    /// [says so](Application::presents_certificate), present the previous certificate and trust its authorities.
    Ask(SocketAddr, Request),
    /// Log the reason, wait, and call [`Application::begin`].
    Pause(Duration, String),
    /// The application has ended.
    Done(Result<(Standing, Grant), EnrollError>),
}

impl Applicant {
    /// Asks with the token.
    pub fn join(self, servers: Vec<SocketAddr>, now: Instant) -> Application {
        self.apply(servers, Round::Patient(now + FAILURE_DETECTION_MAX))
    }

    /// Asks with the previous certificate, and with the token if the servers no longer accept that.
    pub const fn renew(self, previous: &Standing, servers: Vec<SocketAddr>) -> Application {
        self.apply(servers, Round::Certificate(previous.version))
    }

    /// Like [`renew`](Self::renew), before the agent starts. Once it gossips, its node stays alive, and its token
    /// would not admit it. So it waits for its name now if its certificate `expires` too long ago.
    pub fn resume(
        self,
        previous: &Standing,
        servers: Vec<SocketAddr>,
        (expires, now): (WallTime, WallTime),
    ) -> Application {
        Application { may_join: expires + GRACE <= now, ..self.renew(previous, servers) }
    }

    const fn apply(self, servers: Vec<SocketAddr>, round: Round) -> Application {
        let asked_at = Instant::START;
        let silent = Vec::new();
        let is_certified = matches!(round, Round::Certificate(_));
        Application {
            applicant: self,
            servers,
            asked: 0,
            round,
            may_join: false,
            asked_at,
            silent,
            is_certified,
            refusal: None,
        }
    }
}

impl Standing {
    /// The servers to ask without a gossip pool: the configured ones, and then the stored ones.
    pub fn servers_after(&self, mut configured: Vec<SocketAddr>) -> Vec<SocketAddr> {
        let stored: Vec<_> = self.servers.iter().filter(|it| !configured.contains(it)).collect();
        configured.extend(stored);
        configured
    }
}

impl Application {
    /// Begins a round with the first server.
    pub fn begin(&mut self, now: Instant) -> ApplicationStep {
        self.asked = 0;
        self.ask_next(EnrollError::Unavailable("no address of a server is known".to_owned()), now)
    }

    /// Whether the current request goes with the previous certificate.
    pub const fn presents_certificate(&self) -> bool {
        matches!(self.round, Round::Certificate(_)) || self.refusal.is_some()
    }

    /// Whether the last request has waited in vain. All servers may have moved, so the shell then calls
    /// [`start_over`](Self::start_over) before [`on_answer`](Self::on_answer).
    pub fn has_met_silence(&self, answer: &Result<Grant, EnrollError>, now: Instant) -> bool {
        matches!(answer, Err(EnrollError::Unavailable(_)))
            && self.asked_at + SILENCE_MIN <= now
            && self.silent.len() < SILENT_SERVERS_MAX
            && !bug!(S10)
    }

    /// Repeats the round without the silent server. `named` comes first: the current addresses of the names in the
    /// configuration.
    pub fn start_over(&mut self, mut named: Vec<SocketAddr>) {
        self.silent.extend(self.servers[..self.asked].last());
        self.servers.retain(|it| !named.contains(it));
        named.append(&mut self.servers);
        named.retain(|it| !self.silent.contains(it));
        (self.servers, self.asked) = (named, 0);
    }

    /// The last request has ended.
    pub fn on_answer(
        &mut self,
        answer: Result<Grant, EnrollError>,
        now: Instant,
    ) -> ApplicationStep {
        let has_token = matches!(self.applicant.token, Some(Proof::JoinToken(_)));
        let may_prove =
            self.is_certified && has_token && !self.presents_certificate() && !bug!(I07);
        // A server that no longer accepts the certificate ends the handshake, so the token goes alone at first.
        let answer = match (self.refusal.take(), answer) {
            (Some(reason), Err(EnrollError::Unavailable(_))) => Err(EnrollError::Refused(reason)),
            (_, answer) => answer,
        };
        match answer {
            Err(EnrollError::Refused(reason)) if may_prove => {
                (self.asked, self.refusal) = (self.asked - 1, Some(reason.clone()));
                self.ask_next(EnrollError::Refused(reason), now)
            }
            Ok(grant) => {
                let confirmed =
                    if let Round::Certificate(it) = self.round { it } else { grant.version };
                let servers = self.servers.iter().copied().take(STORED_SERVERS_MAX).collect();
                ApplicationStep::Done(Ok((
                    Standing { version: grant.version, confirmed, servers },
                    grant,
                )))
            }
            Err(error @ EnrollError::Unavailable(_)) => self.ask_next(error, now),
            Err(error @ EnrollError::Refused(_)) => self.end_round(error, now),
        }
    }

    /// Asks the next server. If there is none, the round ends with this error.
    fn ask_next(&mut self, error: EnrollError, now: Instant) -> ApplicationStep {
        let (proof, version) = match (&self.round, &self.applicant.token) {
            (Round::Certificate(version), _) => (Proof::Certificate, *version),
            (Round::Token(_) | Round::Patient(_), Some(token)) => (token.clone(), 0),
            (Round::Token(_) | Round::Patient(_), None) => {
                let error = EnrollError::Refused("this agent needs -join-token".to_owned());
                return self.end_round(error, now);
            }
        };
        let gives_up = bug!(S10) && self.asked == 1 && proof == Proof::Certificate;
        let Some(&server) = self.servers.get(self.asked).filter(|_| !gives_up) else {
            return self.end_round(error, now);
        };
        (self.asked, self.asked_at) = (self.asked + 1, now);
        let Applicant { node, public_key, attempt, names, .. } = self.applicant.clone();
        ApplicationStep::Ask(server, Request { node, proof, public_key, version, attempt, names })
    }

    fn end_round(&mut self, error: EnrollError, now: Instant) -> ApplicationStep {
        use EnrollError::{Refused, Unavailable};
        let error = match (&self.round, error) {
            (Round::Certificate(_), error @ Unavailable(_)) => {
                self.round = Round::Token(error);
                return self.begin(now);
            }
            (Round::Patient(until), Refused(reason))
                if reason.ends_with(NAME_TAKEN) && now < *until =>
            {
                return ApplicationStep::Pause(CHECK_INTERVAL, reason);
            }
            (Round::Token(first), Refused(reason)) => {
                Unavailable(format!("{first}. It cannot join again either: {reason}"))
            }
            (Round::Token(first), Unavailable(_)) => first.clone(),
            (Round::Certificate(_) | Round::Patient(_), error) => error,
        };
        if std::mem::take(&mut self.may_join) {
            self.round = Round::Patient(now + FAILURE_DETECTION_MAX);
            return self.begin(now);
        }
        ApplicationStep::Done(Err(error))
    }
}

/// The renewals of a running client agent.
#[derive(Clone, Copy, Debug, Default)]
pub struct Renewal {
    /// The number of consecutive applications.
    attempts: u32,
}

/// The servers at which a client agent applies now.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Due {
    /// Those of its pool, in this order.
    Pool(Vec<SocketAddr>),
    /// [Those that it knows](Standing::servers_after). Most servers do not answer it, so it may have missed a
    /// change of the gossip key. After the grant, it [takes the keys](crate::security::gossip_changes) and joins these servers.
    Alone,
}

impl Renewal {
    /// The time until the next [`check`](Self::check).
    pub fn pause(self) -> Duration {
        retry_pause(self.attempts).max(CHECK_INTERVAL)
    }

    /// Whether the agent `id` applies now. `servers` is the reply to [`Call::Servers`](crate::Call::Servers).
    pub fn check(
        &mut self,
        id: NodeId,
        standing: &Standing,
        servers: &[(SocketAddr, u64)],
        (expires, now): (WallTime, WallTime),
    ) -> Option<Due> {
        let newest = servers.iter().map(|it| it.1).fold(standing.version, u64::max);
        if !servers.is_empty() && !is_renewal_due(expires, standing.confirmed, newest, now) {
            self.attempts = 0;
            return None;
        }
        // Any member can announce a version, so successful attempts become rarer too.
        self.attempts += 1;
        let mut servers: Vec<_> = servers.iter().map(|it| it.0).collect();
        let Some(first) = id.0.0.checked_rem(servers.len() as u128) else {
            return Some(Due::Alone);
        };
        servers.rotate_left(first as usize);
        Some(Due::Pool(servers))
    }

    /// The agent has stored a new certificate.
    pub const fn on_renewed(&mut self, previous: &Standing, renewed: &Standing) {
        if renewed.version != previous.version {
            self.attempts = 0;
        }
    }
}

/// Whether an agent [resumes](Applicant::resume) before it starts: its certificate is not valid now, which
/// `start_join` needs.
pub fn renews_at_start(expires: WallTime, now: WallTime) -> bool {
    expires <= now || is_ahead(expires, now)
}

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const STORED_SERVERS_MAX: usize = 16;

/// How often an application starts over. Names that keep changing their addresses must not keep it from ending.
const SILENT_SERVERS_MAX: usize = 16;

/// Less than the shell waits for a connection.
const SILENCE_MIN: Duration = Duration::from_secs(4);

/// Gossip notices a stopped agent within this time, also in a large pool.
const FAILURE_DETECTION_MAX: Duration = Duration::from_mins(3);
