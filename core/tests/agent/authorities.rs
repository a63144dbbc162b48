//! A model of a secure federation, with the real state, keeper and trust, and without cryptography. Each datacenter has one
//! server. A seed decides the order of their steps, of partitions and restarts, and of the operator's commands.
//!
//! | Invariant | Says |
//! | --- | --- |
//! | posing | no authority is accepted for another member |
//! | ended | a key that a copied rotation or retirement has ended is refused, also after a restart |
//! | contact | established members accept each other at all times |
//! | token | a used join token admits no other key, and ends no retirement |
//! | progress | each rotation ends once all members are reachable or retired |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tribune_acl::{ClusterKey, ClusterKeys};
use tribune_api::error::Error;
use tribune_api::federation::PageRequest;
use tribune_api::http::Response;
use tribune_api::plan::Context;
use tribune_base::cbor;
use tribune_base::id::{Index, NodeId, Uuid};
use tribune_base::rng::Rng;
use tribune_base::secret::Digest;
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_core::background::enroll::Node;
use tribune_core::background::keys::{Keeper, KeyTask, Stored};
use tribune_core::rpc::{Forward, Recipient, Request};
use tribune_core::{Call, Reply, View};
use tribune_golden::depth;
use tribune_state::federation::{Cluster, Command as Record, Epoch, Federation, Standing};
use tribune_state::trust::{
    Admission, Command, Invitation, KeyId, MemberAuthorities, Signer, Stage,
};
use tribune_state::{Entry, Outcome, Snapshot, Store, has_failed};

const NAMES: [&str; 3] = ["dc1", "dc2", "dc3"];

type Name = &'static str;

/// The name of the invariant that is broken.
type Checked = Result<(), &'static str>;

struct Datacenter {
    context: Arc<Context>,
    store: Store,
    /// An earlier state, which the server has again after a restart.
    saved: Snapshot,
    keys: ClusterKeys,
    version: u64,
    keeper: Keeper,
    trusted: MemberAuthorities,
    /// Whether all datacenters have had its row in one epoch, so that no promotion can lose its admission.
    is_established: bool,
    /// Whether any primary has retired it.
    was_retired: bool,
}

struct World {
    running: BTreeMap<Name, Datacenter>,
    cut: BTreeSet<(Name, Name)>,
    /// Each authority so far, and its datacenter.
    owners: BTreeMap<KeyId, Name>,
    /// The admissions so far, and the datacenter that has their token.
    admissions: Vec<(Name, Admission)>,
    now: Instant,
    rng: Rng,
    counts: BTreeMap<&'static str, u64>,
}

fn id_of(key: &ClusterKey) -> KeyId {
    Digest::of(&[&key.0])
}

fn new_keeper(name: &str) -> Keeper {
    let (datacenter, id) = (name.to_owned(), NodeId(Uuid(1)));
    Keeper::new(Node { datacenter, is_server: true, name: "n1".into(), id }, true, id_of)
}

impl Datacenter {
    fn new(name: Name, key: ClusterKey, primary: Option<Name>) -> Self {
        let mut context = Context::new(name, "n1");
        context.acl.primary = primary.map(str::to_owned);
        Self {
            context: context.into(),
            store: Store::default(),
            saved: Snapshot::default(),
            keys: ClusterKeys([key].into()),
            version: 0,
            keeper: new_keeper(name),
            trusted: MemberAuthorities::default(),
            is_established: false,
            was_retired: false,
        }
    }

    fn state(&self) -> &Snapshot {
        self.store.view()
    }

    fn record(&self) -> Option<&Federation> {
        self.state().federation()
    }

    fn epoch(&self) -> Option<&Epoch> {
        self.record().map(Federation::epoch)
    }

    fn is_primary(&self) -> bool {
        self.record().is_some_and(Federation::is_primary)
    }

    fn ids(&self) -> Vec<KeyId> {
        self.keys.0.iter().map(id_of).collect()
    }

    fn accepts(&self, signer: KeyId, claimed: &str) -> bool {
        self.trusted.vouch_for(claimed, &self.context.datacenter, |it| match it {
            Signer::Own => self.ids().contains(&signer),
            Signer::Member(id) => id == signer,
        })
    }

    fn follow(&mut self, state: &Snapshot) {
        if let Some(updated) = self.trusted.updated(state) {
            self.trusted = updated;
        }
    }

