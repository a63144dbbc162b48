//! What happens to a secure cluster besides its faults. The operator follows the manual: a new agent gets a join
//! token, each command for the gossip key succeeds before the next one, and nodes that will not return are evicted.

use std::collections::{BTreeMap, BTreeSet};

use tribune_acl::Caller;
use tribune_api::http::Response;
use tribune_api::keyring::{KeyringCall, KeyringOperation};
use tribune_base::id::{NodeId, Uuid};
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::Duration;
use tribune_core::security::enroll::{Node, Proof, Request, commit, committed};
use tribune_core::{Answer, Call};
use tribune_gossip::Status;
use tribune_state::trust::{Command, Invitation, KeyId};

use super::{Certificate, END, Phase, Process, TICK, gossip_key};
use crate::time::SimTime;
use crate::trace::Place;
use crate::world::World;
use crate::world::access::setup::BEGIN;
use crate::world::host::config::node_id;

/// What the operator knows.
#[derive(Default)]
pub(super) struct Operator {
    /// By the numbers that are their secrets.
    pub(super) tokens: Vec<JoinToken>,
    /// By host: the token in its configuration, and the authority in that.
    given: BTreeMap<usize, (usize, KeyId)>,
    /// The certificates that strangers have got.
    strangers: Vec<Certificate>,
    /// How far all clocks were set ahead together.
    pub(super) age: Duration,
    /// The position of the next command that replaces the gossip key, while that is in progress.
    pub(super) gossip_command: Option<usize>,
    /// The server that executes a command for the gossip key.
    commanded: Option<Process>,
    /// The hosts that a command for the gossip key has not waited for.
    pub(super) missed: BTreeSet<usize>,
    /// How many days have passed after the faults, and when the last one began.
    pub(super) days: (u32, SimTime),
}

/// A join token that the operator has asked for.
pub(super) struct JoinToken {
    pub(super) invitation: Invitation,
    /// The [age](Operator::age) at which it expires, if its creation was acknowledged.
    pub(super) expires: Option<Duration>,
    /// Whether its deletion was acknowledged.
    pub(super) is_deleted: bool,
    /// The attempts that it has admitted.
    pub(super) admitted: BTreeSet<Digest>,
}

impl Operator {
    pub(super) fn token_of(&self, n: usize) -> Option<(Secret, KeyId)> {
        self.given.get(&n).map(|(token, authority)| (Secret(token.to_string()), *authority))
    }
}

impl World {
    /// Draws what the operator, the strangers and the clocks do while there are faults.
    pub(super) fn plan_operations(&mut self) {
        let (servers, hosts) = (self.plan.servers, self.hosts.len());
        let rotations = self.pick(&[0, 1, 1, 3]);
        // A rotation does not wait for a node whose certificate has expired, which then needs a new token.
        let hours = if rotations == 0 { self.pick(&[24, 40, 100]) } else { 24 };
        self.sometime(rotations, Self::rotate_cluster_key);
        let (ages, skews, replacements) =
            (self.pick(&[0, 1, 2]), self.pick(&[0, 0, 1, 2]), self.pick(&[0, 1]));
        self.sometime(ages, move |world| world.age(Duration::from_hours(hours)));
        self.sometime(skews, Self::skew);
        self.sometime(replacements, |world| world.secure().operator.gossip_command = Some(0));
        self.sometime(3, Self::invite_strangers);
        self.sometime(1, Self::delete_token);
        self.sometime(1, Self::evict_stranger);
        self.sometime(10, Self::send_stranger);
        // This fault is never healed: the last agent reaches all servers but one.
        if self.pick(&[false, false, true]) {
            let server = self.below(servers);
            self.net.cut(hosts - 1, server, true);
            self.net.cut(server, hosts - 1, true);
        }
        self.at(BEGIN, Self::tick);
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        self.access().choice.pick(items)
    }

    fn below(&mut self, end: usize) -> usize {
        self.access().choice.below(end as u64) as usize
    }

    fn sometime(&mut self, count: usize, job: impl Fn(&mut Self) + Copy + 'static) {
        for _ in 0..count {
            let time = BEGIN + self.access().choice.up_to(END.since(BEGIN));
            self.at(time, job);
        }
    }

    fn tick(&mut self) {
        (0..self.plan.servers).for_each(|it| self.wake_keeper(it));
        self.reset_requests();
        if self.below(10) == 0 {
            self.invite_agent();
            self.command_gossip_key();
            if END <= self.now {
                self.evict_stranger();
            }
        }
        if END <= self.now {
            self.plan.knobs.loss = 0;
            self.check_recovery_of_keys();
        }
        self.at(self.now + TICK, Self::tick);
    }

