//! Backups. The input damages a valid archive, and the chunk in it. A damaged archive is refused or has the
//! same state. A damaged chunk, which any client with a right checksum can send, never stops a server: it is
//! refused without a change of keys, or gives a valid state with a greater index.
#![cfg_attr(fuzzing, no_main)]

use std::io::Read as _;

use flate2::Compression;
use flate2::read::{GzDecoder, GzEncoder};
use tribune_api::plan::Context;
use tribune_base::id::{SessionId, Uuid};
use tribune_base::time::{Duration, Instant};
use tribune_core::View;
use tribune_fuzz::{Edit, edit, fuzz_target};
use tribune_io::backup::archive::{self, Backup};
use tribune_state::restore::{self, Part};
use tribune_state::{
    Check, Command, PreparedQuery, Registration, Service, Session, Store, kv, kv_history,
    prepared_query, session,
};

fuzz_target!(|input: (u8, Vec<Edit<'_>>)| {
    let (selector, edits) = input;
    let saved = store(usize::MAX).snapshot();
    if selector == 0 {
        let view = View { snapshot: saved.clone(), ..View::new(Context::new("dc1", "n1").into()) };
        let (mut compressed, mut tar) = (Vec::new(), Vec::new());
        Backup::of(&view, Instant::START).write(&mut compressed).unwrap();
        GzDecoder::new(&*compressed).read_to_end(&mut tar).unwrap();
        let inner = archive::load(GzEncoder::new(&*edit(tar, &edits), Compression::none()));
        for (_, state) in inner.into_iter().chain(archive::load(&*edit(compressed, &edits))) {
            assert_eq!(state, saved);
        }
        return;
    }
    let mut store = store(usize::from(selector % 16));
    let (before, id) = (store.snapshot(), Uuid(1));
    let bytes = edit(saved.to_chunks().concat(), &edits).into();
    apply(&mut store, restore::Command::Chunk { id, number: 0, bytes }.into());
    if !store.view().format().is_supported() {
        // A leader does not propose this chunk.
        return;
    }
    if !apply(
        &mut store,
        restore::Command::Commit { id, parts: Part::ALL.into(), guard: None }.into(),
    ) {
        assert!(before.all().kv_list(b"").1.eq(store.view().all().kv_list(b"").1));
    }
    assert!(before.index() < store.view().index());
    commands().into_iter().for_each(|it| _ = apply(&mut store, it));
    assert_eq!(Store::restore(store.view().to_chunks()), Ok(store));
});

fn apply(store: &mut Store, command: Command) -> bool {
    store.apply(store.index().next(), &command.into()).outcomes[0].is_ok()
}

/// The state after the first `count` commands.
fn store(count: usize) -> Store {
    let mut store = Store::default();
    commands().into_iter().take(count).for_each(|it| _ = apply(&mut store, it));
    store
}

fn commands() -> Vec<Command> {
    let (session, ttl) = (SessionId(Uuid(1)), Duration::from_secs(9));
    let rule = kv_history::Rule { prefix: "a".into(), versions_max: 3, age_max: ttl };
    let services = vec![Service { id: "s".into(), name: "s".into(), ..Default::default() }];
    let checks = vec![Check { id: "c".into(), service_id: "s".into(), ..Default::default() }];
    let query = PreparedQuery { name: "q".into(), ..Default::default() };
    let holder = Session { id: session, node: "n".into(), ttl: "9s".into(), ..Default::default() };
    let set = |key: &'static str| kv::Command::Set { key: key.into(), value: "1".into(), flags: 0 };
    vec![
        kv_history::Command::Configure(vec![rule]).into(),
        Registration { node: "n".into(), services, checks, ..Default::default() }.into(),
        prepared_query::Command::Create(query.into()).into(),
        session::Command::Create(holder.into()).into(),
        set("a").into(),
        set("ab").into(),
        set("b").into(),
        kv::Command::Limit { key: "b".into(), ttl }.into(),
        kv::Command::Delete { key: "ab".into() }.into(),
        kv::Command::Acquire { key: "a".into(), value: "2".into(), flags: 0, session }.into(),
    ]
}
