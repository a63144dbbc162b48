//! The shell of a client agent, which executes the steps of its applications, and the connections for them.

use tribune_base::secret::{Digest, Secret};
use tribune_base::time::Duration;
use tribune_core::background::enroll::{EnrollError, Enrollment, Grant, Proof, Request};
use tribune_core::background::renewal::{
    Applicant, Application, ApplicationStep, Due, Renewal, Standing, renews_at_start,
};
use tribune_core::call::Source;
use tribune_core::security::gossip_changes;
use tribune_core::{Call, PoolKind, Reply};
use tribune_state::trust::KeyId;

use super::oracle::Claim;
use super::{Certificate, Phase, Process, Then};
use crate::trace::Place;
use crate::world::host::config::pool_address;
use crate::world::{Operation, RESET, World};

/// A request for a certificate that has no answer yet.
pub(super) struct Pending {
    /// The host whose links it uses.
    from: usize,
    /// The process that has received it.
    server: Option<Process>,
    claim: Claim,
    then: Then<Result<Grant, EnrollError>>,
}

/// What the sender of a request presents in the handshake, and which authorities it trusts.
pub(super) type Handshake = (Option<Certificate>, Vec<KeyId>);

type Granted = Result<(Standing, Grant), EnrollError>;

impl World {
    /// Returns whether the agent has a valid certificate. Otherwise the process applies for one, if it can.
    pub(super) fn prepare_client(&mut self, n: usize) -> bool {
        let (applicant, now) = (self.applicant(n), self.wall(n));
        let shell = &self.shells()[n];
        match shell.certificate.as_ref().map(|it| it.expires) {
            Some(expires) if renews_at_start(expires, now) => {
                let servers = shell.standing.servers_after(self.configured_servers());
                let application = applicant.resume(&shell.standing, servers, (expires, now));
                self.shell(n).phase = Phase::Applying;
                self.apply(n, application, move |world, result| {
                    if let Ok((standing, grant)) = result {
                        world.store_identity(n, standing, &grant);
                    }
                    world.start_agent(n);
                });
            }
            Some(_) => return true,
            None if applicant.token.is_some() => {
                self.shell(n).phase = Phase::Applying;
                self.enroll(n, applicant, RETRY_MAX);
            }
            None => {}
        }
        false
    }

    fn start_agent(&mut self, n: usize) {
        self.shell(n).phase = Phase::Ready;
        self.start(n);
    }

    fn configured_servers(&self) -> Vec<std::net::SocketAddr> {
        self.servers().iter().map(|it| pool_address(PoolKind::Lan, it.place, it.subnet)).collect()
    }

    fn applicant(&mut self, n: usize) -> Applicant {
        let token = self.secure().operator.token_of(n).map(|it| Proof::JoinToken(it.0));
        let attempt = Secret(self.next_serial().to_string());
        Applicant { node: self.node(n), token, public_key: Vec::new(), attempt, names: Vec::new() }
    }

    /// Asks for the first certificate. The process ends after a refusal, or when it has no retries left.
    fn enroll(&mut self, n: usize, applicant: Applicant, retries: u32) {
        let application = applicant.clone().join(self.configured_servers(), self.instant(n));
        self.apply(n, application, move |world, result| match result {
            Ok((standing, grant)) => {
                world.count(Operation::Enroll);
                world.shell(n).set_gossip_keys(&grant.lan_keys);
                world.store_identity(n, standing, &grant);
                world.start_agent(n);
            }
            Err(EnrollError::Unavailable(_)) if retries != 0 => {
                world
                    .later(n, RETRY_INTERVAL, move |world| world.enroll(n, applicant, retries - 1));
            }
            Err(_) => world.shell(n).phase = Phase::Off,
        });
    }

    pub(super) fn certificate_in(&mut self, grant: &Grant) -> Certificate {
        self.secure().issued[grant.certificate.parse::<usize>().expect("a position")].clone()
    }