    fn restart(&mut self) {
        (self.keeper, self.version) = (new_keeper(&self.context.datacenter), 0);
        let saved = std::mem::replace(&mut self.saved, self.store.snapshot());
        self.follow(&saved);
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let (running, cut, owners, admissions, counts) = Default::default();
        let (now, rng) = (Instant::START, Rng::stream(seed, "authorities"));
        let mut this = Self { running, cut, owners, admissions, now, rng, counts };
        let first = Datacenter::new("dc1", this.draw("dc1"), None);
        this.running.insert("dc1", first);
        this.keep("dc1");
        this.commit("dc1", Record::Begin(this.running["dc1"].context.configured().into()));
        this.running.get_mut("dc1").unwrap().is_established = true;
        this
    }

    fn draw(&mut self, owner: Name) -> ClusterKey {
        let key = ClusterKey(Digest::of(&[&self.rng.draw().to_le_bytes()]).0);
        self.owners.insert(id_of(&key), owner);
        key
    }

    fn count(&mut self, kind: &'static str, has_happened: bool) {
        *self.counts.entry(kind).or_default() += u64::from(has_happened);
    }

    fn apply(&mut self, at: Name, entry: impl Into<Entry>) -> Vec<Outcome> {
        self.now = self.now + Duration::from_millis(100);
        let stamp = WallTime(0) + self.now.since_start();
        let datacenter = self.running.get_mut(at).unwrap();
        let index = Index(datacenter.store.index().0 + 1);
        let outcomes = datacenter.store.apply(index, &Entry { stamp, ..entry.into() }).outcomes;
        datacenter.follow(&datacenter.store.snapshot());
        outcomes
    }

    fn commit(&mut self, at: Name, entry: impl Into<Entry>) -> bool {
        !self.apply(at, entry).iter().any(has_failed)
    }

    fn accept_each_other(&self, a: &str, b: &str) -> bool {
        let accepts = |a, b| self.running[a].accepts(self.running[b].ids()[0], b);
        accepts(a, b) && accepts(b, a)
    }

    fn connects(&self, a: &str, b: &str) -> bool {
        let is_cut = self.cut.iter().any(|it| *it == (a, b) || *it == (b, a));
        a != b && !is_cut && self.running.contains_key(b) && self.accept_each_other(a, b)
    }

    /// Executes the next task of a keeper.
    fn keep(&mut self, at: Name) {
        let drawn = self.draw(at);
        let datacenter = self.running.get_mut(at).unwrap();
        let mut view = View::new(Arc::clone(&datacenter.context));
        (view.snapshot, view.freshness.leads) = (datacenter.store.snapshot(), true);
        let (ids, keys, version) = (&datacenter.ids(), &datacenter.keys, datacenter.version);
        let stored = Stored { keys, ids, version, derived: &[], keyrings: &Default::default() };
        match datacenter.keeper.next(stored, &view, self.now, &mut || Ok(drawn.clone())) {
            KeyTask::Announce(version, _) => datacenter.version = version,
            KeyTask::Store(keys) => {
                let has_ended = keys.0.len() < datacenter.keys.0.len();
                datacenter.keys = keys;
                self.count("rotation", has_ended);
            }
            KeyTask::Submit(call) => {
                let reply = self.execute(at, call);
                self.running.get_mut(at).unwrap().keeper.on_reply(reply);
            }
            KeyTask::Idle(_) | KeyTask::Sleep(_) | KeyTask::Warn(_) | KeyTask::SaveToken(_) => {}
        }
        if !self.running[at].keys.0.contains(&drawn) {
            self.owners.remove(&id_of(&drawn));
        }
    }

    fn execute(&mut self, at: Name, call: Call) -> Result<Reply, Error> {
        if let Call::Write(write) = call {
            let (outcomes, answer) = (self.apply(at, write.entry), write.answer);
            return Ok(Reply::Committed { index: Index(0), outcomes, answer, pretty: false });
        }
        let Call::Forward { forward, .. } = call else { panic!("{call:?}") };
        let Forward { request: Request::Page(request), recipient: Recipient::Datacenter(to) } =
            forward
        else {
            panic!("{forward:?}")
        };
        if !self.connects(at, &to) {
            return Err(Error::DatacenterUnreachable);
        }
        let other = &self.running[&*to];
        let body = cbor::encode(&request.answer(other.state(), &other.context)?);
        Ok(Response { body, ..Response::empty(200) }.into())
    }

