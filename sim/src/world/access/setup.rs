//! The hosts, faults, settings and first rows of a run.

use std::sync::Arc;

use tribune_acl::{Access, Caller, ClusterKey, ClusterKeys};
use tribune_api::acl::{AgentToken, Mode, Settings};
use tribune_api::http::{self, Method};
use tribune_api::plan::{self, Context};
use tribune_base::id::Uuid;
use tribune_base::rng::Rng;
use tribune_base::time::{Duration, WallTime};
use tribune_core::config::{KvReplication, Wan};
use tribune_core::{Config, Encryption, PoolKind};
use tribune_raft::Payload;
use tribune_state::acl::{self, Body, Grants, Link, Policy, Row};
use tribune_state::{Command, Entry, kv_history};

use super::request::{Action, FAR, KEYS, NODES, QUERIES, SERVICES, Token};
use super::workload::draw_rules;
use crate::choice::SeededChoice;
use crate::plan::{Direction, Fault, Item, Knobs, Plan, Target, pick};
use crate::time::SimTime;
use crate::world::disk::Disk;
use crate::world::host::config::{DATACENTERS, founding_disk, pool_address};

/// What a seed determines besides the [`Plan`]. The servers of the primary datacenter come first, then those
/// of the secondary one, and then the client agents, which belong to the primary one.
pub(in crate::world) struct Setup {
    pub(super) servers: usize,
    pub(super) default: Access,
    /// The current mode of each host.
    pub(super) modes: Vec<Mode>,
    pub(super) switches_modes: bool,
    /// How far the wall clock of each host is ahead.
    pub(super) offsets: Vec<Duration>,
    /// When the wall clock of a host is set, and how far ahead, in the order of time. This is no reason to miss a
    /// time limit.
    steps: Vec<(SimTime, usize, i64)>,
    /// There is no other fault before this time.
    pub(super) calm_until: SimTime,
    /// How long faults may hold a message back.
    pub(super) held_max: Duration,
    /// The keys that the secondary datacenter replicates.
    pub(super) replicated_prefix: Option<&'static str>,
    /// Whether gossip is encrypted.
    encryption: Encryption,
}

impl Setup {
    pub(super) fn draw(seed: u64, choice: &mut SeededChoice) -> (Self, Plan) {
        let (servers, agents) =
            (PRIMARY_SERVERS + choice.pick(&[0, 0, 1, 1, 1, 3]), choice.pick(&[1, 2]));
        let hosts = servers + agents;
        let mut items: Vec<_> = (0..choice.pick(&[0, 1, 2, 4]))
            .map(|_| draw_fault(choice, (servers, hosts), END, Duration::from_secs(2)))
            .collect();
        let knobs = Knobs {
            loss: if items.is_empty() { 0 } else { choice.pick(&[0, 0, 0, 20]) },
            ..draw_knobs(choice, servers)
        };
        let first_fault = items.iter().map(|it| it.at).min().unwrap_or(SimTime::NEVER);
        let offset_max = choice.pick(&[Duration::ZERO, Duration::from_secs(2)]);
        let steps = draw_steps(seed, hosts);
        let step = |&(at, host, ahead_ms)| Item { at, what: Fault::Step { host, ahead_ms } };
        items.extend(steps.iter().map(step));
        let held = |it: &Item| {
            if let Fault::Clog { length, .. } | Fault::Pause { length, .. } = it.what {
                length
            } else {
                Duration::ZERO
            }
        };
        let prefix = choice.pick(&[None, None, None, Some(""), Some("a/"), Some("a/b/")]);
        let setup = Self {
            held_max: items.iter().map(held).sum(),
            replicated_prefix: prefix.filter(|_| PRIMARY_SERVERS < servers),
            encryption: Encryption::Off,
            steps,
            servers,
            default: choice.pick(&[Access::Deny, Access::Deny, Access::Write]),
            modes: vec![Mode::Enforcing; hosts],
            switches_modes: choice.permille(200),
            offsets: (0..hosts).map(|_| choice.up_to(offset_max)).collect(),
            calm_until: if knobs.loss == 0 { first_fault } else { SimTime(0) },
        };
        let (scripts, duplicate_name, quorum_only) = Default::default();
        (
            setup,
            Plan {
                seed,
                servers,
                agents,
                duplicate_name,
                knobs,
                items,
                scripts,
                heal_at: END,
                quorum_only,
            },
        )
    }

