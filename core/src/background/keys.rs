//! Keeps the cluster keys of a server in step with the replicated state. [`ServerKeys`] says which step is due, and
//! the [`Keeper`] turns it into tasks for the shell, which executes one at a time.

use std::collections::VecDeque;
use std::net::SocketAddr;

use tribune_acl::{Caller, ClusterKey, ClusterKeys};
use tribune_api::error::Error;
use tribune_api::keyring::{KeyringCall, Pools};
use tribune_base::secret::Secret;
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_state::trust::{Command, KeyId, Stage};
use tribune_state::{Entry, Snapshot, acl};

use super::derived::{Derived, Rotation};
use super::duty::{KeyStep, ServerKeys, is_renewal_due, retry_pause};
use super::enroll::{Node, commit, committed};
use super::federated::{self, Question};
use crate::contract::call::Call;
use crate::contract::reply::Reply;
use crate::contract::security::rotated_token;
use crate::view::View;

/// The maintenance of the keys of one server, since its start.
#[derive(Debug)]
pub struct Keeper {
    node: Node,
    is_secure: bool,
    /// Returns the id of a key.
    id_of: fn(&ClusterKey) -> KeyId,
    /// The rest of the current step. A failure ends it.
    work: VecDeque<Work>,
    /// The number of consecutive steps that have failed.
    failures: u32,
    confirmed_at: Option<WallTime>,
    former: Option<Former>,
}

/// Keys that a server no longer stores: after a rotation, or its own from before it got those of the cluster. A write
/// with a secret that they have encrypted may still be on its way to the log, so they stay in memory for a while.
#[derive(Debug)]
struct Former {
    keys: ClusterKeys,
    since: Instant,
    /// When the server next looks for such secrets. The pauses double.
    due: Instant,
}

/// The keys on the disk of a server.
#[derive(Clone, Copy, Debug)]
pub struct Stored<'a> {
    /// The keys.
    pub keys: &'a ClusterKeys,
    /// Their ids, in the same order.
    pub ids: &'a [KeyId],
    /// The version that the server has announced.
    pub version: u64,
    /// What follows from the keys, in the same order. Empty unless the cluster is secure.
    pub derived: &'a [Derived],
    /// The keys that encrypt the LAN pool and the WAN pool, each list with the primary key first.
    pub keyrings: &'a [Vec<Secret>; 2],
}

/// What the shell does next. Then it asks for another task.
#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // A task exists only for a moment.
pub enum KeyTask {
    /// Wait for this time at most: until the table `trust`, the role of the server, its keys or those of a member change.
    Idle(Duration),
    /// Wait for this time.
    Sleep(Duration),
    /// Log a warning.
    Warn(String),
    /// Report to the agent that the stored keys have this version.
    Announce(u64, Stage),
    /// Make these keys durable, and use them. Report an error to [`Keeper::on_failure`].
    Store(ClusterKeys),
    /// Make this management token durable. Report an error to [`Keeper::on_failure`].
    SaveToken(Secret),
    /// Submit the call, and pass its result to [`Keeper::on_reply`].
    Submit(Call),
}

#[derive(Debug)]
enum Work {
    Task(Box<KeyTask>),
    /// Store the keys with these ids. The servers that were not asked yet may have the unknown ones.
    Adopt {
        ids: Vec<KeyId>,
        known: Vec<ClusterKey>,
        servers: VecDeque<SocketAddr>,
    },
    /// Encrypt the secrets that these keys open with the first stored key.
    Reseal(ClusterKeys),
    /// Change the gossip keys of all members. `tries` counts the failures.
    Gossip {
        call: KeyringCall,
        tries: u32,
    },
    /// Replace the key of the WAN pool of a federation. Each call follows only if all members have executed the previous one.
    WanKey {
        calls: VecDeque<KeyringCall>,
        tries: u32,
    },
    /// Fail if this server still has one of these gossip keys, which are in the order of its pools.
    ExpectGone(Vec<Secret>),
    /// The last call was this question. Fail unless its answer confirms the keys.
    ExpectCopied(Question),
    /// The last call was a request to the primary datacenter. Fail unless it has succeeded.
    ExpectWritten,
    /// The server has committed its confirmation.
    Confirmed(WallTime),
    /// The end of a step.
    Succeeded,
    /// The [`Former`] keys are no longer needed.
    Forget,
}