    /// The leader of `at` asks for the lineage, copies a page and registers, as far as `source` is the one for that.
    fn copy(&mut self, at: Name, source: Name) {
        let own = &self.running[at];
        if own.is_primary() && own.state().keys_registered_at().is_none() {
            self.commit(at, Record::Register(at.into(), own.state().own_registration()));
        }
        let own = &self.running[at];
        // A server stores its first keys long before it has a record.
        if !self.connects(at, source) || own.version == 0 && own.record().is_none() {
            return;
        }
        let (other, context) = (&self.running[source], Arc::clone(&own.context));
        let copies = |it: &&Federation| {
            it.epoch().primary.datacenter == source || it.copied_in_epoch().is_none()
        };
        let after = own.record().filter(copies).map(|it| it.position().cursor);
        let mut request = PageRequest::new(own.state(), &context, after, Duration::ZERO);
        let answer = request.answer(other.state(), &other.context).unwrap();
        request.member = Some(own.state().own_registration());
        let registration = request.registration(other.state()).filter(|_| after.is_some());
        if let Some(lineage) = answer.lineage.clone() {
            self.commit(at, Record::Follow(context.configured().into(), lineage));
        }
        if let Some(page) = answer.into_page(&context).unwrap() {
            self.commit(at, Record::Copy(page.into()));
        }
        if let Some(write) = registration {
            self.commit(source, write.entry);
        }
    }

    /// Empty servers replace those of the datacenter `name`, if `at` admits them.
    fn admit(&mut self, at: Name, name: Name) {
        let (key, invitation) = (self.draw(name), Digest::of(&[&self.rng.draw().to_le_bytes()]));
        let invited = Invitation::of_datacenter(invitation, name.into());
        let (datacenter, authorities) = (name.to_owned(), [id_of(&key)].into());
        let admission = Admission { datacenter, invitation, attempt: Digest(key.0), authorities };
        if name == "dc1"
            || !self.commit(at, Command::Invite(invited.into(), Duration::from_hours(24)))
            || !self.commit(at, Command::Admit(admission.clone().into()))
        {
            self.owners.remove(&id_of(&key));
            return;
        }
        let mut new = Datacenter::new(name, key, Some(at));
        new.trusted = MemberAuthorities::of(self.running[at].record().unwrap());
        let is_replacement = self.running.insert(name, new).is_some();
        self.admissions.push((at, admission));
        self.count("admission", true);
        self.count("replacement", is_replacement);
    }

    /// Presents a used join token again, with the same key or with another one.
    fn repeat_admission(&mut self) -> Checked {
        let nth = self.rng.below(self.admissions.len().max(1) as u64) as usize;
        let Some((at, mut admission)) = self.admissions.get(nth).cloned() else { return Ok(()) };
        let is_other = self.rng.below(2) == 0;
        if is_other {
            admission.attempt = Digest::default();
        }
        let is_retired = self.running[at].state().is_retired(&admission.datacenter);
        let is_admitted = self.commit(at, Command::Admit(admission.into()));
        self.count("repetition", is_admitted);
        if is_admitted && (is_other || is_retired) { Err("token") } else { Ok(()) }
    }

    fn retire(&mut self, at: Name, name: Name) {
        let command = Record::SetStanding(name.into(), Standing::Retired);
        if name != "dc1" && self.running.contains_key(name) && self.commit(at, command) {
            self.running.get_mut(name).unwrap().was_retired = true;
            self.count("retirement", true);
        }
    }

    fn hand_over(&mut self, at: Name, to: Name) {
        let Some(target) = self.running.get(to).and_then(Datacenter::record) else { return };
        if Some(target.epoch()) == self.running[at].epoch()
            && target.copied_in_epoch().is_some()
            && self.connects(at, to)
        {
            let (cluster, number) = (Cluster::clone(&target.position().own), target.epoch().number);
            let is_done = self.commit(at, Record::HandOver(cluster.into(), number + 1));
            self.count("planned promotion", is_done);
        }
    }

    fn take_over(&mut self, at: Name) {
        let own = &self.running[at];
        let highest = self.running.values().filter_map(|it| Some(it.epoch()?.number)).max();
        if own.is_established && !own.was_retired {
            let command = Record::TakeOver(own.context.configured().into(), highest.unwrap() + 1);
            let is_done = self.commit(at, command);
            self.count("forced promotion", is_done);
        }
    }

    fn step(&mut self) -> Checked {
        let [at, other] = [(); 2].map(|()| NAMES[self.rng.below(3) as usize]);
        if !self.running.contains_key(at) {
            return Ok(());
        }
        match self.rng.below(200) {
            0..4 => _ = self.commit(at, Command::Rotate),
            4..10 => self.admit(at, other),
            10..13 => self.repeat_admission()?,
            13 => self.retire(at, other),
            14..18 => self.hand_over(at, other),
            18 => self.take_over(at),
            19..22 => _ = self.cut.insert((at, other)),
            22..24 => self.cut.clear(),
            24..27 => {
                self.running.get_mut(at).unwrap().restart();
                self.check()?;
                let datacenter = self.running.get_mut(at).unwrap();
                datacenter.follow(&datacenter.store.snapshot());
            }
            27..80 => self.copy(at, other),
            _ => self.keep(at),
        }
        self.establish();
        self.check()
    }