    /// A secure cluster has one datacenter. Its faults last longer, so that gossip notices them.
    pub(super) fn draw_secure(seed: u64, choice: &mut SeededChoice) -> (Self, Plan) {
        let (servers, agents, end) = (PRIMARY_SERVERS, choice.pick(&[2, 3]), super::security::END);
        let (hosts, length_max) = (servers + agents, Duration::from_secs(choice.pick(&[2, 8, 20])));
        let count = choice.pick(&[0, 2, 4, 8]);
        let mut items: Vec<_> =
            (0..count).map(|_| draw_fault(choice, (servers, hosts), end, length_max)).collect();
        if choice.permille(500) {
            let at = BEGIN + choice.up_to(Duration::from_secs(8));
            items.push(Item {
                at,
                what: Fault::Crash { target: Target::Host(servers), down: end.since(at) },
            });
        }
        let knobs = draw_knobs(choice, servers);
        let raft = tribune_raft::Config {
            snapshot_entries_min: knobs.raft.snapshot_entries_min,
            trailing_entries_max: 2,
            ..tribune_raft::Config::lan(1)
        };
        let knobs = Knobs { raft, loss: choice.pick(&[0, 0, 20, 100]), ..knobs };
        let setup = Self {
            servers,
            default: Access::Deny,
            modes: vec![Mode::Enforcing; hosts],
            switches_modes: false,
            offsets: (0..hosts).map(|_| choice.up_to(Duration::from_secs(2))).collect(),
            steps: Vec::new(),
            calm_until: SimTime(0),
            held_max: length_max,
            replicated_prefix: None,
            encryption: Encryption::On,
        };
        let calm = Plan::calm_with(seed, servers, agents, Duration::ZERO);
        (setup, Plan { knobs, items, scripts: Vec::new(), heal_at: end, ..calm })
    }

    pub(super) const fn has_secondary(&self) -> bool {
        PRIMARY_SERVERS < self.servers
    }

    pub(super) fn datacenter(&self, n: usize) -> usize {
        (PRIMARY_SERVERS..self.servers).contains(&n).into()
    }

    /// Whether a caller without a token may never do anything.
    pub(super) fn is_closed(&self) -> bool {
        self.default == Access::Deny && !self.switches_modes
    }

    /// The reading of a host's wall clock.
    pub(super) fn wall(&self, n: usize, now: SimTime) -> WallTime {
        let step = self.steps.iter().rfind(|(at, host, _)| *host == n && *at <= now);
        WallTime(self.unset_wall(n, now).0.saturating_add_signed(step.map_or(0, |it| it.2)))
    }

    /// The earliest reading of a host's wall clock since `from`.
    pub(super) fn wall_min(&self, n: usize, from: SimTime, now: SimTime) -> WallTime {
        let steps = self.steps.iter().map(|it| it.0).filter(|it| (from..=now).contains(it));
        steps.map(|at| self.wall(n, at)).fold(self.wall(n, from), WallTime::min)
    }

    fn unset_wall(&self, n: usize, now: SimTime) -> WallTime {
        EPOCH + (now.since(SimTime(0)) + self.offsets[n])
    }

    pub(super) fn settings(&self, n: usize) -> Settings {
        let tokens = [(AgentToken::Dns, Token::for_dns(n)), (AgentToken::Replication, Token::ROOT)];
        Settings {
            mode: self.modes[n],
            default: self.default,
            primary: (self.datacenter(n) != 0).then(|| DATACENTERS[0].into()),
            tokens: tokens.map(|(purpose, it)| (purpose, it.secret().0.as_str().into())).into(),
            ..Settings::default()
        }
    }

