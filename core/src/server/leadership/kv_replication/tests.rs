use std::sync::Arc;

use tribune_api::plan::Context;
use tribune_state::Store;

use super::mirror::BATCH_MAX;
use super::*;
use crate::contract::call::Call;
use crate::request::{Arrival, Attempt, Step};
use crate::view::View;
use crate::view::render::{self, Uncached};

/// A prefix of a source, and the keys here.
struct Setup {
    replication: KvReplication,
    source: Store,
    here: Store,
    now: Instant,
    rng: Rng,
    /// How many entries the log has got.
    entries: usize,
    /// The request that the source has, and until when it waits for a change.
    request: Option<(OwnedRequest, Instant)>,
    /// How many lists the source has sent.
    lists: usize,
}

fn write(store: &mut Store, key: &str, value: &str) {
    let (key, value) = (key.to_owned().into(), value.to_owned().into());
    apply(store, &Command::Kv(kv::Command::Set { key, value, flags: 7 }).into());
}

fn remove(store: &mut Store, key: &str) {
    apply(store, &Command::Kv(kv::Command::Delete { key: key.to_owned().into() }).into());
}

fn apply(store: &mut Store, entry: &Entry) {
    store.apply(store.index().next(), entry);
}

fn keys(store: &Store) -> Vec<String> {
    let (_, rows) = store.view().all().kv_list(b"");
    let text = |it: &[u8]| String::from_utf8_lossy(it).into_owned();
    rows.map(|(key, it)| format!("{}={}", text(key), text(it.value()))).collect()
}

impl Setup {
    fn new() -> Self {
        let now = Instant::START;
        let mut this = Self {
            replication: KvReplication::default(),
            source: Store::default(),
            here: Store::default(),
            now,
            rng: Rng::new(1),
            entries: 0,
            request: None,
            lists: 0,
        };
        this.elect();
        this
    }

    /// Begins the replication of a new leader.
    fn elect(&mut self) {
        let config = config::KvReplication {
            source: "dc1".into(),
            prefixes: vec!["a/".into()],
            token: None,
        };
        self.replication = KvReplication::new(Some(&config), self.now);
        self.request = None;
    }

    /// The response of the source. `None`: it waits.
    fn response(&self, request: &OwnedRequest, until: Instant) -> Option<Response> {
        let mut view = View::new(Arc::new(Context::new("dc1", "n1")));
        (view.snapshot, view.is_server) = (self.source.snapshot(), true);
        let arrival = Arrival { from: None, view: &view, now: self.now, answers: &Uncached };
        let step = arrival.step(&request.as_request(), &mut Attempt::default(), &mut || panic!());
        let Step::Submit(Call::Read { read, .. }) = step else { panic!("{step:?}") };
        let question = (&read.query, &read.visibility, false);
        let evaluation = crate::Answers::evaluate(&Uncached, &view, question);
        let answer = render::answer(&view, self.now, evaluation, question, read.consistency);
        (until <= self.now || !read.waits(&view.snapshot)).then(|| answer.into())
    }

    /// Passes on the response of the source, if it has one.
    fn respond(&mut self, reachable: bool) {
        let Some((request, until)) = &self.request else { return };
        let response = self.response(request, *until);
        if response.is_some() || !reachable {
            let response =
                response.as_ref().filter(|_| reachable).ok_or_else(|| "unreachable".to_owned());
            self.lists += usize::from(response.is_ok() && request.query == "recurse");
            self.replication.streams[0].on_response(
                self.now,
                response,
                self.here.view(),
                &mut self.rng,
            );
            self.request = None;
        }
    }

    /// Executes all actions. `reachable`: the source answers.
    fn settle(&mut self, reachable: bool) {
        self.respond(reachable);
        while let Some((n, action)) =
            self.replication.poll(self.now, self.here.index(), self.here.view())
        {
            match action {
                Action::Request(request) => {
                    self.request = Some((request, self.now + WAIT));
                    self.respond(reachable);
                }
                Action::Propose(command) => {
                    self.entries += 1;
                    let counts = count(&command);
                    apply(&mut self.here, &command);
                    let at = Some(self.here.index());
                    self.replication.streams[n].on_proposed(self.now, at, counts);
                }
            }
        }
    }

    fn pass(&mut self, secs: u64, reachable: bool) {
        for _ in 0..secs * 10 {
            self.now = self.now + Duration::from_millis(100);
            self.settle(reachable);
        }
    }

    fn status(&self) -> PrefixStatus {
        self.replication.status(self.now).prefixes.remove(0)
    }
}

#[test]
fn the_keys_below_the_prefix_become_those_of_the_source() {
    let mut setup = Setup::new();
    for key in ["a/1", "a/2", "b/1"] {
        write(&mut setup.source, key, "there");
    }
    for key in ["a/2", "a/3", "c"] {
        write(&mut setup.here, key, "here");
    }
    setup.settle(true);
    assert_eq!(keys(&setup.here), ["a/1=there", "a/2=there", "c=here"]);
    let flags = setup.here.view().all().kv_get(b"a/1").1.map(kv::Entry::flags);
    assert_eq!(flags, Some(7));
    let status = setup.status();
    assert_eq!((status.written, status.removed, status.keys), (2, 1, 2));
    assert_eq!((status.replicated, status.lag), (status.known, Duration::ZERO));

    remove(&mut setup.source, "a/1");
    write(&mut setup.source, "a/2", "again");
    setup.pass(1, true);
    assert_eq!(keys(&setup.here), ["a/2=again", "c=here"]);
}

