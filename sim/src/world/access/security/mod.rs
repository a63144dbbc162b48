//! A secure cluster. The machines of [`tribune_core::security`] admit agents, renew certificates and rotate
//! keys, while hosts fail and days pass. A certificate is a record, and a signature is the id of its authority.
//! The secondary datacenter has fixed keys, which all hosts accept.
//!
//! | module | content |
//! | --- | --- |
//! | this one | the credentials of hosts, which traffic they accept, and the jobs of their shells |
//! | `server`, `client` | the shells: they execute the steps of the machines |
//! | `operator` | join tokens, strangers, evictions, rotations and clocks |
//! | `oracle` | SE-1 to SE-7 |

mod client;
mod operator;
mod oracle;
mod server;

use std::collections::BTreeMap;

use tribune_acl::{ClusterKey, ClusterKeys};
use tribune_api::error::Error;
use tribune_api::keyring::KeyringOperation;
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_core::background::enroll::Node;
use tribune_core::background::renewal::Standing;
use tribune_core::security::Security;
use tribune_core::view::TlsStatus;
use tribune_core::{Call, Input, PoolKind, Reply};
use tribune_io::gossip::{Guard, Key, Keyring, Strictness};
use tribune_state::trust::{KeyId, LIFETIME};

use self::operator::Operator;
use super::AccessEvent;
use super::setup::cluster_keys;
use crate::plan::Plan;
use crate::time::SimTime;
use crate::trace::Place;
use crate::world::host::Sender;
use crate::world::host::config::DATACENTERS;
use crate::world::{Event, World};

/// The state of such a cluster.
#[derive(Default)]
pub(in crate::world) struct Secure {
    /// Whether all certificates and keys are in order after the faults.
    pub(in crate::world) is_over: bool,
    /// By host of the primary datacenter.
    shells: Vec<Shell>,
    /// All certificates that servers have signed for other agents. A grant has the position of one.
    issued: Vec<Certificate>,
    operator: Operator,
    /// The last number of a job, a call or a request for a certificate.
    serial: usize,
    jobs: BTreeMap<usize, (Option<Process>, Job)>,
    calls: BTreeMap<usize, Then<Result<Reply, Error>>>,
    requests: BTreeMap<usize, client::Pending>,
}

type Job = Box<dyn FnOnce(&mut World)>;

/// What follows after a result.
type Then<T> = Box<dyn FnOnce(&mut World, T)>;

/// A host, and the number of a process on it.
type Process = (usize, u32);

/// The keys and certificates of a host. Only `version` is lost in a crash.
#[derive(Default)]
struct Shell {
    certificate: Option<Certificate>,
    trusted: Vec<KeyId>,
    cluster_keys: ClusterKeys,
    standing: Standing,
    gossip: Guard,
    /// The version of the cluster keys that a server has announced.
    version: u64,
    process: u32,
    phase: Phase,
    /// While the keeper of a server is idle.
    idle: Option<server::Idle>,
}

#[derive(Clone, Copy, Default, Eq, PartialEq)]
enum Phase {
    /// No process runs.
    #[default]
    Off,
    /// The process asks for a certificate before it starts its agent.
    Applying,
    /// The process starts its agent now.
    Ready,
    /// The process has started its agent, which may have crashed.
    Started,
}

#[derive(Clone, Debug)]
struct Certificate {
    node: Node,
    authority: KeyId,
    expires: WallTime,
}

impl Certificate {
    fn sign(node: Node, authority: KeyId, now: WallTime) -> Self {
        Self { node, authority, expires: now + LIFETIME }
    }

    fn is_valid(&self, trusted: &[KeyId], now: WallTime) -> bool {
        let has_begun = self.expires <= now + LIFETIME + BACKDATING;
        trusted.contains(&self.authority) && has_begun && now < self.expires
    }
}

impl Shell {
    /// The gossip keys, the primary one first.
    fn gossip_keys(&self) -> Vec<String> {
        self.gossip.execute(&KeyringOperation::List).unwrap_or_default()
    }