impl Keeper {
    /// `is_secure`: all certificates of the cluster come from its own authority.
    pub const fn new(node: Node, is_secure: bool, id_of: fn(&ClusterKey) -> KeyId) -> Self {
        let work = VecDeque::new();
        Self { node, is_secure, id_of, work, failures: 0, confirmed_at: None, former: None }
    }

    /// Whether the next task takes long to compute, because it encrypts all secrets.
    pub fn is_resealing(&self) -> bool {
        matches!(self.work.front(), Some(Work::Reseal(_)))
    }

    /// Returns the next task. `draw` returns an unpredictable key, or one that the operator provides. A rotation waits
    /// until that is a new one.
    pub fn next(
        &mut self,
        stored: Stored<'_>,
        view: &View,
        now: Instant,
        draw: &mut dyn FnMut() -> Result<ClusterKey, String>,
    ) -> KeyTask {
        loop {
            match self.work.pop_front() {
                None => {
                    if let Some(task) = self.plan(stored, view, now, draw) {
                        return task;
                    }
                }
                Some(Work::Task(task)) => return *task,
                Some(Work::Adopt { ids, known, mut servers }) => {
                    let find =
                        |id: &KeyId| known.iter().find(|it| (self.id_of)(it) == *id).cloned();
                    if let Some(keys) = ids.iter().map(find).collect() {
                        let keys = ClusterKeys(keys);
                        self.remember(stored.keys, &keys, now);
                        return KeyTask::Store(keys);
                    }
                    let server = servers.pop_front();
                    self.work.push_front(Work::Adopt { ids, known, servers });
                    match server {
                        Some(server) => return KeyTask::Submit(Call::ClusterKeys(server)),
                        None => self.on_failure(LOST),
                    }
                }
                Some(Work::Reseal(keys)) => {
                    for entry in resealed(&view.snapshot, &keys, stored.keys).into_iter().rev() {
                        self.work.push_front(Work::commit(entry));
                    }
                }
                Some(Work::Gossip { call, tries }) => {
                    self.work.push_front(Work::Gossip { call: call.clone(), tries });
                    return KeyTask::Submit(Call::Keyring(call));
                }
                Some(Work::WanKey { calls, tries }) => {
                    let Some(call) = calls.front().cloned() else { continue };
                    if let Some(name) = federated::absent_member(view) {
                        return keeps_wan_key(&format!("most servers of {name} are not alive"));
                    }
                    self.work.push_front(Work::WanKey { calls, tries });
                    return KeyTask::Submit(Call::Keyring(call));
                }
                Some(Work::ExpectCopied(_) | Work::ExpectWritten) => {
                    self.on_failure("a call has had no reply");
                }
                Some(Work::ExpectGone(old)) => {
                    if stored.keyrings.iter().zip(&old).any(|(keys, old)| keys.contains(old)) {
                        self.on_failure(
                            "the rotation waits: this server cannot replace its gossip keys",
                        );
                    }
                }
                Some(Work::Confirmed(at)) => self.confirmed_at = Some(at),
                Some(Work::Succeeded) => self.failures = 0,
                Some(Work::Forget) => self.former = None,
            }
        }
    }