    /// Completes the configuration of an agent that starts now.
    pub(in crate::world) fn configure(&self, n: usize, now: SimTime, config: &mut Config) {
        let context = Arc::make_mut(&mut config.context);
        context.acl = self.settings(n);
        config.encryption = self.encryption;
        config.started = self.unset_wall(n, now);
        if config.server {
            context.cluster_keys = cluster_keys(self.datacenter(n));
            let (at, gossip) = (pool_address(PoolKind::Wan, n, 0), tribune_gossip::Config::wan());
            let wan =
                Wan { address: at.ip(), port: at.port(), gossip, encryption: Encryption::Off };
            config.wan = self.has_secondary().then_some(wan);
            let prefix = self.replicated_prefix.filter(|_| self.datacenter(n) == 1);
            config.kv_replication = prefix.map(|it| KvReplication {
                source: DATACENTERS[0].into(),
                prefixes: vec![it.into()],
                token: Some(Token::ROOT.secret()),
            });
        }
    }

    /// The disks of the servers. Their logs have the first rows, so that clients can begin at once.
    pub(super) fn first_disks(&self, choice: &mut SeededChoice) -> Vec<Disk> {
        let mut disks = Vec::new();
        for servers in [0..PRIMARY_SERVERS, PRIMARY_SERVERS..self.servers]
            .into_iter()
            .filter(|it| !it.is_empty())
        {
            let datacenter = self.datacenter(servers.start);
            let context = Context {
                cluster_keys: cluster_keys(datacenter),
                ..Context::new(DATACENTERS[datacenter], "")
            };
            let mut commands = first_data(&context, datacenter);
            if datacenter == 0 {
                let settings = acl::Settings {
                    datacenter: context.datacenter.clone(),
                    default: self.default,
                    is_enforced: true,
                    is_secondary: false,
                };
                commands.push(acl::Command::Configure(settings).into());
                commands.push(acl::Command::Copy(Vec::new(), first_rows(&context, choice)).into());
            }
            let entry = Entry::from(commands).encode();
            for _ in servers.clone() {
                let mut disk = founding_disk(servers.clone());
                disk.append(Payload::Command(entry.clone()));
                disks.push(disk);
            }
        }
        disks
    }
}

pub(super) fn cluster_keys(datacenter: usize) -> ClusterKeys {
    ClusterKeys([ClusterKey([datacenter as u8; 32])].into())
}

fn draw_knobs(choice: &mut SeededChoice, servers: usize) -> Knobs {
    let millis = Duration::from_millis;
    let raft = tribune_raft::Config {
        election_timeout: millis(400),
        lease: millis(200),
        snapshot_entries_min: choice.pick(&[16, 1_000, 1_000, 1_000]),
        trailing_entries_max: 2,
        ..tribune_raft::Config::lan(1)
    };
    Knobs {
        raft,
        latency_max: millis(choice.pick(&[1, 5, 15])),
        disk_max: millis(choice.pick(&[1, 5, 20])),
        render_max: millis(choice.pick(&[1, 10])),
        // With any history, each entry names its client, from which the oracles know its request.
        history: Some(kv_history::Rule {
            prefix: "unused/".into(),
            versions_max: 2,
            age_max: Duration::from_secs(60),
        }),
        ..Knobs::calm(servers)
    }
}

/// Returns when the clocks of which hosts are set, and how far ahead: all at once, or one at a time.
fn draw_steps(seed: u64, hosts: usize) -> Vec<(SimTime, usize, i64)> {
    let rng = &mut Rng::stream(seed, "clock steps");
    let mut steps = Vec::new();
    for _ in 0..pick(rng, &[0, 0, 0, 1, 2, 4]) {
        let at = SimTime(0) + rng.up_to(END.since(SimTime(0)));
        // A server refuses a token by its own clock if that is a minute after the expiry. The model does not.
        let ahead_ms = pick(rng, &[0, -1_500, 1_500, -3_600_000, 30_000]);
        let one = rng.chance(1, 2).then(|| rng.below(hosts as u64) as usize);
        steps.extend(
            (0..hosts).filter(|n| one.is_none_or(|it| it == *n)).map(|n| (at, n, ahead_ms)),
        );
    }
    steps.sort_unstable();
    steps
}