    fn set_gossip_keys(&mut self, keys: &[Secret]) {
        let mut keys = keys.iter().map(|it| Key::parse(&it.0).expect("the key is valid"));
        let mut keyring = Keyring::new(keys.next().expect("a pool has a key"));
        keys.for_each(|it| keyring.install(it));
        self.gossip =
            Guard::new(keyring, None, "", Strictness { incoming: true, outgoing: true }, 0);
    }

    /// Whether this host can decrypt the gossip of another one.
    fn reads(&self, sender: &Self) -> bool {
        let keyrings = self.gossip.keyring().zip(sender.gossip.keyring());
        keyrings.is_some_and(|(own, theirs)| own.keys().contains(theirs.primary()))
    }
}

impl Secure {
    pub(in crate::world) fn new(plan: &Plan) -> Self {
        let shell = |n| {
            let mut shell = Shell::default();
            if n < plan.servers {
                shell.cluster_keys = cluster_keys(0);
                shell.set_gossip_keys(&[Secret(gossip_key(0))]);
            }
            shell
        };
        Self { shells: (0..plan.servers + plan.agents).map(shell).collect(), ..Self::default() }
    }
}

impl World {
    const fn secure(&mut self) -> &mut Secure {
        self.secure.as_mut().expect("the cluster is secure")
    }

    fn shells(&self) -> &[Shell] {
        self.secure.as_ref().map_or(&[], |it| &it.shells)
    }

    fn shell(&mut self, n: usize) -> &mut Shell {
        &mut self.secure().shells[n]
    }

    fn node(&self, n: usize) -> Node {
        let (name, is_server) = (self.hosts[n].name.clone(), self.hosts[n].is_server);
        Node { datacenter: DATACENTERS[0].into(), is_server, name, id: self.hosts[n].id }
    }

    /// The reading of a host's monotonic clock.
    fn instant(&self, n: usize) -> Instant {
        self.hosts[n].clock.local(self.now)
    }

    /// Begins a process. Returns whether its agent starts now. Otherwise it needs a certificate first.
    pub(in crate::world) fn may_start(&mut self, n: usize) -> bool {
        let Some(shell) = self.shells().get(n) else { return true };
        if matches!(shell.phase, Phase::Applying | Phase::Ready) {
            return shell.phase == Phase::Ready;
        }
        let shell = self.shell(n);
        (shell.process, shell.version, shell.idle) = (shell.process + 1, 0, None);
        self.hosts[n].is_server || self.prepare_client(n)
    }

    /// Starts the jobs of a shell whose agent has started.
    pub(in crate::world) fn begin_security(&mut self, n: usize) {
        if self.shells().len() <= n {
            return;
        }
        self.shell(n).phase = Phase::Started;
        if self.hosts[n].is_server { self.begin_server(n) } else { self.begin_client(n) }
    }

    /// Reports the keys and certificates of a host to its agent.
    fn report_security(&mut self, n: usize) {
        let (is_server, shell) = (self.hosts[n].is_server, &self.shells()[n]);
        let Shell { certificate, trusted, version, standing, .. } = shell;
        let tls = TlsStatus {
            expires: certificate.as_ref().map(|it| it.expires),
            authority_expires: None,
            is_renewed: true,
            verify_outgoing: true,
            verify_incoming: true,
            verify_server_hostname: true,
        };
        let signing_key = trusted.first().copied().filter(|_| is_server);
        let security = Security {
            cluster_keys: shell.cluster_keys.clone(),
            key_version: *version,
            signing_key,
            tls,
        };
        let version = standing.version.max(*version);
        let ids: Vec<_> = trusted.iter().map(|it| format!("{:.6}", it.to_string())).collect();
        self.note(Place::Host(n), "keys", version, || {
            format!("version {version} {ids:?} until {:?}", tls.expires)
        });
        self.input(n, Input::Security(Box::new(security)));
        self.check_trust();
    }

