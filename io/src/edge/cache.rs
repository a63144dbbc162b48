//! A cache of rendered answers.
//!
//! An answer is a function of the query, the state and the coordinates. Lists of the catalog are read often and
//! change rarely, so they are kept until their own index changes. Any change of the state removes the other answers.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tribune_acl::Visibility;
use tribune_api::coordinate::Coordinates;
use tribune_api::plan::{Evaluation, Query};
use tribune_base::bug;
use tribune_base::id::Index;
use tribune_core::{Answers, Question, View, digest};

use crate::admission::wake_idle_worker;

/// The rendered answers of one server.
#[derive(Debug, Default)]
pub struct AnswerCache {
    /// The answers that depend only on their topic.
    by_topic: Mutex<Cached>,
    others: Mutex<Cached>,
}

#[derive(Debug, Default)]
struct Cached {
    /// The index of the newest state that an answer was rendered from.
    index: Index,
    /// The coordinates that the answers were rendered with. This reference keeps their memory from
    /// being reused, so comparing the pointers is sufficient.
    coordinates: Arc<Coordinates>,
    /// For each visibility, the compact answers and then the indented ones.
    answers: BTreeMap<Visibility, [BTreeMap<Query, Answer>; 2]>,
    /// The size of all answers and their queries, in bytes.
    len: usize,
}

#[derive(Debug)]
struct Answer {
    evaluation: Evaluation,
    /// The index of a state for which the answer is right.
    valid_at: Index,
    /// The hash of the answer, after it was first requested.
    digest: Option<u64>,
}

impl Answers for AnswerCache {
    fn digest(&self, view: &View, question: Question<'_>) -> u64 {
        self.digest_within(view, question, usize::MAX).unwrap_or_default()
    }

    fn evaluate_within(
        &self,
        view: &View,
        question: Question<'_>,
        len_max: usize,
    ) -> Option<Evaluation> {
        let (query, visibility, pretty) = question;
        let evaluate = || {
            let rows = view.snapshot.reader(visibility);
            query.evaluate_within(rows, &view.coordinates, &view.context, pretty, len_max)
        };
        if !query.is_cacheable() {
            if query.is_page() {
                wake_idle_worker();
            }
            return evaluate();
        }
        if let Some(found) = self.lock(query).find(view, question) {
            return Some(found.evaluation.clone());
        }
        wake_idle_worker();
        let (evaluation, query_len) = (evaluate()?, query.memory_len());
        self.lock(query).insert(view, question, query_len, &evaluation);
        Some(evaluation)
    }

    /// The hash is cached too, because thousands of clients may wait for a change of the same answer, and
    /// each of them needs it.
    fn digest_within(&self, view: &View, question: Question<'_>, len_max: usize) -> Option<u64> {
        if let Some(digest) = self.lock(question.0).find(view, question).and_then(|it| it.digest) {
            return Some(digest);
        }
        let digest = digest(&self.evaluate_within(view, question, len_max)?);
        if let Some(found) = self.lock(question.0).find(view, question) {
            found.digest = Some(digest);
        }
        Some(digest)
    }
}

impl AnswerCache {
    fn lock(&self, query: &Query) -> MutexGuard<'_, Cached> {
        let cached = if query.depends_only_on_topic() { &self.by_topic } else { &self.others };
        // No code that could panic runs under the lock.
        cached.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Cached {
    fn find(
        &mut self,
        view: &View,
        (query, visibility, pretty): Question<'_>,
    ) -> Option<&mut Answer> {
        if !self.matches(view, query) {
            return None;
        }
        if bug!(A01) {
            return self.answers.values_mut().find_map(|it| it[usize::from(pretty)].get_mut(query));
        }
        let answer = self.answers.get_mut(visibility)?[usize::from(pretty)].get_mut(query)?;
        answer.confirm(view, query).then_some(answer)
    }

    fn insert(
        &mut self,
        view: &View,
        question: Question<'_>,
        query_len: usize,
        evaluation: &Evaluation,
    ) {
        let (query, visibility, pretty) = question;
        let len = evaluation.body.len() + query_len;
        // The caller may hold an older view.
        if view.snapshot.index() < self.index || LEN_MAX < len {
            return;
        }
        if !self.matches(view, query) || LEN_MAX < self.len + len {
            *self = Self { coordinates: Arc::clone(&view.coordinates), ..Self::default() };
        }
        self.index = view.snapshot.index();
        let answer = Answer { evaluation: evaluation.clone(), valid_at: self.index, digest: None };
        let answers = self.answers.entry(visibility.clone()).or_default();
        let old = answers[usize::from(pretty)].insert(query.clone(), answer);
        self.len += len;
        self.len -= old.map_or(0, |it| it.evaluation.body.len() + query_len);
    }

    /// Whether answers of the same kind as `query` can still be right for this view.
    fn matches(&self, view: &View, query: &Query) -> bool {
        let may_be_valid = self.index == view.snapshot.index() || query.depends_only_on_topic();
        may_be_valid && Arc::ptr_eq(&self.coordinates, &view.coordinates)
    }
}

impl Answer {
    /// Whether the answer is right for this view.
    fn confirm(&mut self, View { snapshot, .. }: &View, query: &Query) -> bool {
        // The empty state also reports the index one.
        let is_same = |index| Index(1) < index && index == query.index(snapshot);
        let is_valid =
            self.valid_at == snapshot.index() || is_same(self.evaluation.index) || bug!(K16);
        if is_valid {
            self.valid_at = snapshot.index();
        }
        is_valid
    }
}

/// The maximum size of each half of the cache in bytes. An answer that would exceed it empties that half first.
const LEN_MAX: usize = 4 << 20;

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use super::*;
    use bytes::Bytes;
    use tribune_acl::{Access, Caller, Permissions, Resource, Rules, Scope};
    use tribune_api::http::{Method, Request};
    use tribune_api::plan::{Context, Plan, plan};
    use tribune_core::Uncached;
    use tribune_state::{Command, Store, kv};