/// Returns a fault that is over at `end`.
fn draw_fault(
    choice: &mut SeededChoice,
    (servers, hosts): (usize, usize),
    end: SimTime,
    length_max: Duration,
) -> Item {
    let at = BEGIN + choice.up_to(end.since(BEGIN));
    let length = choice.up_to(length_max).min(end.since(at));
    let [from, to, any] = [servers, servers, hosts].map(|it| choice.below(it as u64) as usize);
    let target = choice.pick(&[Target::Leader(from), Target::Host(from)]);
    let what = match choice.below(9) {
        0 => Fault::Split { side: choice.below(1 << hosts), length },
        1 => Fault::Split { side: (1 << servers) - (1 << PRIMARY_SERVERS), length },
        2 | 3 => Fault::Isolate {
            target,
            direction: choice.pick(&[Direction::Both, Direction::To]),
            length,
        },
        4 => Fault::Clog { from, to, length },
        5 => Fault::Crash { target: choice.pick(&[target, Target::Host(any)]), down: length },
        6 => Fault::Pause { target, length },
        7 => Fault::Stall { target, length },
        _ => Fault::Transfer { to: None },
    };
    Item { at, what }
}

/// The commands for the first keys, instances and prepared queries.
fn first_data(context: &Context, datacenter: usize) -> Vec<Command> {
    let services = || SERVICES.into_iter().chain((datacenter != 0).then_some(FAR));
    let instances =
        NODES.into_iter().flat_map(|node| services().map(move |it| Action::Register(node, it)));
    let actions =
        (0..QUERIES.len()).map(Action::Define).chain(KEYS.map(Action::Set)).chain(instances);
    let commands = |(action, number): (Action, u64)| {
        let (mut method, mut path, query, body) = action.http(number);
        if let Action::Define(_) = action {
            (method, path) = (Method::Post, "/v1/query".into());
        }
        let request = http::Request::new(method, &path, &query, body.into());
        let plan::Plan::Write(mut write) = plan::plan(&request, &Caller::UNRESTRICTED, context)
        else {
            panic!("{action:?} is refused");
        };
        write.identify(|| Uuid(number.into()));
        write.hide_secrets(context);
        write.entry.commands
    };
    actions.zip(1..).flat_map(commands).collect()
}

/// The first policies, roles and tokens. Some tokens expire during the run, which is sooner than the API permits.
fn first_rows(context: &Context, choice: &mut SeededChoice) -> Vec<Row> {
    let link = |id| vec![Link { id: Uuid(id), name: String::new() }];
    let named = |id, body| Row { name: format!("first-{id}"), ..Row::new(Uuid(id), "", body) };
    let (policies, role) = ([11, 12, 13], 14);
    let policy =
        |id| named(id, Body::Policy(Policy { rules: draw_rules(choice), datacenters: Vec::new() }));
    let mut rows = policies.map(policy).to_vec();
    rows.push(named(role, Body::Role(Grants { policies: link(policies[0]), ..Grants::default() })));
    for token in (0..Token::FIRST_COUNT).map(Token) {
        let secret = context.store_secret(token.secret().borrowed());
        let mut body = acl::Token { secret, grants: Grants::management(), ..acl::Token::default() };
        if token != Token::ROOT {
            body.grants.policies = link(choice.pick(&policies));
            body.grants.roles = if choice.permille(500) { link(role) } else { Vec::new() };
            body.expires = choice
                .permille(300)
                .then(|| EPOCH + (BEGIN + choice.up_to(Duration::from_secs(3))).since(SimTime(0)));
        }
        rows.push(Row::new(token.accessor(), "", Body::Token(body)));
    }
    rows
}

pub(super) const PRIMARY_SERVERS: usize = 3;

/// When the requests and the faults begin and end.
pub(super) const BEGIN: SimTime = SimTime(1_000_000_000);
pub(super) const END: SimTime = SimTime(2_800_000_000);

/// The true wall-clock time at the start.
const EPOCH: WallTime = WallTime(1_700_000_000_000);
