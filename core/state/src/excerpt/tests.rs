use proptest::prelude::*;
use tribune_base::time::Duration;

use super::*;
use crate::script::{self, SERVICES};
use crate::{Status, Store};

fn subjects() -> Vec<Subject> {
    let services = SERVICES.map(|it| Subject::Service(fold(it)));
    let keys = ["", "a", "a/", "a/b", "b/a/"].map(Bytes::from);
    let keys = keys.into_iter().flat_map(|it| {
        [Subject::Key, Subject::Prefix, Subject::Folder].map(|kind| kind(it.clone()))
    });
    services.into_iter().chain(keys).chain([Subject::Node("n1".into())]).collect()
}

/// All that queries read about a subject.
fn answers(state: &Snapshot, subject: &Subject) -> String {
    let all = state.all();
    match subject {
        Subject::Service(name) => {
            let (index, health) = all.health_service(name);
            let statuses: Vec<_> = all.statuses(name).collect();
            let kept = statuses.iter().map(|it| all.mass_failure_keeps(it.0, it.1));
            let kept = (Vec::from_iter(kept), all.fail_open_condition(name));
            let others = (all.service(name), all.service_checks(name), all.is_failing_open(name));
            format!("{index} {health:?} {kept:?} {statuses:?} {others:?}")
        }
        Subject::Node(name) => format!("{:?}", all.node(name).1),
        Subject::Key(key) => format!("{:?}", all.kv_get(key).0) + &rows(all.kv_get(key).1),
        Subject::Folder(prefix) => {
            format!(
                "{} {:?}",
                all.kv_list(prefix).0,
                Vec::from_iter(all.kv_names(prefix, b"/", b""))
            )
        }
        Subject::Prefix(prefix) => {
            let (index, entries) = all.kv_list(prefix);
            format!("{index}") + &rows(entries.map(|it| it.1))
        }
    }
}

/// A new TTL alone is no change of a key.
fn rows<'a>(entries: impl IntoIterator<Item = &'a kv::Entry>) -> String {
    let row = |it: &'a kv::Entry| (it.key(), it.value(), it.flags(), it.modify(), it.session());
    format!("{:?}", entries.into_iter().map(row).collect::<Vec<_>>())
}

proptest! {
    #[test]
    fn a_replaced_instance_is_in_all_answers_also_if_they_were_read_before(
        entries in prop::collection::vec(script::entry(), 0..60),
    ) {
        let mut store = Store::default();
        entries.iter().for_each(|it| _ = store.apply(store.index().next(), it));
        for name in SERVICES {
            let subject = Subject::Service(fold(name));
            let mut excerpt = Excerpt::new(subject.clone());
            excerpt.apply(&Update::whole(store.view(), &subject, usize::MAX).unwrap()).unwrap();
            let count = |it: &Excerpt| it.state().all().statuses(name).count();
            let all = count(&excerpt);
            for it in store.view().all().health_service(name).1 {
                let checks = it.checks.into_iter().cloned().collect();
                let owned = OwnedInstance { node: it.node.clone(), service: it.service.clone(), checks };
                excerpt.replace_instance(&it.node.name, &it.service.id, None);
                prop_assert_eq!(count(&excerpt), all - 1);
                excerpt.replace_instance(&it.node.name, &it.service.id, Some(owned));
                prop_assert_eq!(count(&excerpt), all);
            }
        }
    }

    #[test]
    fn an_excerpt_answers_as_the_whole_state(
        steps in prop::collection::vec((script::entry(), any::<bool>(), 0..3_u64), 0..40),
    ) {
        let mut store = Store::default();
        let (window, duration) = (Duration::from_secs(60), Duration::from_secs(60));
        let settings =
            mass_failure::Settings { keeps: true, percent: 30, instances_min: 1, window, duration };
        store.next(mass_failure::Command::Configure(Some(settings)));
        let mut excerpts: Vec<_> = subjects().into_iter().map(Excerpt::new).collect();
        for (entry, is_sent, overlap) in steps {
            store.next(entry);
            for excerpt in excerpts.iter_mut().filter(|_| is_sent) {
                let (state, subject) = (store.view(), excerpt.subject().clone());
                let after = Index(excerpt.state().index().0.saturating_sub(overlap));
                let update = Update::since(state, &subject, after, usize::MAX).unwrap();
                excerpt.apply(&cbor::decode(&cbor::encode(&update)).unwrap()).unwrap();
                prop_assert_eq!(answers(excerpt.state(), &subject), answers(state, &subject));

                let mut whole = Excerpt::new(subject.clone());
                whole.apply(&Update::whole(state, &subject, usize::MAX).unwrap()).unwrap();
                prop_assert_eq!(excerpt.state().size(), whole.state().size(), "{:?}", subject);
            }
        }
    }
}