    #[test]
    fn an_answer_is_rendered_once_for_each_state() {
        let (cache, mut store) = (AnswerCache::default(), Store::default());
        let first = set(&mut store, "a/1");
        let once = ask(&cache, &first, "a/");
        let again = ask(&cache, &first, "a/");
        assert_eq!(again.body.as_ptr(), once.body.as_ptr(), "the answer was rendered again");
        assert_ne!(ask(&cache, &first, "b/").body, once.body);

        let second = set(&mut store, "a/2");
        let changed = ask(&cache, &second, "a/");
        assert_eq!(&changed.body[..], br#"["a/1","a/2"]"#);

        // A reader of the first state neither sees the second answer, nor removes it.
        assert_eq!(ask(&cache, &first, "a/"), once);
        assert_eq!(ask(&cache, &second, "a/").body.as_ptr(), changed.body.as_ptr());
    }

    #[test]
    fn a_cached_digest_matches_the_answer_after_each_change() {
        let (cache, mut store) = (AnswerCache::default(), Store::default());
        let query = names("a/", Bytes::new());
        for key in ["a/1", "a/2"] {
            let view = set(&mut store, key);
            for _ in 0..2 {
                let want = ask(&cache, &view, "a/");
                let got = cache.digest(&view, all(&query));
                assert_eq!(got, digest(&want), "{key}");
            }
        }
    }

    #[test]
    fn compact_and_indented_answers_are_cached_separately() {
        let (cache, mut store) = (AnswerCache::default(), Store::default());
        let view = set(&mut store, "a/1");
        let query = names("a/", Bytes::new());
        let [compact, indented] =
            [false, true].map(|it| cache.evaluate(&view, (&query, &Visibility::All, it)));
        assert_ne!(compact.body, indented.body);
        assert_eq!(cache.evaluate(&view, (&query, &Visibility::All, true)), indented);
    }

    /// Planted bug of access control: a cached answer for one caller is given to another.
    #[test]
    fn callers_share_an_answer_only_if_they_may_see_the_same_rows() {
        let (cache, mut store) = (AnswerCache::default(), Store::default());
        set(&mut store, "a/1");
        let view = set(&mut store, "a/2");
        let query = names("a/", Bytes::new());
        let only = |key: &str| {
            let mut rules = Rules::default();
            rules.add(Resource::Key, key.as_bytes(), Scope::Exact, Access::Read);
            Visibility::Filtered(Permissions::new(&rules, Access::Deny))
        };
        let read = |it: &Visibility| cache.evaluate(&view, (&query, it, false)).body;
        let callers = [Visibility::All, only("a/1"), only("a/2"), only("b")];
        let bodies = callers.each_ref().map(read);
        assert_eq!(bodies, [r#"["a/1","a/2"]"#, r#"["a/1"]"#, r#"["a/2"]"#, ""]);
        assert_eq!(read(&only("a/1")).as_ptr(), bodies[1].as_ptr(), "equal rules do not share it");
    }

    #[test]
    fn a_list_of_the_catalog_is_kept_until_its_own_rows_change() {
        let (cache, mut store) = (AnswerCache::default(), Store::default());
        let query = tribune_api::catalog::Query::Nodes(Default::default()).into();
        let mut earlier = set(&mut store, "a");
        for node in ["n1", "n2"] {
            let node = tribune_state::Registration { node: node.into(), ..Default::default() };
            store.apply(store.index().next(), &Command::from(node).into());
            let views = [set(&mut store, "b"), set(&mut store, "c"), earlier];
            let answers = views.each_ref().map(|it| cache.evaluate(it, all(&query)));
            assert_eq!(answers, views.each_ref().map(|it| Uncached.evaluate(it, all(&query))));
            assert_eq!(answers[0].body.as_ptr(), answers[1].body.as_ptr());
            [earlier, ..] = views;
        }
    }

    #[test]
    fn new_coordinates_empty_the_cache() {
        let (cache, mut store) = (AnswerCache::default(), Store::default());
        let view = set(&mut store, "a/1");
        let once = ask(&cache, &view, "a/");
        let moved = View { coordinates: Arc::default(), ..view };
        assert_ne!(ask(&cache, &moved, "a/").body.as_ptr(), once.body.as_ptr());
    }

    #[test]
    fn the_size_of_the_cache_is_bounded() {
        let (cache, mut store) = (AnswerCache::default(), Store::default());
        let long = "x".repeat(1 << 20);
        let view = set(&mut store, &long);
        let separator = |n: u32| Bytes::from(format!("{n}y"));
        for n in 0..100 {
            let query = names("", separator(n));
            cache.evaluate(&view, all(&query));
            assert!(cache.lock(&query).len <= LEN_MAX);
        }
        assert!(!cache.others.lock().unwrap().answers.is_empty(), "the cache is empty");
    }

    #[test]
    fn large_queries_count_towards_the_size_of_the_cache() {
        let view = set(&mut Store::default(), "a");
        for large in [&*format!("tag={}", "a".repeat(30_000)), "filter=Service.ID+matches+a"] {
            let cache = AnswerCache::default();
            for n in 0..20 {
                cache.evaluate(&view, all(&query(&format!("/v1/health/service/{n}"), large)));
            }
            assert!(cache.by_topic.lock().unwrap().answers[&Visibility::All][0].len() < 20);
        }
    }

    #[test]
    fn a_cached_list_follows_the_metadata_of_nodes() {
        let (cache, mut store) = (AnswerCache::default(), Store::default());
        set(&mut store, "a");
        for zone in ["a", "b"] {
            let body = format!(
                r#"{{"Node":"n","Address":"x","NodeMeta":{{"zone":"{zone}"}},"Service":{{"Service":"s"}},
                    "Check":{{"Name":"c","ServiceID":"s"}}}}"#
            );
            let request = Request::new(Method::Put, "/v1/catalog/register", "", body.into());
            let Plan::Write(write) = plan_of(&request) else { panic!("no write") };
            store.apply(store.index().next(), &write.entry);
            let view = set(&mut store, "a");
            let lists = "catalog/nodes catalog/services catalog/service/s catalog/node/n \
                         health/service/s health/checks/s health/state/any health/node/n";
            for list in lists.split(' ') {
                let query = query(&format!("/v1/{list}"), "node-meta=zone:a");
                let want = Uncached.evaluate(&view, all(&query));
                assert_eq!(cache.evaluate(&view, all(&query)), want, "{list}");
            }
        }
    }

    fn plan_of(request: &Request<'_>) -> Plan {
        plan(request, &Caller::UNRESTRICTED, &Context::new("dc1", "n1"))
    }

    fn query(path: &str, parameters: &str) -> Query {
        let request = Request::new(Method::Get, path, parameters, Bytes::new());
        let Plan::Read(read) = plan_of(&request) else { panic!("{path} is no read") };
        read.query
    }

    /// The coordinates of all views, except where a test replaces them.
    static COORDINATES: LazyLock<Arc<Coordinates>> = LazyLock::new(Arc::default);

    fn set(store: &mut Store, key: &str) -> View {
        let (key, value) = (Bytes::copy_from_slice(key.as_bytes()), Bytes::new());
        let command = Command::Kv(kv::Command::Set { key, value, flags: 0 });
        store.apply(store.index().next(), &command.into());
        let view = View::new(Arc::new(Context::new("dc1", "n1")));
        View { snapshot: store.snapshot(), coordinates: Arc::clone(&COORDINATES), ..view }
    }

    const fn all(query: &Query) -> Question<'_> {
        (query, &Visibility::All, false)
    }

    fn names(prefix: &'static str, separator: Bytes) -> Query {
        tribune_api::kv::Query::Names { prefix: prefix.into(), separator }.into()
    }

    fn ask(cache: &AnswerCache, view: &View, prefix: &'static str) -> Evaluation {
        let query = names(prefix, Bytes::new());
        cache.evaluate(view, all(&query))
    }
}