    fn establish(&mut self) {
        let epoch = self.running["dc1"].epoch().cloned();
        for name in NAMES {
            let Some(ids) = self.running.get(name).map(Datacenter::ids) else { continue };
            let has_row = |it: &Datacenter| {
                let record = it.record().filter(|it| it.copied_in_epoch().is_some());
                let row = record.and_then(|it| it.member(name));
                it.epoch() == epoch.as_ref()
                    && row.is_some_and(|it| it.authorities.contains(&ids[0]))
            };
            if self.running.values().all(has_row) {
                self.running.get_mut(name).unwrap().is_established = true;
            }
        }
    }

    fn check(&self) -> Checked {
        for (name, own) in &self.running {
            for (id, owner) in &self.owners {
                let mut members = own.trusted.datacenters.keys().filter(|it| it != owner);
                if members.any(|it| own.accepts(*id, it)) {
                    return Err("posing");
                }
                if name != owner && has_ended(own, owner, *id) && own.accepts(*id, owner) {
                    return Err("ended");
                }
            }
        }
        let members = self.running.iter().filter(|it| it.1.is_established && !it.1.was_retired);
        for (a, _) in members.clone() {
            if members.clone().any(|(b, _)| !self.accept_each_other(a, b)) {
                return Err("contact");
            }
        }
        Ok(())
    }

    /// Ends the faults, and retires the datacenters that may be cut off.
    fn heal(&mut self) -> Checked {
        self.cut.clear();
        self.take_over("dc1");
        self.running.retain(|_, it| it.is_established && !it.was_retired);
        for name in NAMES {
            if !self.running.contains_key(name) {
                self.commit("dc1", Record::SetStanding(name.into(), Standing::Retired));
            }
        }
        let names: Vec<_> = self.running.keys().copied().collect();
        for _ in 0..100 {
            for at in names.iter().copied() {
                self.keep(at);
                self.copy(at, "dc1");
                self.check()?;
            }
        }
        let is_over = |it: &Datacenter| {
            let stage = it.state().all().cluster_keys().unwrap().stage;
            stage == Stage::Stable && it.state().keys_registered_at().is_some()
        };
        if self.running.values().all(is_over) { Ok(()) } else { Err("progress") }
    }
}

/// Whether the copy of a datacenter says that an authority does not vouch for its owner. A grant may be newer than that copy.
fn has_ended(at: &Datacenter, owner: &str, id: KeyId) -> bool {
    let Some(record) = at.record() else { return false };
    let granted = (at.trusted.epoch, at.trusted.number);
    record.copied_in_epoch().is_some_and(|it| granted <= (record.epoch().number, it))
        && record.member(owner).is_none_or(|it| !it.authorities.contains(&id))
}

/// The first seed that breaks an invariant, or else how often each event has happened.
fn search(seeds: u64) -> Result<BTreeMap<&'static str, u64>, (u64, &'static str)> {
    let mut counts = BTreeMap::new();
    for seed in 0..seeds {
        let mut world = World::new(seed);
        let checked = (0..1_500).try_for_each(|_| world.step());
        for (kind, count) in &world.counts {
            *counts.entry(*kind).or_default() += count;
        }
        checked.and_then(|()| world.heal()).map_err(|it| (seed, it))?;
    }
    Ok(counts)
}

#[test]
fn no_datacenter_poses_as_another_or_is_cut_off_by_a_rotation() {
    let seeds = depth::seeds(2_000);
    let counts = search(seeds).unwrap();
    assert!(counts.len() == 7 && counts.values().all(|it| seeds / 2 <= *it), "{counts:?}");
}

#[cfg(feature = "planted-bugs")]
#[test]
fn each_planted_bug_breaks_its_invariant() {
    use tribune_base::bug::{Bug, with};
    let bugs = [Bug::F30, Bug::F31, Bug::F32, Bug::F33, Bug::F34, Bug::F35];
    let broken = bugs.map(|bug| with(bug, || search(40)).err().map(|it| it.1));
    assert_eq!(broken, ["posing", "ended", "contact", "token", "token", "progress"].map(Some));
}