    fn store_identity(&mut self, n: usize, standing: Standing, grant: &Grant) {
        let certificate = self.certificate_in(grant);
        let shell = self.shell(n);
        shell.trusted = grant.authorities.split(' ').filter_map(Digest::parse).collect();
        (shell.certificate, shell.standing) = (Some(certificate), standing);
    }

    pub(super) fn begin_client(&mut self, n: usize) {
        self.report_security(n);
        self.await_renewal(n, Renewal::default());
    }

    fn await_renewal(&mut self, n: usize, mut renewal: Renewal) {
        self.later(n, renewal.pause(), move |world| {
            world.submit_then(n, Call::Servers, move |world, reply| {
                let Ok(Reply::Servers(servers)) = reply else {
                    panic!("the servers are {reply:?}")
                };
                let shell = &world.shells()[n];
                let expires = shell.certificate.as_ref().map(|it| it.expires).unwrap_or_default();
                match renewal.check(
                    world.node(n).id,
                    &shell.standing,
                    &servers,
                    (expires, world.wall(n)),
                ) {
                    Some(due) => world.renew(n, renewal, due),
                    None => world.await_renewal(n, renewal),
                }
            });
        });
    }

    fn renew(&mut self, n: usize, mut renewal: Renewal, due: Due) {
        let (is_alone, previous) = (due == Due::Alone, self.shells()[n].standing.clone());
        let servers = match due {
            Due::Pool(servers) => servers,
            Due::Alone => previous.servers_after(self.configured_servers()),
        };
        let application = self.applicant(n).renew(&previous, servers);
        self.apply(n, application, move |world, result| {
            let Ok((standing, grant)) = result else { return world.await_renewal(n, renewal) };
            world.store_identity(n, standing.clone(), &grant);
            world.report_security(n);
            if is_alone {
                world.secure().operator.missed.insert(n);
                let shell = world.shell(n);
                let changes = gossip_changes(shell.gossip_keys(), &grant.lan_keys);
                if changes.iter().any(|it| shell.gossip.execute(it).is_err()) {
                    return world.await_renewal(n, renewal);
                }
            }
            renewal.on_renewed(&previous, &standing);
            if is_alone {
                let join = Source::Stored.call(PoolKind::Lan, standing.servers);
                world.submit_then(n, join, move |world, _| world.await_renewal(n, renewal));
            } else {
                world.await_renewal(n, renewal);
            }
        });
    }

    fn apply(
        &mut self,
        n: usize,
        mut application: Application,
        then: impl FnOnce(&mut Self, Granted) + 'static,
    ) {
        let step = application.begin(self.instant(n));
        self.take_step(n, application, step, Box::new(then));
    }

    fn take_step(
        &mut self,
        n: usize,
        mut application: Application,
        step: ApplicationStep,
        then: Then<Granted>,
    ) {
        match step {
            ApplicationStep::Done(result) => then(self, result),
            ApplicationStep::Pause(pause, _) => {
                self.later(n, pause, move |world| world.apply(n, application, then));
            }
            ApplicationStep::Ask(server, request) => {
                let handshake = if application.presents_certificate() {
                    (self.shells()[n].certificate.clone(), self.shells()[n].trusted.clone())
                } else {
                    (None, self.secure().operator.token_of(n).iter().map(|it| it.1).collect())
                };
                let server = self.resolve(&server.to_string());
                let owner = Some(self.process(n));
                self.request_certificate((n, server), request, handshake, move |world, answer| {
                    let next = move |world: &mut Self| {
                        if application.has_met_silence(&answer, world.instant(n)) {
                            application.start_over(world.configured_servers());
                        }
                        let step = application.on_answer(answer, world.instant(n));
                        world.take_step(n, application, step, then);
                    };
                    world.schedule_job(owner, world.now, Box::new(next));
                });
            }
        }
    }