    /// The call of the last task has ended.
    pub fn on_reply(&mut self, reply: Result<Reply, Error>) {
        if let Some(Work::Adopt { known, .. }) = self.work.front_mut() {
            if let Ok(Reply::ClusterKeys(keys)) = reply {
                known.extend(keys);
            }
        } else if let Some(Work::Gossip { tries, .. }) = self.work.front_mut() {
            *tries += 1;
            let failure = federated::body_of(reply).err();
            // A holder of the old key can invent members that never answer. Real ones fetch the keys later.
            if failure.is_none() || GOSSIP_TRIES <= *tries {
                self.work.pop_front();
                if let Some(failure) = failure {
                    let text =
                        format!("some members have missed a change of the gossip keys: {failure}");
                    self.work.push_front(KeyTask::Warn(text).into());
                }
            }
        } else if let Some(Work::WanKey { calls, tries }) = self.work.front_mut() {
            *tries += 1;
            match federated::body_of(reply) {
                Ok(_) => (_, *tries) = (calls.pop_front(), 0),
                Err(failure) if GOSSIP_TRIES <= *tries => {
                    self.work[0] = keeps_wan_key(&failure).into();
                }
                Err(_) => {}
            }
        } else if let Some(Work::ExpectCopied(question)) = self.work.front() {
            match question.check(reply) {
                Ok(()) => _ = self.work.pop_front(),
                Err(reason) => self.on_failure(&reason),
            }
        } else if self.work.pop_front_if(|it| matches!(it, Work::ExpectWritten)).is_some() {
            if let Err(failure) = federated::body_of(reply) {
                self.on_failure(&format!(
                    "the rotation waits: the primary datacenter has not replaced the first management token: {failure}"
                ));
            }
        } else if let Err(error) = committed(reply) {
            self.on_failure(&format!("certificate authority: {error}"));
        }
    }

    /// The last task has failed.
    pub fn on_failure(&mut self, reason: &str) {
        self.work.clear();
        // A change of the leader or of a holder causes single failures.
        if 3 <= self.failures {
            self.work.push_back(KeyTask::Warn(reason.to_owned()).into());
        }
        self.work.push_back(KeyTask::Idle(retry_pause(self.failures)).into());
        self.failures += 1;
    }

    /// Adds the keys that only `old` has to the [`Former`] ones.
    fn remember(&mut self, old: &ClusterKeys, new: &ClusterKeys, now: Instant) {
        let mut keys: Vec<_> = old.0.iter().filter(|it| !new.0.contains(it)).cloned().collect();
        if !keys.is_empty() {
            keys.extend(self.former.iter().flat_map(|it| it.keys.0.iter().cloned()));
            let keys = ClusterKeys(keys.into());
            self.former = Some(Former { keys, since: now, due: now + SETTLE });
        }
    }

