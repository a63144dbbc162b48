//! What happens to a secure cluster besides its faults. The operator follows the manual: a new agent gets a join
//! token, each command for the gossip key succeeds before the next one, and nodes that will not return are evicted.

use std::collections::{BTreeMap, BTreeSet};

use tribune_acl::Caller;
use tribune_api::http::Response;
use tribune_api::keyring::{KeyringCall, KeyringOperation, Pools};
use tribune_base::id::{NodeId, Uuid};
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::Duration;
use tribune_core::background::enroll::{Node, Proof, Request, commit, committed};
use tribune_core::{Answer, Call};
use tribune_gossip::Status;
use tribune_state::trust::{Command, GRACE, Invitation, KeyId};

use super::{Certificate, Phase, Process, TICK, gossip_key};
use crate::plan::Fault;
use crate::time::SimTime;
use crate::trace::Place;
use crate::world::{Operation, World};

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
    /// The server that the last client agent never reaches again.
    unreachable: Option<usize>,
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
    pub(in crate::world) fn cut_for_good(&mut self) {
        self.secure().operator.unreachable = Some(self.below(self.plan.servers));
        self.cut_last_agent();
    }

    fn cut_last_agent(&mut self) {
        if let Some(server) = self.secure().operator.unreachable {
            let agent = self.shells().len() - 1;
            self.net.cut(agent, server, true);
            self.net.cut(server, agent, true);
        }
    }

    /// Corrects the wall clocks, on which certificates depend, after the other faults are healed.
    pub(in crate::world) fn heal_security(&mut self) {
        if self.secure.is_some() {
            (0..self.hosts.len()).for_each(|it| self.set_clock(it, 0));
            self.secure().operator.days.1 = self.now;
            self.cut_last_agent();
        }
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        self.access.choice.pick(items)
    }

    fn below(&mut self, end: usize) -> usize {
        self.access.choice.below(end as u64) as usize
    }

    pub(in crate::world) fn tick(&mut self) {
        (0..self.plan.servers).for_each(|it| self.wake_keeper(it));
        self.reset_requests();
        if self.below(if self.plan.setup.is_gentle { 2 } else { 10 }) == 0 {
            self.invite_agent();
            self.command_gossip_key();
            if self.is_healed() {
                self.evict_stranger();
            }
        }
        if self.is_healed() && !self.secure().is_over {
            self.check_recovery_of_keys();
        }
        self.at(self.now + TICK, Self::tick);
    }

    /// Sets all clocks ahead by hours.
    pub(in crate::world) fn age(&mut self, time: Duration) {
        self.secure.iter_mut().for_each(|it| it.operator.age += time);
        self.note(Place::World, "age", time.as_secs(), || format!("{time:?}"));
        for n in 0..self.hosts.len() {
            self.hosts[n].offset += time;
            self.hosts[n].jumped = Some(self.now);
            self.set_clock(n, self.hosts[n].ahead_ms);
        }
    }

    pub(in crate::world) fn replace_gossip_key(&mut self) {
        self.secure().operator.gossip_command = Some(0);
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
            datacenter: None,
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

    /// Starts a new agent. If it has ended before, it gets a token for exactly its name. One whose certificate
    /// cannot be renewed gets a token for any agent.
    fn invite_agent(&mut self) {
        if self.plan.agents == 0 {
            return;
        }
        let n = self.plan.servers + self.below(self.plan.agents);
        // The third agent joins late.
        let is_early = n == self.plan.servers + 2 && !self.is_healed() && self.below(8) != 0;
        let has_lapsed = self.shells()[n]
            .certificate
            .as_ref()
            .is_some_and(|it| it.expires + GRACE <= self.wall(n));
        if has_lapsed {
            self.secure().operator.missed.insert(n);
            return self.invite("a*", Some(1), move |world, token| {
                _ = world.secure().operator.given.insert(n, token);
            });
        }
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

    pub(in crate::world) fn invite_strangers(&mut self) {
        let (pattern, uses) =
            (self.pick(&["*", "*", "x*", "x1", STRANGE_SERVER]), self.pick(&[None, Some(1)]));
        self.invite(pattern, uses, |_, _| {});
    }

    pub(in crate::world) fn delete_token(&mut self) {
        let count = self.secure().operator.tokens.len();
        let number = self.below(count + 1);
        let command = Command::Revoke(Secret(number.to_string()).digest());
        self.command(command, move |world, _| {
            world.secure().operator.tokens[number].is_deleted = true;
        });
    }

    /// Begins a rotation, if the cluster knows all its servers. It deletes all join tokens.
    pub(in crate::world) fn rotate_cluster_key(&mut self) {
        let state = self.access.newest(0).clone();
        if self.servers().iter().all(|it| state.all().holder(it.id).is_some()) {
            let tokens = self.secure().operator.tokens.iter().enumerate();
            let known: Vec<_> = tokens.filter(|it| it.1.expires.is_some()).map(|it| it.0).collect();
            self.command(Command::Rotate, move |world, _| {
                world.count(Operation::RotateClusterKey);
                known.iter().for_each(|it| world.secure().operator.tokens[*it].is_deleted = true);
            });
        }
    }

    pub(in crate::world) fn evict_stranger(&mut self) {
        let state = self.access.newest(0).clone();
        let is_strange = |name: &String| self.hosts.iter().all(|it| it.name != *name);
        let names = state.all().holders().filter(|it| !it.is_evicted).map(|it| &it.holder.name);
        if let Some(name) = names.into_iter().find(|it| is_strange(it)) {
            self.command(Command::Evict(name.clone()), |world, _| world.count(Operation::Evict));
        }
    }

    /// A machine that never starts an agent asks for any name, with any token or with the certificate of a stranger.
    pub(in crate::world) fn send_stranger(&mut self) {
        let (server, serial) = (self.below(self.plan.servers), self.next_serial());
        // The name of a server is protected once the cluster knows that server.
        let is_known = self.access.newest(0).all().holder(self.hosts[0].id).is_some();
        let taken = if is_known { "n1" } else { "x1" };
        let name = self.pick(&["x1", "x1", "x2", "y", "a1", taken, STRANGE_SERVER]).to_owned();
        let last = self.shells().len() - 1;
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
            node =
                if self.pick(&[false, true]) { certificate.node.clone() } else { self.node(last) };
        }
        let (attempt, (public_key, names)) = (Secret(serial.to_string()), Default::default());
        let request = Request { node, proof, public_key, version: 0, attempt, names };
        let handshake = (presented, self.shells()[server].trusted.clone());
        self.request_certificate((last, Some(server)), request, handshake, |world, answer| {
            if let Ok(grant) = answer {
                let certificate = world.certificate_in(&grant);
                world.secure().operator.strangers.push(certificate);
            }
        });
    }

    /// Sends the next command for the gossip key to a server that sees enough servers. After a failure, the operator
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
            (0..self.shells().len()).filter(|it| !alive.contains(&self.hosts[*it].id)).collect();
        let earlier = self.secure().operator.missed.clone();
        let behind =
            (0..self.plan.servers).filter(|it| missed.contains(it) || earlier.contains(it)).count();
        // The keys of most voters prevail, so those that miss the change must stay a minority.
        let has_fixed_voters =
            !self.plan.has(|it| it.replaces_members() || matches!(it, Fault::Change { .. }));
        if usize::from(has_fixed_voters && 1 < self.plan.servers) < behind {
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
        let call = KeyringCall { operation, relays: 0, pools: Pools::Lan, pretty: false };
        self.submit_then(n, Call::Keyring(call), move |world, reply| {
            let succeeded = reply.is_ok_and(|it| Response::from(Answer::from(it)).status == 200);
            world.count_if(succeeded && position == 2, Operation::ReplaceGossipKey);
            world.count_if(succeeded && position == 2 && behind != 0, Operation::MissKey);
            let operator = &mut world.secure().operator;
            operator.commanded = None;
            operator.gossip_command =
                Some(if succeeded { position + 1 } else { 0 }).filter(|it| *it < 3);
        });
    }
}

/// The name for which there are tokens of servers.
const STRANGE_SERVER: &str = "s9";
