//! The data of all features, through procedures that must lose nothing.
//!
//! A user sends the requests of two transcripts to a client agent, while servers fail. When the cluster
//! is at rest, the user repeats the reads, before and after a procedure. `sim/README.md` has the invariants FE-1 and FE-2.

use std::sync::LazyLock;

use bytes::Bytes;
use regex::Regex;
use tribune_acl::Access;
use tribune_api::acl::{AgentToken, Mode, Settings};
use tribune_api::http::{Method, OwnedRequest, Response};
use tribune_api::plan::Context;
use tribune_base::secret::Secret;
use tribune_base::time::Duration;
use tribune_core::Call;
use tribune_local::{Reload, ServiceDefinition};
use tribune_state::kv_history::Rule;
use tribune_state::restore::{Part, preview};
use tribune_state::{Format, Snapshot, mass_failure};

use super::operator::{Checked, Datacenter};
use super::requests::request;
use super::transcript::{Ids, pattern, stanzas};
use super::{Outcome, judge};

/// What happens between the two rounds of reads.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Procedure {
    /// All agents lose power.
    Restart,
    /// One server after the other loses its disk. The first snapshot that it gets may arrive damaged.
    Wipe,
    /// The servers begin with an older format, and restart in turn with the newest one.
    Upgrade,
    /// The operator restores the empty cluster by mistake, and then a current backup.
    Restore,
    /// All servers lose their disks, and the operator restores a current backup.
    Rebuild,
    /// The agent reloads a configuration with one more service, and then its former one.
    Reload,
    /// A caller without a token repeats all requests, in a cluster that denies by default.
    Anonymous,
}

impl Procedure {
    const ALL: [Self; 7] = [
        Self::Restart,
        Self::Wipe,
        Self::Upgrade,
        Self::Restore,
        Self::Rebuild,
        Self::Reload,
        Self::Anonymous,
    ];

    const fn restores(self) -> bool {
        matches!(self, Self::Restore | Self::Rebuild)
    }
}

/// Runs a seed, which chooses among the transcripts. `keep` says whether to keep the lines.
pub fn run(seed: u64, transcripts: &[String], keep: bool) -> Outcome {
    judge(Datacenter::new(seed, keep), |datacenter| {
        let second = datacenter.rng.below(transcripts.len() as u64);
        let chosen = [seed, second].map(|it| &*transcripts[it as usize % transcripts.len()]);
        let procedure = datacenter.pick(&Procedure::ALL);
        let mut user = User::start(datacenter, procedure)?;
        let empty = user.state()?.to_backup();
        let reads = user.play(chosen)?;
        if procedure.restores() {
            user.end_sessions()?;
        }
        let before = user.read_at_rest(&reads, procedure)?;
        match procedure {
            Procedure::Restart => user.restart_all(),
            Procedure::Wipe | Procedure::Upgrade => user.restart_in_turn(procedure),
            Procedure::Restore => user.restore_after(|it| it.restore(&empty)),
            Procedure::Rebuild => user.restore_after(User::lose_all_disks),
            Procedure::Reload => user.reload_twice(),
            Procedure::Anonymous => user.play_without_token(chosen),
        }?;
        let after = user.read_at_rest(&reads, procedure)?;
        let problem = before.iter().zip(&after).find_map(|(old, new)| difference(old, new));
        user.datacenter.require("FE-1", problem.map(|it| format!("{procedure:?}: {it}")))
    })
}

/// Describes where two answers begin to differ, if they do.
fn difference((target, old): &Answer, (_, new): &Answer) -> Option<String> {
    let equal = old.chars().zip(new.chars()).take_while(|it| it.0 == it.1).count();
    let excerpt =
        |it: &str| it.chars().skip(equal.saturating_sub(150)).take(300).collect::<String>();
    (old != new).then(|| format!("{target} had\n  {}\nand has\n  {}", excerpt(old), excerpt(new)))
}

/// The target of a read, and the status and the body of its response.
type Answer = (String, String);

/// The user of a client agent, who is also the operator.
struct User<'a> {
    datacenter: &'a mut Datacenter,
    agent: usize,
    /// A token that may write everything, by rules. `None`: access control is off.
    token: Option<Secret>,
    /// For each of the two transcripts.
    ids: [Ids; 2],
}

