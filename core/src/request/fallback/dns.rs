//! The fallback for DNS questions that no view answers: prepared queries, other datacenters, reverse names, and questions
//! with a token that may not read all rows.
//!
//! A last answer shows the instances at the time when a server last answered that question. The agent only removes its
//! own instances from it when they fail or go, unless the answer has more than 128 of its instances or checks. If no
//! instance is left, the lookup fails. The agent keeps 4 MiB of answers, and repeats none with
//! `acl.down_policy = "deny"`.

use std::ops::RangeInclusive;

use tribune_api::acl::DownPolicy;
use tribune_api::dns::name::{self, Lookup};
use tribune_api::dns::{self, Config, Question, Rcode, RecordKind, Source};
use tribune_base::secret::Digest;
use tribune_base::time::{Duration, Instant};

use super::{Key, Store, Terms, Verdict};
use crate::contract::saved_cache::{AnswerKey, CacheChange, SavedAnswer};
use crate::request::dns::Attempt;
use crate::view::View;

impl AnswerKey {
    /// The key of a question. `form` has all parts of its packet that the records depend on.
    pub fn new(
        attempt: &Attempt,
        view: &View,
        question: &Question<'_>,
        config: &Config,
        form: Vec<u8>,
    ) -> Self {
        let subject = match dns::source(question, config) {
            Source::Excerpt(subject) => Some(subject),
            Source::Name | Source::State => None,
        };
        let (meaning, tag) = meaning(question, config);
        Self {
            token: attempt.token(view).map(|it| it.digest),
            meaning,
            tag,
            subject,
            form,
            format: 0,
        }
    }

    /// The key for a client whose responses have another length or layout.
    #[must_use]
    pub fn with_format(self, format: u32) -> Self {
        Self { format, ..self }
    }

    /// Which earlier answers the question accepts.
    pub fn terms(&self, view: &View, config: &Config) -> Terms {
        let (settings, views) = (&view.context.acl, view.local_views.as_ref());
        let is_denied = settings.is_on() && settings.down_policy == DownPolicy::Deny;
        let stale = config.max_stale.unwrap_or(AGE_MAX).min(AGE_MAX);
        Terms {
            fresh: Duration::ZERO,
            stale: if config.allow_stale && !is_denied && !self.is_outdated(view) {
                stale
            } else {
                Duration::ZERO
            },
            timeout: if views.is_some_and(|it| it.is_cut_off()) { OUTAGE_TIMEOUT } else { TIMEOUT },
            outage_timeout: OUTAGE_TIMEOUT,
            always_asks: false,
            repeats_if_declined: false,
        }
    }
}

impl Key for AnswerKey {
    const STORE_LEN_MAX: usize = 4 << 20;

    fn entry_len(&self) -> usize {
        3 * self.form.len() + 448
    }

    fn formats(&self) -> RangeInclusive<Self> {
        self.clone().with_format(0)..=self.clone().with_format(u32::MAX)
    }

    /// A service that is gone is gone for all spellings and types.
    fn relatives(&self) -> RangeInclusive<Self> {
        let first = |meaning| Self { token: self.token, meaning, ..Self::default() };
        first(self.meaning.clone())..=first(format!("{}\0", self.meaning))
    }

    fn covers(&self, relative: &Self) -> bool {
        self.tag.is_none() || relative.tag == self.tag
    }

    /// A view without rows knows that the name is gone.
    fn is_outdated(&self, view: &View) -> bool {
        let views = view.local_views.as_ref().zip(self.subject.clone());
        views.is_some_and(|(it, subject)| it.is_empty(&(self.token, subject)))
    }
}

/// Returns what the name of a question stands for, and its tag and port.
fn meaning(question: &Question<'_>, config: &Config) -> (String, Option<String>) {
    let text = question.name.to_ascii_lowercase();
    let (Ok(parsed), port) = name::parse_with_port(&text, config) else { return (text, None) };
    let (lookup, tag) = match (parsed.lookup, question.kind) {
        // Names of RFC 2782 exist only for the type SRV.
        (Lookup::Service { name, tag }, _) | (Lookup::Location { name, tag }, RecordKind::Srv) => {
            (Lookup::Service { name, tag: None }, tag)
        }
        (other, _) => (other, None),
    };
    let datacenter = parsed.datacenter.unwrap_or(&config.datacenter);
    let with_port = port.map(|it| format!("{} {it}", tag.unwrap_or_default()));
    (format!("{datacenter} {lookup:?}"), with_port.or_else(|| tag.map(str::to_owned)))
}