    /// Sends a request for a certificate. An answer or an error follows.
    pub(super) fn request_certificate(
        &mut self,
        (from, to): (usize, Option<usize>),
        request: Request,
        (presented, trusted): Handshake,
        then: impl FnOnce(&mut Self, Result<Grant, EnrollError>) + 'static,
    ) {
        let (serial, claim) = (self.next_serial(), self.claim(&request, presented.as_ref()));
        self.note(Place::Host(from), "apply", serial as u64, || {
            format!("#{serial} at {:?}: {claim:?}", to.map(Place::Host))
        });
        self.secure()
            .requests
            .insert(serial, Pending { from, server: None, claim, then: Box::new(then) });
        let Some((to, delay)) = to.and_then(|to| Some((to, self.travel(from, to)?))) else {
            return self.fail_request(serial, CONNECT_MAX, "no connection");
        };
        self.fail_request(serial, delay + ANSWER_MAX, "no answer");
        self.at(self.now + delay, move |world| {
            let server = &world.shells()[to];
            // A server also accepts a certificate that has expired, or is not valid yet.
            let is_renewable = |it: &Certificate| {
                server.trusted.contains(&it.authority)
                    && request.proof.counts_certificate(it.expires, world.wall(to))
            };
            let is_trusted = server
                .certificate
                .as_ref()
                .is_some_and(|it| it.is_valid(&trusted, world.wall(from)));
            if world.hosts[to].agent().is_none()
                || !is_trusted
                || !presented.iter().all(is_renewable)
            {
                return world.fail_request(serial, RESET, "no handshake");
            }
            let (process, address) = (world.process(to), pool_address(PoolKind::Lan, from, 0).ip());
            let enrollment =
                Enrollment { request, certified: presented.map(|it| it.node), address };
            if let Some(pending) = world.secure().requests.get_mut(&serial) {
                pending.server = Some(process);
            }
            world.later(to, Duration::ZERO, move |world| {
                world.admit_node(to, serial, enrollment, world.instant(to));
            });
        });
    }

    /// How long a message takes. `None`: it is lost.
    fn travel(&mut self, from: usize, to: usize) -> Option<Duration> {
        let fate = self.net.fate(self.now, from, to, &self.plan.knobs);
        if fate.again.is_some() {
            self.net.withdraw(from, to);
        }
        let at = fate.first?;
        self.net.arrive(from, to).then(|| at.since(self.now))
    }

    pub(super) fn send_answer(
        &mut self,
        n: usize,
        serial: usize,
        answer: Result<Grant, EnrollError>,
    ) {
        let Some(pending) = self.secure().requests.get(&serial) else { return };
        let (to, claim) = (pending.from, pending.claim.clone());
        self.check_answer(&claim, &answer);
        if let Some(delay) = self.travel(n, to) {
            self.at(self.now + delay, move |world| world.end_request(serial, answer));
        }
    }

    fn fail_request(&mut self, serial: usize, delay: Duration, reason: &str) {
        let error = EnrollError::Unavailable(reason.to_owned());
        self.at(self.now + delay, move |world| world.end_request(serial, Err(error)));
    }

    /// Fails the requests whose server has crashed.
    pub(super) fn reset_requests(&mut self) {
        let served =
            self.secure().requests.iter().filter_map(|(serial, it)| Some((*serial, it.server?)));
        for (serial, server) in served.collect::<Vec<_>>() {
            if !self.is_alive(server) {
                self.fail_request(serial, RESET, "the connection was reset");
            }
        }
    }

    fn end_request(&mut self, serial: usize, answer: Result<Grant, EnrollError>) {
        let Some(pending) = self.secure().requests.remove(&serial) else { return };
        self.note(Place::Host(pending.from), "answer", answer.is_ok().into(), || {
            format!("#{serial} {:?}", answer.as_ref().map(|it| it.version))
        });
        (pending.then)(self, answer);
    }
}

/// The time limits of a connection for a certificate.
const CONNECT_MAX: Duration = Duration::from_secs(5);
const ANSWER_MAX: Duration = Duration::from_secs(15);

/// The settings of `retry_join`.
const RETRY_MAX: u32 = 2;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