impl<'a> User<'a> {
    fn start(datacenter: &'a mut Datacenter, procedure: Procedure) -> Checked<Self> {
        let has_tokens = procedure == Procedure::Anonymous || datacenter.rng.chance(1, 2);
        let older = Format(1 + datacenter.rng.below(Format::NEWEST.0 - 1));
        let format = if procedure == Procedure::Upgrade { older } else { Format::NEWEST };
        for machine in &mut datacenter.network.machines {
            // In transcripts, the agent is `n1`.
            machine.name = machine.name.replace('n', "s").replace("c1", "n1");
            machine.max_format = format;
            configure(&mut machine.context, has_tokens);
        }
        datacenter.converge()?;
        datacenter.pass(5)?;
        let mut user =
            Self { agent: datacenter.clients[0], datacenter, token: None, ids: Default::default() };
        if has_tokens {
            user.token = Some(Secret(MANAGEMENT.to_owned()));
            user.put("/v1/acl/policy", &format!(r#"{{"Name":"all","Rules":{RULES:?}}}"#))?;
            let token = format!(r#"{{"SecretID":"{SECRET}","Policies":[{{"Name":"all"}}]}}"#);
            user.put("/v1/acl/token", &token)?;
            user.token = Some(Secret(SECRET.to_owned()));
        }
        Ok(user)
    }

    /// Sends the requests of the transcripts, while one server at a time fails. Returns the reads.
    fn play(&mut self, transcripts: [&str; 2]) -> Checked<Vec<OwnedRequest>> {
        let (mut reads, mut silent) = (Vec::new(), None);
        for (number, transcript) in transcripts.into_iter().enumerate() {
            for stanza in stanzas(transcript).iter().filter(|it| !NOT_SENT.is_match(it.target)) {
                if self.datacenter.rng.chance(1, 20) {
                    silent = self.toggle_failure(silent);
                }
                let state = self.state()?;
                let request = self.ids[number].request(stanza, &state);
                let response = self.send(request.clone()).filter(|it| it.status == 200);
                if stanza.method == Method::Get {
                    reads.push(request);
                } else if let Some(response) = response {
                    self.datacenter.network.acknowledged_count += 1;
                    self.ids[number].learn(stanza, &String::from_utf8_lossy(&response.body));
                }
            }
        }
        self.datacenter.converge()?;
        Ok(reads)
    }

    /// Revives the server that is silent, or silences one and returns it.
    fn toggle_failure(&mut self, silent: Option<usize>) -> Option<usize> {
        if let Some(n) = silent {
            self.datacenter.network.revive(n);
            return None;
        }
        let [n, ..] = self.datacenter.shuffled_servers();
        self.datacenter.silence(n);
        Some(n)
    }

    fn play_without_token(&mut self, transcripts: [&str; 2]) -> Checked {
        let token = self.token.take();
        self.play(transcripts)?;
        self.token = token;
        Ok(())
    }

    /// Waits until the cluster is at rest. Returns the answers that the procedure must not change, without their indexes.
    fn read_at_rest(
        &mut self,
        reads: &[OwnedRequest],
        procedure: Procedure,
    ) -> Checked<Vec<Answer>> {
        self.datacenter.converge()?;
        self.datacenter.pass(REST)?;
        let mut answers = Vec::new();
        for request in reads {
            let target = format!("{}?{}", request.path, request.query);
            // The history records a restore.
            let is_recorded = procedure.restores() && target.starts_with("/v1/history");
            if !STORED.is_match(&target) || VOLATILE.is_match(&target) || is_recorded {
                continue;
            }
            let Some(response) = self.send(request.clone()) else {
                return Err(self.datacenter.violation("FE-1", format!("{target} gets no answer")));
            };
            let body = String::from_utf8_lossy(&response.body);
            let body = MASKED.replace_all(&body, "N");
            answers.push((target, format!("{} {body}", response.status)));
        }
        Ok(answers)
    }

    fn restart_all(&mut self) -> Checked {
        for n in self.datacenter.in_service() {
            self.datacenter.network.crash(n);
        }
        self.datacenter.pass_up_to(3)
    }

    fn restart_in_turn(&mut self, procedure: Procedure) -> Checked {
        for n in self.datacenter.shuffled_servers() {
            self.datacenter.network.crash(n);
            if procedure == Procedure::Wipe && self.datacenter.rng.chance(1, 2) {
                // Autopilot may be quicker than the operator.
                let target = format!("/v1/operator/raft/peer?id={}", self.datacenter.machine(n).id);
                self.send(request(Method::Delete, &target, Bytes::new()));
                // A server that the operator has removed stays out for a minute.
                self.datacenter.pass(10)?;
            }
            let machine = &mut self.datacenter.network.machines[n];
            machine.max_format = Format::NEWEST;
            if procedure == Procedure::Wipe {
                machine.disk.wipe();
                machine.disk.damages_snapshot = self.datacenter.rng.chance(1, 2);
            }
            self.datacenter.converge()?;
            self.datacenter.await_vote(n)?;
        }
        Ok(())
    }

    /// A backup has no sessions.
    fn end_sessions(&mut self) -> Checked {
        let state = self.state()?;
        for session in state.all().sessions().1 {
            self.put(&format!("/v1/session/destroy/{}", session.id), "")?;
        }
        Ok(())
    }

    /// Saves a backup, and restores it after a loss.
    fn restore_after(&mut self, loss: impl FnOnce(&mut Self) -> Checked) -> Checked {
        let backup = self.state()?.to_backup();
        loss(self)?;
        self.restore(&backup)
    }

    /// FE-2. After a restore, another one would change nothing.
    fn restore(&mut self, backup: &Snapshot) -> Checked {
        let [server, ..] = self.datacenter.shuffled_servers();
        self.datacenter.restore_at(server, backup, &Part::ALL)?;
        let left = preview(&self.state()?, backup, &Part::ALL);
        let problem = (!left.is_empty()).then(|| format!("a restore leaves {left:?}"));
        self.datacenter.require("FE-2", problem)
    }

    fn lose_all_disks(&mut self) -> Checked {
        let servers = self.datacenter.shuffled_servers();
        for n in servers {
            self.datacenter.network.crash(n);
            self.datacenter.network.machines[n].disk.wipe();
        }
        for n in servers {
            self.datacenter.network.start(n);
        }
        self.datacenter.pass_up_to(90)?;
        self.datacenter.converge()
    }

    fn reload_twice(&mut self) -> Checked {
        let meta = self.datacenter.machine(self.agent).agent().map(|it| &it.local().config().meta);
        let former = Reload { meta: meta.expect("the agent runs").clone(), ..Reload::default() };
        let added = ServiceDefinition { name: "added".to_owned(), ..ServiceDefinition::default() };
        for reload in [Reload { services: vec![added], ..former.clone() }, former] {
            self.datacenter.network.operate(self.agent, Call::Reload(reload.into()));
            self.datacenter.pass_up_to(3)?;
        }
        Ok(())
    }

    /// The state of the leader.
    fn state(&mut self) -> Checked<Snapshot> {
        let leader = self.datacenter.await_leader()?;
        Ok(self.datacenter.state(leader).expect("the leader runs").clone())
    }

    fn put(&mut self, path: &str, body: &str) -> Checked {
        let response = self.send(request(Method::Put, path, body.to_owned().into()));
        let has_failed = response.as_ref().is_none_or(|it| it.status != 200);
        self.datacenter.require("ID-12", has_failed.then(|| format!("{path}: {response:?}")))
    }

    fn send(&mut self, request: OwnedRequest) -> Option<Response> {
        let request = OwnedRequest { token: self.token.clone(), ..request };
        self.datacenter.network.ask(self.agent, request)
    }
}

/// Switches on the features that need a setting. With tokens, the cluster denies by default.
fn configure(context: &mut Context, has_tokens: bool) {
    let (minute, hour) = (Duration::from_mins(1), Duration::from_hours(1));
    context.kv_history = Some(vec![Rule { prefix: "app/".into(), versions_max: 4, age_max: hour }]);
    context.health_history_max = 16;
    context.mass_failure = Some(mass_failure::Settings {
        keeps: true,
        percent: 50,
        instances_min: 3,
        window: minute,
        duration: minute,
    });
    if has_tokens {
        context.acl = Settings {
            mode: Mode::Enforcing,
            is_explicit: true,
            default: Access::Deny,
            initial_management: Some(MANAGEMENT.into()),
            tokens: [(AgentToken::Agent, MANAGEMENT.into())].into(),
            ..Settings::default()
        };
    }
}

/// The targets that change the cluster itself, and the pages that ask all servers for reports.
static NOT_SENT: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        "^/v1/(agent/(leave|force-leave|join)|operator/(autopilot/configuration|raft/peer))|^/ui/dc1/(overview|cluster)",
    )
});