impl Verdict {
    /// The meaning of a DNS response with this code. It `is_complete` if it had room for a further record.
    pub fn of_dns(rcode: u8, is_complete: bool) -> Self {
        let found = if is_complete { Self::Found } else { Self::Truncated };
        let known = [
            (Rcode::NoError, found),
            (Rcode::NxDomain, Self::Gone),
            (Rcode::ServFail, Self::Failed),
        ];
        known.into_iter().find(|it| it.0 as u8 == rcode).map_or(Self::Declined, |it| it.1)
    }
}

impl Store<AnswerKey> {
    /// The servers no longer know this token.
    pub fn forget(&mut self, token: Option<Digest>) {
        let first = AnswerKey { token, ..AnswerKey::default() };
        let end = AnswerKey { meaning: char::MAX.into(), ..first.clone() };
        let count = self.entries.len();
        self.remove(first..end, |_, _| true);
        self.on_change((self.entries.len() != count).then_some(CacheChange::Revocation));
    }

    /// The answers for the [saved cache](crate::saved_cache).
    pub fn save(&mut self, view: &View, now: Instant) -> Vec<SavedAnswer> {
        (self.unsaved, self.reported) = (None, None);
        let mut answers = Vec::with_capacity(self.entries.len());
        for (key, entry) in self
            .entries
            .iter()
            .filter(|it| !it.0.is_outdated(view) && it.1.age(now) != Duration::MAX)
        {
            let asked = entry.restored.map_or_else(|| view.wall(now) - entry.age(now), |it| it.0);
            answers.push(SavedAnswer { key: key.clone(), response: entry.response.clone(), asked });
        }
        answers
    }

    /// Adds the answers of an earlier run. They end when they have the age `age_max`.
    pub fn restore(
        &mut self,
        age_max: Duration,
        answers: Vec<SavedAnswer>,
        view: &View,
        now: Instant,
    ) {
        for SavedAnswer { key, response, asked } in answers {
            // The answers in other formats stay.
            self.record(&key, now, Verdict::Truncated, &response, usize::MAX);
            if let Some(entry) = self.entries.get_mut(&key) {
                entry.restored = Some((asked, age_max));
                entry.follow_clock(view, now);
            }
        }
    }
}

/// Resolvers repeat a question after two to five seconds.
const TIMEOUT: Duration = Duration::from_millis(1_500);
const OUTAGE_TIMEOUT: Duration = Duration::from_millis(200);

const AGE_MAX: Duration = Duration::from_secs(72 * 3_600);

#[cfg(test)]
mod tests {
    use tribune_api::acl::Mode;
    use tribune_api::http::Response;
    use tribune_api::plan::Context;

    use super::super::Plan;
    use super::*;

    /// The store, as the exchange of a question uses it.
    #[derive(Default)]
    struct LastAnswers(Store<AnswerKey>);

    impl LastAnswers {
        fn patience(
            &mut self,
            key: &AnswerKey,
            view: &View,
            now: Instant,
            config: &Config,
        ) -> Option<Duration> {
            let plan = self.0.plan(now, key, &key.terms(view, config), false);
            if let Plan::Ask(timeout) = plan { timeout } else { Some(Duration::ZERO) }
        }

        fn repeat(
            &mut self,
            key: &AnswerKey,
            view: &View,
            now: Instant,
            config: &Config,
        ) -> Option<Response> {
            Some(self.0.repeat(now, key, &key.terms(view, config))?.response)
        }

        fn record(&mut self, key: &AnswerKey, asked: Instant, rcode: Rcode, response: &Response) {
            self.0.record(key, asked, Verdict::of_dns(rcode as u8, false), response, usize::MAX);
        }
    }

    fn key(number: u32) -> AnswerKey {
        AnswerKey { meaning: number.to_string(), form: vec![1], ..AnswerKey::default() }
    }

    fn at(millis: u64) -> Instant {
        Instant::START + Duration::from_millis(millis)
    }

    fn response(body: &'static [u8]) -> Response {
        Response { body: body.into(), ..Response::empty(200) }
    }

    fn with_one_answer() -> LastAnswers {
        let mut last = LastAnswers::default();
        last.record(&key(0), at(0), Rcode::NoError, &response(b"first"));
        last
    }