fn set(store: &mut Store, key: &'static str) {
    store.next(kv::Command::Set { key: key.into(), value: vec![0; 100].into(), flags: 0 });
}

#[test]
fn an_update_has_only_the_changes_if_the_log_has_them() {
    let (mut store, subject) = (Store::default(), Subject::Prefix("a/".into()));
    ["a/1", "a/2", "b/1", "a/3"].into_iter().for_each(|it| set(&mut store, it));
    let since = |state, len_max| Update::since(state, &subject, Index(2), len_max);
    assert!(since(store.view(), 150).is_some_and(|it| !it.is_whole));

    let restarted = Store::restore(store.view().to_chunks()).unwrap();
    assert!(since(restarted.view(), 450).is_some_and(|it| it.is_whole));
    assert_eq!(since(restarted.view(), 150), None);
}

#[test]
fn a_failed_agent_makes_its_instances_critical() {
    let (mut store, subject) = (Store::default(), Subject::Service("web".into()));
    let service = crate::Service { id: "web".into(), name: "web".into(), ..Default::default() };
    let (id, status) = (catalog::SERF_HEALTH.into(), Status::Passing);
    let alive = crate::Check { id, status, ..Default::default() };
    for (node, checks) in [("agent", vec![alive]), ("external", Vec::new())] {
        let (node, services) = (node.into(), vec![service.clone()]);
        let registration = crate::Registration { node, services, checks, ..Default::default() };
        store.next(crate::Command::from(registration));
    }
    let mut excerpt = Excerpt::new(subject.clone());
    excerpt.apply(&Update::whole(store.view(), &subject, usize::MAX).unwrap()).unwrap();
    let statuses = |it: &Excerpt| it.state().all().statuses("web").map(|it| it.1).collect();
    let before: Vec<_> = statuses(&excerpt);
    assert_eq!(before, [Status::Passing; 2]);
    let changed = ["agent", "agent", "external"].map(|it| excerpt.fail_agent(it, ""));
    assert_eq!(changed, [true, false, false]);
    assert_eq!(statuses(&excerpt), [Status::Critical, Status::Passing]);
}

#[test]
fn a_check_of_another_service_is_no_failure_of_the_agent() {
    use catalog::Condition::{AgentFailed, Critical};

    let service =
        |name: &str| crate::Service { id: name.into(), name: name.into(), ..Default::default() };
    let failed = |id: &str, service_id: &str| crate::Check {
        id: id.into(),
        service_id: service_id.into(),
        status: Status::Critical,
        ..Default::default()
    };
    for (owner, condition) in [("", AgentFailed), ("web", AgentFailed), ("db", Critical)] {
        let (mut store, subject) = (Store::default(), Subject::Service("web".into()));
        store.next(crate::Command::from(crate::Registration {
            node: "n1".into(),
            services: vec![service("web"), service("db")],
            checks: vec![failed("own", "web"), failed(catalog::SERF_HEALTH, owner)],
            ..Default::default()
        }));
        let mut excerpt = Excerpt::new(subject.clone());
        excerpt.apply(&Update::whole(store.view(), &subject, usize::MAX).unwrap()).unwrap();
        for rows in [store.view().all(), excerpt.state().all()] {
            let (instance, status) = rows.statuses("web").next().unwrap();
            assert_eq!(rows.condition(instance, status), condition, "{owner:?}");
        }
    }
}