    /// Whether `to` can decrypt the gossip of `from`.
    pub(in crate::world) fn reads_gossip(&self, to: usize, from: usize) -> bool {
        self.shells().len() <= to.max(from) || self.shells()[to].reads(&self.shells()[from])
    }

    /// Whether a handshake between two hosts succeeds.
    pub(in crate::world) fn shakes_hands(&self, a: usize, b: usize) -> bool {
        let shells = self.shells();
        let accepts = |own: usize, other: usize| {
            let presented = shells[other].certificate.as_ref();
            presented.is_some_and(|it| it.is_valid(&shells[own].trusted, self.wall(own)))
        };
        shells.len() <= a.max(b) || accepts(a, b) && accepts(b, a)
    }

    pub(in crate::world) fn execute_keyring(
        &mut self,
        n: usize,
        pool: PoolKind,
        id: u64,
        operation: KeyringOperation,
    ) {
        self.later(n, self.plan.knobs.disk_max, move |world| {
            let outcome = world.shell(n).gossip.execute(&operation);
            world.note(Place::Host(n), "keyring", id, || format!("{operation:?}: {outcome:?}"));
            world.input(n, Input::KeyringExecuted { pool, id, outcome });
            world.check_gossip();
        });
    }

    fn process(&self, n: usize) -> Process {
        (n, self.shells()[n].process)
    }

    fn is_alive(&self, (n, process): Process) -> bool {
        let shell = &self.shells()[n];
        shell.process == process
            && (shell.phase == Phase::Applying || self.hosts[n].agent().is_some())
    }

    fn next_serial(&mut self) -> usize {
        self.secure().serial += 1;
        self.secure().serial
    }

    /// Schedules a job that ends with the current process of a host, and waits while that is paused.
    fn later(&mut self, n: usize, delay: Duration, job: impl FnOnce(&mut Self) + 'static) {
        self.schedule_job(Some(self.process(n)), self.now + delay, Box::new(job));
    }

    /// Schedules a job that belongs to no host.
    pub(super) fn at(&mut self, time: SimTime, job: impl FnOnce(&mut Self) + 'static) {
        self.schedule_job(None, time, Box::new(job));
    }

    fn schedule_job(&mut self, owner: Option<Process>, time: SimTime, job: Job) {
        let serial = self.next_serial();
        self.secure().jobs.insert(serial, (owner, job));
        self.heap.push(time, Event::Access(AccessEvent::Job(serial)));
    }

    pub(super) fn run_job(&mut self, serial: usize) {
        let (owner, job) = self.secure().jobs.remove(&serial).expect("a job runs once");
        match owner {
            Some(it) if !self.is_alive(it) => {}
            Some((n, _)) if self.hosts[n].is_paused() => {
                self.schedule_job(owner, self.now + TICK, job);
            }
            Some(_) | None => job(self),
        }
    }

    /// Submits a call to a running agent. Nothing follows if it crashes first.
    fn submit_then(
        &mut self,
        n: usize,
        call: Call,
        then: impl FnOnce(&mut Self, Result<Reply, Error>) + 'static,
    ) {
        let serial = self.next_serial();
        self.secure().calls.insert(serial, Box::new(then));
        self.step(n, |world| world.hosts[n].submit(Sender::Security(serial), call));
    }

    pub(in crate::world) fn on_security_reply(
        &mut self,
        n: usize,
        serial: usize,
        reply: Result<Reply, Error>,
    ) {
        let then = self.secure().calls.remove(&serial).expect("a call has one reply");
        self.later(n, Duration::ZERO, |world| then(world, reply));
    }
}

fn id_of(key: &ClusterKey) -> KeyId {
    Digest::of(&[&key.0])
}

fn gossip_key(number: u8) -> String {
    Key::new(&[number; 32]).expect("a key may have 32 bytes").to_base64()
}

/// How often the operator and the oracles look at the cluster.
const TICK: Duration = Duration::from_millis(50);

/// A certificate is valid from this time before its creation.
const BACKDATING: Duration = Duration::from_hours(1);