    /// Sets all clocks ahead.
    pub(super) fn age(&mut self, time: Duration) {
        self.secure().operator.age += time;
        (0..self.hosts.len()).for_each(|it| self.set_clock(it, time.as_millis() as i64));
    }

    /// Sets one clock wrong for a while.
    fn skew(&mut self) {
        let (n, ms) = (self.below(self.hosts.len()), self.pick(&[-300, -20, 20, 300]) * 60_000);
        let end = self.now + self.access().choice.up_to(Duration::from_secs(8));
        self.set_clock(n, ms);
        self.at(end.min(END), move |world| world.set_clock(n, -ms));
    }

    fn set_clock(&mut self, n: usize, ms: i64) {
        self.note(Place::Host(n), "clock", ms as u64, || format!("{} minutes ahead", ms / 60_000));
        self.hosts[n].ahead_ms += ms;
        if self.hosts[n].is_running() {
            self.step(n, |_| {});
        }
    }

    fn running_server(&mut self) -> Option<usize> {
        Some(self.below(self.plan.servers)).filter(|it| self.hosts[*it].is_running())
    }

    /// Sends a command to any server. `then` gets its number, if it has acknowledged the command.
    fn command(&mut self, command: Command, then: impl FnOnce(&mut Self, usize) + 'static) {
        let Some(n) = self.running_server() else { return };
        self.note(Place::Host(n), "command", 0, || format!("{command:?}"));
        self.submit_then(n, commit(Caller::UNRESTRICTED, command), move |world, reply| {
            if committed(reply).is_ok() {
                then(world, n);
            }
        });
    }

    /// Creates a join token. `then` gets its number and its authority.
    fn invite(
        &mut self,
        node: &str,
        uses: Option<u64>,
        then: impl FnOnce(&mut Self, (usize, KeyId)) + 'static,
    ) {
        let (ttl, tokens) =
            (Duration::from_hours(self.pick(&[1, 1_000])), &mut self.secure().operator.tokens);
        let (number, is_server) = (tokens.len(), node == STRANGE_SERVER);
        let invitation = Invitation {
            digest: Secret(number.to_string()).digest(),
            is_server,
            node: node.to_owned(),
            uses,
        };
        let command = Command::Invite(Box::new(invitation.clone()), ttl);
        tokens.push(JoinToken {
            invitation,
            expires: None,
            is_deleted: false,
            admitted: BTreeSet::new(),
        });
        self.command(command, move |world, server| {
            let operator = &mut world.secure().operator;
            operator.tokens[number].expires = Some(operator.age + ttl);
            let authority = world.shells()[server].trusted[0];
            then(world, (number, authority));
        });
    }

    /// Starts a new agent. If it has ended before, it gets a token for exactly its name.
    fn invite_agent(&mut self) {
        let n = self.plan.servers + self.below(self.plan.agents);
        // The last agent joins late.
        let is_early = n + 1 == self.hosts.len() && self.now < END && self.below(8) != 0;
        if self.shells()[n].phase != Phase::Off || is_early {
            return;
        }
        let has_failed = self.secure().operator.given.contains_key(&n);
        let pattern = if has_failed { self.hosts[n].name.clone() } else { "a*".to_owned() };
        self.invite(&pattern, Some(1), move |world, token| {
            if world.shells()[n].phase == Phase::Off {
                world.secure().operator.given.insert(n, token);
                world.start(n);
            }
        });
    }

    fn invite_strangers(&mut self) {
        let (pattern, uses) =
            (self.pick(&["*", "*", "x*", "x1", STRANGE_SERVER]), self.pick(&[None, Some(1)]));
        self.invite(pattern, uses, |_, _| {});
    }

    fn delete_token(&mut self) {
        let count = self.secure().operator.tokens.len();
        let number = self.below(count + 1);
        let command = Command::Revoke(Secret(number.to_string()).digest());
        self.command(command, move |world, _| {
            world.secure().operator.tokens[number].is_deleted = true;
        });
    }

    /// Begins a rotation, if the cluster knows all its servers. It deletes all join tokens.
    fn rotate_cluster_key(&mut self) {
        let state = self.access().newest(0).clone();
        if (0..self.plan.servers).all(|it| state.all().holder(node_id(it)).is_some()) {
            let tokens = self.secure().operator.tokens.iter().enumerate();
            let known: Vec<_> = tokens.filter(|it| it.1.expires.is_some()).map(|it| it.0).collect();
            self.command(Command::Rotate, move |world, _| {
                known.iter().for_each(|it| world.secure().operator.tokens[*it].is_deleted = true);
            });
        }
    }