/// The targets whose answers show stored data.
static STORED: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        "^/v1/(acl|agent/(checks|service)|catalog|config|connect|health|history|kv|query|session)",
    )
});

/// The targets whose answers also depend on chance or on the time.
static VOLATILE: LazyLock<Regex> = LazyLock::new(|| pattern("/execute|near=|index=|hash="));

/// What may differ between two answers: the indexes and the time of a row that was written again, the server that has
/// answered, the reason why a check has no session, and the texts of `serfHealth`, which a leader may write at any time.
static MASKED: LazyLock<Regex> = LazyLock::new(|| {
    let all = [
        r#""(Create|Modify)Index": ?[0-9]+"#,
        r#""UpdatedAt":"[^"]*","Hash":"[^"]*""#,
        r#""ResolvedByAgent":"[^"]*""#,
        r#"Session '[^']*' is invalid|Restored from a backup[^"]*"#,
        r#""serfHealth",\s*"Name": ?"[^"]*"|"Output": ?"(Agent alive and reachable)?""#,
    ];
    pattern(&all.join("|"))
});

const MANAGEMENT: &str = "management";
const SECRET: &str = "5ec2e700-0000-4000-8000-000000000000";

const RULES: &str = r#"
    acl = "write"
    keyring = "write"
    mesh = "write"
    operator = "write"
    agent_prefix "" { policy = "write" }
    event_prefix "" { policy = "write" }
    key_prefix "" { policy = "write" }
    node_prefix "" { policy = "write" }
    query_prefix "" { policy = "write" }
    session_prefix "" { policy = "write" }
    service_prefix "" {
        policy = "write"
        intentions = "write"
    }
"#;

/// The seconds until a cluster is at rest: twice the longest TTL of the transcripts, and of the interval of syncs.
const REST: u32 = 130;