    /// The saved cache has these texts, so other ones would make a new release miss its answers.
    #[test]
    fn the_meaning_of_a_name_keeps_its_text() {
        let of = |name| {
            let (kind, query_source) = (RecordKind::A, &Default::default());
            let question = Question { name, kind, answers_max: 3, query_source, found: None };
            meaning(&question, &Config::new("dc1")).0
        };
        assert_eq!(of("Q.query.consul"), r#"dc1 PreparedQuery("q")"#);
        assert_eq!(of("a.web.service.dc2.consul"), r#"dc2 Service { name: "web", tag: None }"#);
    }

    #[test]
    fn failing_servers_are_asked_once_a_second_until_they_answer() {
        let (view, config) = (View::new(Context::new("dc1", "c1").into()), Config::new("dc1"));
        let mut last = with_one_answer();
        assert_eq!(last.patience(&key(0), &view, at(1), &config), Some(TIMEOUT));
        last.record(&key(0), at(1), Rcode::ServFail, &response(b"failure"));
        assert_eq!(last.repeat(&key(0), &view, at(2), &config).unwrap().body, "first");
        let waits = [3, 1_002, 1_003].map(|it| last.patience(&key(0), &view, at(it), &config));
        assert_eq!(waits, [Duration::ZERO, OUTAGE_TIMEOUT, Duration::ZERO].map(Some));
        last.record(&key(0), at(1_002), Rcode::NoError, &response(b"second"));
        assert_eq!(last.patience(&key(0), &view, at(1_004), &config), Some(TIMEOUT));
        last.record(&key(0), at(1_004), Rcode::NxDomain, &response(b""));
        assert_eq!((last.repeat(&key(0), &view, at(1_005), &config), last.0.len), (None, 0));
    }

    #[test]
    fn another_format_gets_the_newest_response_until_the_name_is_gone() {
        let (view, config) = (View::new(Context::new("dc1", "c1").into()), Config::new("dc1"));
        let mut last = with_one_answer();
        last.record(&key(0).with_format(1), at(1), Rcode::NoError, &response(b"second"));
        let mut repeat =
            |it| last.repeat(&key(0).with_format(it), &view, at(2), &config).unwrap().body;
        assert_eq!([repeat(0), repeat(2)], ["first", "second"]);
        let other_type = AnswerKey { form: vec![2], ..key(0) };
        last.record(&other_type.with_format(2), at(3), Rcode::NxDomain, &response(b""));
        assert_eq!((last.0.entries.len(), last.0.len), (0, 0));
    }

    #[test]
    fn long_after_a_failure_the_servers_get_their_usual_time() {
        let (view, config) = (View::new(Context::new("dc1", "c1").into()), Config::new("dc1"));
        let mut last = with_one_answer();
        last.repeat(&key(0), &view, at(1), &config).unwrap();
        assert_eq!(last.patience(&key(0), &view, at(60_000), &config), Some(TIMEOUT));
    }

    #[test]
    fn the_settings_decide_whether_a_response_is_repeated() {
        let is_repeated = |change: fn(&mut Context, &mut Config)| {
            let (mut context, mut config) = (Context::new("dc1", "c1"), Config::new("dc1"));
            change(&mut context, &mut config);
            let view = View::new(context.into());
            with_one_answer().repeat(&key(0), &view, at(2_000), &config).is_some()
        };
        assert!(is_repeated(|it, _| it.acl.mode = Mode::Enforcing));
        assert!(!is_repeated(|it, _| {
            (it.acl.mode, it.acl.down_policy) = (Mode::Enforcing, DownPolicy::Deny);
        }));
        assert!(!is_repeated(|_, it| it.allow_stale = false));
        assert!(!is_repeated(|_, it| it.max_stale = Some(Duration::from_secs(1))));
    }

    #[test]
    fn only_names_that_exist_take_room_and_the_oldest_give_way() {
        let mut last = with_one_answer();
        (1..100).for_each(|it| {
            last.record(&key(it), at(it.into()), Rcode::NxDomain, &response(&[0; 60_000]));
        });
        assert_eq!(last.0.entries.len(), 1);
        (1..100).for_each(|it| {
            last.record(&key(it), at(it.into()), Rcode::NoError, &response(&[0; 60_000]));
        });
        assert!(last.0.len <= AnswerKey::STORE_LEN_MAX);
        assert_eq!([0, 99].map(|it| last.0.entries.contains_key(&key(it))), [false, true]);
    }
}