    /// Begins the step that is due. Returns a task that comes before its work, or instead of it.
    fn plan(
        &mut self,
        stored: Stored<'_>,
        view: &View,
        now: Instant,
        draw: &mut dyn FnMut() -> Result<ClusterKey, String>,
    ) -> Option<KeyTask> {
        if let Some(former) = self.former.as_mut().filter(|it| it.due <= now) {
            let age = now.since(former.since);
            former.due = now + age.min(FORMER_MIN);
            self.work.push_back(Work::Reseal(former.keys.clone()));
            self.work.extend((FORMER_MIN <= age).then_some(Work::Forget));
            return Some(KeyTask::Sleep(Duration::ZERO));
        }
        let idle =
            KeyTask::Idle(self.former.as_ref().map_or(CHECK_INTERVAL, |it| it.due.since(now)));
        let leads = view.freshness.leads;
        let is_current = leads || view.freshness.current_as_of.is_some();
        let Some(keys) = view.snapshot.all().cluster_keys().filter(|_| is_current) else {
            return Some(idle);
        };
        if keys.ids == stored.ids && keys.version != stored.version {
            return Some(KeyTask::Announce(keys.version, keys.stage));
        }
        // The leader's time stamps come from this clock.
        let (wall, Self { is_secure, confirmed_at, .. }) = (view.wall(now), &*self);
        let (id, is_secure, confirmed_at) = (self.node.id, *is_secure, *confirmed_at);
        let server = ServerKeys { id, confirmed_at, leads, is_secure, stored: stored.ids };
        let set = |keys| Work::commit(Command::SetKeys(keys).into());
        match server.next_step(&view.snapshot, wall) {
            None => return Some(idle),
            Some(KeyStep::Adopt(ids)) => {
                let peers = view.peers.iter().map(String::as_str);
                let servers = view.leader_addr.as_deref().into_iter().chain(peers);
                let servers = servers.filter_map(|it| it.parse().ok()).collect();
                self.work.push_back(Work::Adopt { ids, known: stored.keys.0.to_vec(), servers });
            }
            Some(KeyStep::Draw(mut keys)) => {
                let new = match draw() {
                    Ok(new) if stored.keys.0.first() != Some(&new) => new,
                    other => {
                        let why =
                            other.err().unwrap_or_else(|| "it has the current one".to_owned());
                        self.on_failure(&format!(
                            "the rotation waits for a new key in next_cluster_key_file: {why}"
                        ));
                        return None;
                    }
                };
                keys.ids.push((self.id_of)(&new));
                let both =
                    ClusterKeys(stored.keys.0.iter().take(1).cloned().chain([new]).collect());
                self.work.extend([KeyTask::Store(both).into(), set(keys)]);
            }
            Some(KeyStep::Reseal(keys)) => self.plan_end(stored, view, set(keys)),
            Some(KeyStep::Commit(keys)) if keys.stage == Stage::Switching => {
                self.plan_switch(stored, view, set(keys));
            }
            Some(KeyStep::Commit(keys)) => self.work.push_back(set(keys)),
            Some(KeyStep::Confirm(version)) => {
                let token = stored.derived.first().map(|it| &it.token);
                let token = token.filter(|it| Some(it.digest()) == rotated_token(&view.snapshot));
                self.work.extend(token.map(|it| KeyTask::SaveToken(it.clone()).into()));
                let confirm = Work::commit(Command::Confirm(self.node.holder(version)).into());
                self.work.extend([confirm, Work::Confirmed(wall)]);
            }
        }
        self.work.push_back(Work::Succeeded);
        None
    }

    /// Plans the step after which the new key signs. `switch` commits that.
    fn plan_switch(&mut self, stored: Stored<'_>, view: &View, switch: Work) {
        if let [old, new] = stored.derived
            && let Some(create) = (Rotation { old, new }).create_token(view)
        {
            return self.plan_token_change(view, create, &old.token);
        }
        if self.plan_questions(view) {
            self.work.push_back(switch);
        }
    }

    /// Plans the last step of a rotation, after which nothing depends on the old key. `end` commits that.
    fn plan_end(&mut self, stored: Stored<'_>, view: &View, end: Work) {
        let rotation =
            if let [new, old] = stored.derived { Some(Rotation { old, new }) } else { None };
        if let Some(rotation) = rotation
            && let Some(create) = rotation.create_token(view)
        {
            // A leader of an earlier release has begun this stage.
            return self.plan_token_change(view, create, &rotation.old.token);
        }
        if !self.plan_questions(view) {
            return;
        }
        if let Some(rotation) = rotation {
            self.plan_gossip(rotation, stored.keyrings, view);
        }
        self.work.extend([KeyTask::Sleep(SETTLE).into(), Work::Reseal(stored.keys.clone())]);
        if let Some(rotation) = rotation
            && let Some(delete) = rotation.delete_token(&view.snapshot)
        {
            self.plan_token_change(view, delete, &rotation.new.token);
        }
        self.work.push_back(end);
    }

    /// Plans the questions to the other members. Returns whether the next stage may follow their answers.
    fn plan_questions(&mut self, view: &View) -> bool {
        let Some(questions) = Question::all(view) else {
            self.work.push_back(KeyTask::Idle(SETTLE).into());
            return false;
        };
        // A leader answers for its datacenter, whose other servers may need a moment.
        let pause = (!questions.is_empty()).then(|| KeyTask::Sleep(SETTLE).into());
        for question in questions {
            let call = KeyTask::Submit(question.call(view));
            self.work.extend([call.into(), Work::ExpectCopied(question)]);
        }
        self.work.extend(pause);
        true
    }