#[test]
fn a_change_by_a_restore_below_the_prefix_is_undone() {
    let mut setup = Setup::new();
    write(&mut setup.source, "a/1", "x");
    setup.settle(true);
    write(&mut setup.here, "a/1", "mine");
    write(&mut setup.here, "a/2", "mine");
    remove(&mut setup.here, "a/1");
    // The source may be unreachable: its last listing is enough.
    setup.settle(false);
    assert_eq!(keys(&setup.here), ["a/1=x"]);
}

#[test]
fn the_next_leader_writes_only_differences() {
    let mut setup = Setup::new();
    for n in 0..1_000 {
        write(&mut setup.source, &format!("a/{n}"), "x");
    }
    setup.settle(true);
    assert_eq!(setup.here.view().key_count(), 1_000);
    assert_eq!(setup.entries, 1_000_usize.div_ceil(BATCH_MAX), "batches have a limit");
    let before = setup.entries;
    setup.elect();
    assert_eq!(setup.status().replicated, Index(0));
    setup.pass(1, true);
    assert_eq!(setup.entries, before);
    assert_eq!(setup.status().replicated, setup.status().known);
    write(&mut setup.source, "a/5", "y");
    setup.pass(1, true);
    assert_eq!(setup.entries, before + 1);
}

#[test]
fn a_source_with_a_lower_index_is_listed_again() {
    let mut setup = Setup::new();
    for key in ["a/1", "a/2", "a/3"] {
        write(&mut setup.source, key, "x");
    }
    setup.settle(true);
    setup.source = Store::default();
    write(&mut setup.source, "a/2", "old");
    setup.pass(1, true);
    assert_eq!(keys(&setup.here), ["a/2=old"]);
    let status = setup.status();
    assert_eq!((status.resyncs, status.known, status.replicated), (1, Index(1), Index(1)));
}

#[test]
fn retries_become_rarer_while_the_source_is_unreachable() {
    let mut setup = Setup::new();
    write(&mut setup.source, "a/1", "x");
    setup.settle(true);
    setup.pass(200, false);
    let status = setup.status();
    assert!((15..50).contains(&status.errors), "{status:?}");
    assert_eq!(status.last_error, "unreachable");
    assert!(Duration::from_secs(190) < status.lag, "{status:?}");
    assert!(setup.replication.poll_timeout() <= setup.now + BACKOFF.max * 2);
    assert_eq!(keys(&setup.here), ["a/1=x"], "the local keys remain");
    write(&mut setup.source, "a/2", "y");
    setup.pass(31, true);
    assert_eq!(keys(&setup.here), ["a/1=x", "a/2=y"]);
    assert_eq!(setup.status().lag, Duration::ZERO);
}

#[test]
fn a_rejected_proposal_is_repeated() {
    let mut setup = Setup::new();
    write(&mut setup.source, "a/1", "x");
    let first = setup.replication.poll(setup.now, Index(0), setup.here.view());
    let Some((0, Action::Request(request))) = first else { panic!("{first:?}") };
    setup.request = Some((request, setup.now));
    setup.respond(true);
    let next = setup.replication.poll(setup.now, Index(0), setup.here.view());
    assert!(matches!(next, Some((0, Action::Propose(_)))));
    setup.replication.streams[0].on_proposed(setup.now, None, (1, 0));
    setup.settle(false);
    assert_eq!((setup.entries, setup.status().written), (0, 0), "the retry waits");
    setup.pass(1, false);
    assert_eq!((setup.entries, setup.status().written), (1, 1));
    assert_eq!(keys(&setup.here), ["a/1=x"]);
}

#[test]
fn changes_on_both_sides_need_no_further_list() {
    let mut setup = Setup::new();
    write(&mut setup.source, "a/0", "x");
    for n in 1..10 {
        write(&mut setup.source, &format!("a/{n}"), "x");
        write(&mut setup.source, &format!("a/{n}"), "y");
        remove(&mut setup.source, &format!("a/{}", n - 1));
        write(&mut setup.here, "a/mine", "x");
        setup.pass(1, true);
        assert_eq!(keys(&setup.here), [format!("a/{n}=y")]);
        assert_eq!(setup.status().replicated, setup.source.index());
    }
    assert_eq!(setup.lists, 1);
    setup.pass(65, true);
    assert_eq!((setup.lists, setup.status().resyncs), (2, 0), "a short list is read once a minute");
}

#[test]
fn a_gap_in_the_change_log_of_either_side_loses_no_change() {
    let overflow = |store: &mut Store| {
        let changed = store.index();
        while store.view().kv_changes().covers(changed) {
            write(store, "b", &store.index().to_string().repeat(500_000));
        }
        remove(store, "b");
    };
    let mut setup = Setup::new();
    write(&mut setup.source, "a/1", "x");
    setup.pass(1, true);
    overflow(&mut setup.source);
    write(&mut setup.here, "a/1", "mine");
    overflow(&mut setup.here);
    setup.pass(1, true);
    assert_eq!((keys(&setup.here), setup.lists), (vec!["a/1=x".to_owned()], 1));

    write(&mut setup.source, "a/2", "x");
    overflow(&mut setup.source);
    setup.pass(1, true);
    assert_eq!(keys(&setup.here), ["a/1=x", "a/2=x"]);
    assert_eq!((setup.lists, setup.status().errors), (2, 0));
}
