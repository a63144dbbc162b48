//! The shell of a server: it executes the tasks of its [`Keeper`], and answers requests for certificates.

use tribune_acl::{ClusterKey, ClusterKeys};
use tribune_base::id::Index;
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::{Duration, Instant};
use tribune_core::background::admission::{AdmissionStep, Issuer, Offer};
use tribune_core::background::enroll::{Affiliation, Enrollment};
use tribune_core::background::keys::{
    CLOCK_INTERVAL, Keeper, KeyTask, Stored, renews_own_certificate,
};
use tribune_state::trust;

use super::{Certificate, id_of};
use crate::time::SimTime;
use crate::trace::Place;
use crate::world::World;

/// A keeper that waits for a time, or until the server differs from what it has seen.
pub(super) struct Idle {
    keeper: Keeper,
    until: SimTime,
    seen: Watched,
}

/// The index of the table `trust`, whether the server leads, and whether it has been current.
type Watched = (Index, bool, bool);

impl World {
    pub(super) fn begin_server(&mut self, n: usize) {
        self.use_keys(n, self.shells()[n].cluster_keys.clone());
        self.watch_clock(n);
        let keeper = Keeper::new(self.node(n), true, id_of);
        self.later(n, Duration::ZERO, move |world| world.keep(n, keeper));
    }

    /// Trusts the authorities of these keys, and signs a certificate for this server.
    fn use_keys(&mut self, n: usize, keys: ClusterKeys) {
        let certificate = Certificate::sign(self.node(n), id_of(&keys.0[0]), self.wall(n));
        let shell = self.shell(n);
        shell.trusted = keys.0.iter().map(id_of).collect();
        (shell.cluster_keys, shell.certificate) = (keys, Some(certificate));
        self.report_security(n);
    }

    fn watch_clock(&mut self, n: usize) {
        let shell = &self.shells()[n];
        if renews_own_certificate(shell.certificate.as_ref().map(|it| it.expires), self.wall(n)) {
            self.use_keys(n, shell.cluster_keys.clone());
        }
        self.later(n, CLOCK_INTERVAL, move |world| world.watch_clock(n));
    }

    fn keep(&mut self, n: usize, mut keeper: Keeper) {
        let (view, serial) = (self.hosts[n].view(), self.next_serial());
        let shell = &self.shells()[n];
        let stored = Stored {
            keys: &shell.cluster_keys,
            ids: &shell.trusted,
            version: shell.version,
            derived: &[],
            keyrings: &[Vec::new(), Vec::new()],
        };
        let mut draw = || Ok(ClusterKey(Digest::of(&[&serial.to_le_bytes()]).0));
        let mut delay = Duration::ZERO;
        match keeper.next(stored, &view, self.instant(n), &mut draw) {
            KeyTask::Idle(pause) => {
                let idle =
                    self.watched(n).map(|seen| Idle { keeper, until: self.now + pause, seen });
                return self.shell(n).idle = idle;
            }
            KeyTask::Submit(call) => {
                return self.submit_then(n, call, move |world, reply| {
                    keeper.on_reply(reply);
                    world.keep(n, keeper);
                });
            }
            KeyTask::Sleep(pause) => delay = pause,
            KeyTask::Warn(text) => self.note(Place::Host(n), "warning", 0, || text),
            KeyTask::Announce(version, _) => {
                self.shell(n).version = version;
                self.report_security(n);
            }
            KeyTask::SaveToken(_) => unreachable!("no secret of this model is derived"),
            KeyTask::Store(keys) => {
                self.use_keys(n, keys);
                delay = self.plan.knobs.disk_max;
            }
        }
        self.later(n, delay, move |world| world.keep(n, keeper));
    }

    fn watched(&self, n: usize) -> Option<Watched> {
        let agent = self.hosts[n].agent()?;
        let (index, version) =
            (agent.store().view().index_of(&trust::Topic.into()), agent.version());
        Some((index, version.leads, version.current_as_of.is_some()))
    }

    /// Wakes the keeper of a server if its time has come, or if the server has changed.
    pub(super) fn wake_keeper(&mut self, n: usize) {
        let (now, watched) = (self.now, self.watched(n));
        if let Some(idle) =
            self.shell(n).idle.take_if(|it| it.until <= now || Some(it.seen) != watched)
        {
            self.later(n, Duration::ZERO, move |world| world.keep(n, idle.keeper));
        }
    }

    /// Takes a step for the request with this number, which has arrived at `asked`.
    pub(super) fn admit_node(
        &mut self,
        n: usize,
        serial: usize,
        enrollment: Enrollment,
        asked: Instant,
    ) {
        let view = self.hosts[n].view();
        let shell = &self.shells()[n];
        let (stored, version) = (&shell.trusted, shell.version);
        let issuer = Issuer { view: &view, domain: "consul", is_secure: true, stored, version };
        match issuer.step(&enrollment, asked, self.instant(n)) {
            Err(error) => self.send_answer(n, serial, Err(error)),
            Ok(AdmissionStep::Wait(pause)) => {
                self.later(n, pause, move |world| world.admit_node(n, serial, enrollment, asked));
            }
            Ok(AdmissionStep::Admit(_)) => unreachable!("no datacenter of this model is new"),
            Ok(AdmissionStep::Sign(subject, call, approval)) => {
                let node = subject.node.expect("the certificate names a node");
                let signed = Certificate::sign(node, stored[0], self.wall(n));
                let authorities = stored.iter().map(|it| format!("{it} ")).collect();
                let cluster_keys = shell.cluster_keys.clone();
                let certificate = self.secure().issued.len().to_string();
                self.secure().issued.push(signed);
                self.submit_then(n, call, move |world, reply| {
                    let lan = world.shells()[n].gossip_keys().into_iter().map(Secret).collect();
                    let offer = Offer {
                        certificate,
                        authorities,
                        cluster_keys,
                        gossip_keys: (lan, Vec::new()),
                        federation: Affiliation::default(),
                    };
                    world.send_answer(n, serial, approval.grant(reply, offer));
                });
            }
        }
    }
}