    /// Plans the replacement of the derived gossip keys. That of the WAN pool follows from one datacenter's key.
    fn plan_gossip(&mut self, rotation: Rotation<'_>, keyrings: &[Vec<Secret>; 2], view: &View) {
        let (mut calls, mut old) = (rotation.gossip_calls(keyrings), rotation.old.gossip.to_vec());
        if federated::has_other_members(view) {
            let wan = calls.extract_if(.., |it| it.pools == Pools::Wan).collect();
            old.truncate(1);
            if keyrings[1].contains(&rotation.old.gossip[1]) {
                self.work.push_back(Work::WanKey { calls: wan, tries: 0 });
            }
        }
        self.work.extend(calls.into_iter().map(|call| Work::Gossip { call, tries: 0 }));
        self.work.push_back(Work::ExpectGone(old));
    }

    /// Plans a change of the first management token. If the primary has moved, that needs the permissions of `token`.
    fn plan_token_change(&mut self, view: &View, command: acl::Command, token: &Secret) {
        match federated::to_primary(view, &command, token) {
            // The copy here follows in a moment.
            Some(call) => self.work.extend([
                KeyTask::Submit(call).into(),
                Work::ExpectWritten,
                KeyTask::Sleep(SETTLE).into(),
            ]),
            None => self.work.push_back(Work::commit(command.into())),
        }
    }
}

/// A whole datacenter without the key of the WAN pool could not fetch it. The rotation goes on without that step, because
/// a holder of the old key could delay it for ever.
fn keeps_wan_key(reason: &str) -> KeyTask {
    KeyTask::Warn(format!(
        "the old gossip key of the WAN pool stays. Replace it with `tribune keyring` when all datacenters run: {reason}"
    ))
}

impl Work {
    fn commit(entry: Entry) -> Self {
        KeyTask::Submit(commit(Caller::UNRESTRICTED, entry)).into()
    }
}

impl From<KeyTask> for Work {
    fn from(task: KeyTask) -> Self {
        Self::Task(Box::new(task))
    }
}

/// The entries that encrypt the secrets which the keys `from` open with the first of the keys `to`.
fn resealed(state: &Snapshot, from: &ClusterKeys, to: &ClusterKeys) -> Vec<Entry> {
    let changes = state.sealed_secrets().filter_map(|(row, owner, old)| {
        let new = to.seal(&owner, from.open(&owner, old)?.borrowed())?;
        (new != *old).then(|| (row, old.clone(), new))
    });
    let changes: Vec<_> = changes.collect();
    changes.chunks(RESEALED_MAX).map(|it| acl::Command::Reseal(it.to_vec()).into()).collect()
}

/// Whether a server signs a new certificate for itself, if its own one `expires` then. It asks every
/// [`CLOCK_INTERVAL`], beside the tasks of its keeper: without a valid certificate, none of them succeeds.
pub fn renews_own_certificate(expires: Option<WallTime>, now: WallTime) -> bool {
    expires.is_some_and(|it| is_renewal_due(it, 0, 0, now))
}

/// How often a server compares its certificate with the clock, which may be set at any time.
pub const CLOCK_INTERVAL: Duration = Duration::from_secs(1);

/// How often a server checks for steps that time alone makes due, and tries again to sign its own certificate.
pub const CHECK_INTERVAL: Duration = Duration::from_mins(1);

/// The time for requests that still use the old key or a certificate of it, before that key is dropped.
const SETTLE: Duration = Duration::from_secs(1);

/// How long a server remembers a former key. A write waits for at most half of this time.
const FORMER_MIN: Duration = Duration::from_mins(1);

/// How often a rotation asks the members for one change of their gossip keys.
const GOSSIP_TRIES: u32 = 2;

/// The number of secrets in one log entry.
const RESEALED_MAX: usize = 1_000;

const LOST: &str =
    "no reachable server has the cluster key: if it is lost, replace it with `cluster-key rotate`";