    fn evict_stranger(&mut self) {
        let state = self.access().newest(0).clone();
        let is_strange = |name: &String| self.hosts.iter().all(|it| it.name != *name);
        let names = state.all().holders().filter(|it| !it.is_evicted).map(|it| &it.holder.name);
        if let Some(name) = names.into_iter().find(|it| is_strange(it)) {
            self.command(Command::Evict(name.clone()), |_, _| {});
        }
    }

    /// A machine that never starts an agent asks for any name, with any token or with the certificate of a stranger.
    fn send_stranger(&mut self) {
        let (server, serial) = (self.below(self.plan.servers), self.next_serial());
        let name = self.pick(&["x1", "x1", "x2", "y", "a1", "n2", STRANGE_SERVER]).to_owned();
        let is_server = (name == STRANGE_SERVER) != (self.below(8) == 0);
        let id = NodeId(Uuid(1_000 + serial as u128));
        let mut node = Node { name, id, is_server, ..self.node(0) };
        let operator = &self.secure().operator;
        let (tokens, strangers) = (operator.tokens.len(), operator.strangers.clone());
        let token = self.below(tokens + 1);
        // It cannot know a future token, nor one for exactly the name of a host.
        let pattern = self.secure().operator.tokens.get(token).map(|it| it.invitation.node.clone());
        let is_known = pattern.is_some_and(|it| self.hosts.iter().all(|host| host.name != it));
        let token = if is_known { token } else { usize::MAX };
        let presented = strangers.get(self.below(2 * strangers.len() + 1)).cloned();
        let mut proof = Proof::JoinToken(Secret(token.to_string()));
        if let Some(certificate) = &presented {
            proof = Proof::Certificate;
            node = if self.pick(&[false, true]) {
                certificate.node.clone()
            } else {
                self.node(self.plan.servers)
            };
        }
        let (attempt, (public_key, names)) = (Secret(serial.to_string()), Default::default());
        let request = Request { node, proof, public_key, version: 0, attempt, names };
        let handshake = (presented, self.shells()[server].trusted.clone());
        self.request_certificate(
            (self.plan.servers, server),
            request,
            handshake,
            |world, answer| {
                if let Ok(grant) = answer {
                    let certificate = world.certificate_in(&grant);
                    world.secure().operator.strangers.push(certificate);
                }
            },
        );
    }

    /// Sends the next command for the gossip key to a server that sees all servers. After a failure, the operator
    /// begins again.
    fn command_gossip_key(&mut self) {
        let Operator { gossip_command, commanded, .. } = self.secure().operator;
        let Some(position) =
            gossip_command.filter(|_| !commanded.is_some_and(|it| self.is_alive(it)))
        else {
            return;
        };
        let Some(n) = self.running_server() else { return };
        let members = self.hosts[n].agent().into_iter().flat_map(|it| it.members());
        let alive: Vec<_> =
            members.filter(|it| it.status == Status::Alive).map(|it| it.id).collect();
        let missed: Vec<_> =
            (0..self.hosts.len()).filter(|it| !alive.contains(&node_id(*it))).collect();
        if missed.iter().any(|it| self.hosts[*it].is_server) {
            return;
        }
        let process = self.process(n);
        let operator = &mut self.secure().operator;
        operator.missed.extend(missed);
        operator.commanded = Some(process);
        let operation = match position {
            0 => KeyringOperation::Install(gossip_key(1)),
            1 => KeyringOperation::Use(gossip_key(1)),
            _ => KeyringOperation::Remove(gossip_key(0)),
        };
        self.note(Place::Host(n), "command", 1, || {
            format!("{operation:?} for {} members", alive.len())
        });
        let call = KeyringCall { operation, relays: 0, local_only: true, pretty: false };
        self.submit_then(n, Call::Keyring(call), move |world, reply| {
            let succeeded = reply.is_ok_and(|it| Response::from(Answer::from(it)).status == 200);
            let operator = &mut world.secure().operator;
            operator.commanded = None;
            operator.gossip_command =
                Some(if succeeded { position + 1 } else { 0 }).filter(|it| *it < 3);
        });
    }
}

/// The name for which there are tokens of servers.
const STRANGE_SERVER: &str = "s9";
