//! The last responses of the servers to DNS questions that no view answers: prepared queries, other datacenters, reverse
//! names, and questions with a token that may not read all rows. A client agent repeats them while the servers fail.

use std::collections::BTreeMap;
use std::ops::{Range, RangeBounds, RangeInclusive};

use bytes::Bytes;
use tribune_api::acl::DownPolicy;
use tribune_api::dns::name::{self, Lookup};
use tribune_api::dns::{self, Config, Question, Rcode, RecordKind, Source};
use tribune_api::http::Response;
use tribune_api::repeated::outlasts;
use tribune_base::secret::Digest;
use tribune_base::time::{Duration, Instant};
use tribune_state::excerpt::Subject;

use crate::request::dns::Attempt;
use crate::view::View;

/// The last responses at one client agent. The shell keeps them for all its threads.
#[derive(Debug, Default)]
pub struct LastAnswers {
    by_key: BTreeMap<AnswerKey, Last>,
    /// The memory of all responses, in bytes.
    len: usize,
}

/// Questions share a response only if their keys are equal, or differ in nothing but the format.
#[derive(Clone, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct AnswerKey {
    token: Option<Digest>,
    /// What the name stands for, however it is spelled.
    meaning: String,
    tag: Option<String>,
    /// The subject whose view could answer the question.
    subject: Option<Subject>,
    form: Vec<u8>,
    format: u32,
}

#[derive(Debug)]
struct Last {
    response: Response,
    /// When its question was sent.
    asked: Instant,
    /// When the servers have last failed to answer, or were last asked since then.
    failed: Option<Instant>,
}

impl AnswerKey {
    /// The key of a question. `form` has all parts of its packet that the records depend on.
    pub fn new(
        (attempt, view): (&Attempt, &View),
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

    fn all_formats(&self) -> RangeInclusive<Self> {
        self.clone().with_format(0)..=self.clone().with_format(u32::MAX)
    }

    /// The keys with the same meaning.
    fn all_spellings(&self) -> Range<Self> {
        let first = |meaning| Self { token: self.token, meaning, ..Self::default() };
        first(self.meaning.clone())..first(format!("{}\0", self.meaning))
    }

    /// The token of the question. `None`: the anonymous one.
    pub const fn token(&self) -> Option<Digest> {
        self.token
    }

    fn len(&self, response: &Response) -> usize {
        let headers: usize = response.headers.iter().map(|it| it.1.len()).sum();
        response.body.len() + headers + 3 * self.form.len() + 448
    }
}

/// Returns what the name of a question stands for, and its tag.
fn meaning(question: &Question<'_>, config: &Config) -> (String, Option<String>) {
    let text = question.name.to_ascii_lowercase();
    let Ok(parsed) = name::parse(&text, config) else { return (text, None) };
    let (lookup, tag) = match (parsed.lookup, question.kind) {
        // Names of RFC 2782 exist only for the type SRV.
        (Lookup::Service { name, tag }, _) | (Lookup::Location { name, tag }, RecordKind::Srv) => {
            (Lookup::Service { name, tag: None }, tag)
        }
        (other, _) => (other, None),
    };
    let datacenter = parsed.datacenter.unwrap_or(&config.datacenter);
    (format!("{datacenter} {lookup:?}"), tag.map(str::to_owned))
}

impl LastAnswers {
    /// How long a question waits for the servers before it gets the [last response](Self::repeat). With zero, they are
    /// not asked. `None`: there is no response to repeat.
    pub fn patience(
        &mut self,
        key: &AnswerKey,
        (view, now): (&View, Instant),
        config: &Config,
    ) -> Option<Duration> {
        let last = self.usable(key, (view, now), config)?;
        let is_cut_off = view.local_views.as_ref().is_some_and(|it| it.is_cut_off());
        // An old failure says nothing about the servers now.
        last.failed.take_if(|it| *it + RETRY * 10 <= now);
        Some(match &mut last.failed {
            Some(at) if now < *at + RETRY => Duration::ZERO,
            Some(at) => {
                *at = now;
                PATIENCE_IN_OUTAGE
            }
            None if is_cut_off => PATIENCE_IN_OUTAGE,
            None => PATIENCE,
        })
    }

    /// The response to a question that the servers have not answered, if it may be repeated. It has another format only if
    /// none has that of the key.
    pub fn repeat(
        &mut self,
        key: &AnswerKey,
        (view, now): (&View, Instant),
        config: &Config,
    ) -> Option<Response> {
        let last = self.usable(key, (view, now), config)?;
        last.failed.get_or_insert(now);
        Some(last.response.clone())
    }

    fn usable(
        &mut self,
        key: &AnswerKey,
        (view, now): (&View, Instant),
        config: &Config,
    ) -> Option<&mut Last> {
        let formats = self.by_key.range_mut(key.all_formats());
        let (_, last) = formats.max_by_key(|(it, last)| (it.format == key.format, last.asked))?;
        let settings = &view.context.acl;
        let is_denied = settings.is_on() && settings.down_policy == DownPolicy::Deny;
        // A view without rows knows that the response is outdated.
        let views = view.local_views.as_ref().zip(key.subject.clone());
        let is_gone = views.is_some_and(|(it, subject)| it.is_empty(&(key.token, subject)));
        let is_recent = now.since(last.asked) <= config.max_stale.unwrap_or(AGE_MAX).min(AGE_MAX);
        (config.allow_stale && is_recent && !is_denied && !is_gone).then_some(last)
    }

    /// A server has answered a question that was sent at `asked`. Only names that exist are remembered.
    pub fn record(&mut self, key: AnswerKey, asked: Instant, rcode: Rcode, response: &Response) {
        if !matches!(rcode, Rcode::NoError | Rcode::NxDomain)
            || self.by_key.get(&key).is_some_and(|it| asked < it.asked)
        {
            return;
        }
        if rcode == Rcode::NxDomain {
            // A service that is gone is gone for all spellings, types and tags.
            self.remove(key.all_spellings(), |it, last| {
                (key.tag.is_none() || it.tag == key.tag)
                    && last.asked <= asked
                    && !outlasts(&last.response, response)
            });
        } else {
            self.remove(&key..=&key, |_, _| true);
            let response =
                Response { body: Bytes::copy_from_slice(&response.body), ..response.clone() };
            self.len += key.len(&response);
            self.by_key.insert(key, Last { response, asked, failed: None });
        }
        if LEN_MAX < self.len {
            let mut times: Vec<_> = self.by_key.values().map(|it| it.asked).collect();
            times.sort_unstable();
            self.remove(.., |_, it| it.asked <= times[times.len() / 4]);
        }
    }

    /// The response to the question that was sent at `asked` omits no record, so it serves all formats.
    pub fn replace_formats(&mut self, key: &AnswerKey, asked: Instant) {
        self.remove(key.all_formats(), |_, it| it.asked < asked);
    }

    /// The servers no longer know this token.
    pub fn forget(&mut self, token: Option<Digest>) {
        let first = AnswerKey { token, ..AnswerKey::default() };
        let end = AnswerKey { meaning: char::MAX.into(), ..first.clone() };
        self.remove(first..end, |_, _| true);
    }

    fn remove(
        &mut self,
        keys: impl RangeBounds<AnswerKey>,
        goes: impl Fn(&AnswerKey, &Last) -> bool,
    ) {
        for (key, last) in self.by_key.extract_if(keys, |key, it| goes(key, it)) {
            self.len -= key.len(&last.response);
        }
    }
}

/// Resolvers repeat a question after two to five seconds.
const PATIENCE: Duration = Duration::from_millis(1_500);
const PATIENCE_IN_OUTAGE: Duration = Duration::from_millis(200);

/// While the servers fail, they get each question once in this time.
const RETRY: Duration = Duration::from_secs(1);

const AGE_MAX: Duration = Duration::from_secs(72 * 3_600);

/// Beyond this many bytes, the oldest quarter of the responses is dropped.
const LEN_MAX: usize = 4 << 20;

#[cfg(test)]
mod tests {
    use tribune_api::acl::Mode;
    use tribune_api::plan::Context;

    use super::*;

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
        last.record(key(0), at(0), Rcode::NoError, &response(b"first"));
        last
    }

    #[test]
    fn failing_servers_are_asked_once_a_second_until_they_answer() {
        let (view, config) = (View::new(Context::new("dc1", "c1").into()), Config::new("dc1"));
        let mut last = with_one_answer();
        assert_eq!(last.patience(&key(0), (&view, at(1)), &config), Some(PATIENCE));
        last.record(key(0), at(1), Rcode::ServFail, &response(b"failure"));
        assert_eq!(last.repeat(&key(0), (&view, at(2)), &config).unwrap().body, "first");
        let waits = [3, 1_002, 1_003].map(|it| last.patience(&key(0), (&view, at(it)), &config));
        assert_eq!(waits, [Duration::ZERO, PATIENCE_IN_OUTAGE, Duration::ZERO].map(Some));
        last.record(key(0), at(1_002), Rcode::NoError, &response(b"second"));
        assert_eq!(last.patience(&key(0), (&view, at(1_004)), &config), Some(PATIENCE));
        last.record(key(0), at(1_004), Rcode::NxDomain, &response(b""));
        assert_eq!((last.repeat(&key(0), (&view, at(1_005)), &config), last.len), (None, 0));
    }

    #[test]
    fn another_format_gets_the_newest_response_until_the_name_is_gone() {
        let (view, config) = (View::new(Context::new("dc1", "c1").into()), Config::new("dc1"));
        let mut last = with_one_answer();
        last.record(key(0).with_format(1), at(1), Rcode::NoError, &response(b"second"));
        let mut repeat =
            |it| last.repeat(&key(0).with_format(it), (&view, at(2)), &config).unwrap().body;
        assert_eq!([repeat(0), repeat(2)], ["first", "second"]);
        let other_type = AnswerKey { form: vec![2], ..key(0) };
        last.record(other_type.with_format(2), at(3), Rcode::NxDomain, &response(b""));
        assert_eq!((last.by_key.len(), last.len), (0, 0));
    }

    #[test]
    fn long_after_a_failure_the_servers_get_their_usual_time() {
        let (view, config) = (View::new(Context::new("dc1", "c1").into()), Config::new("dc1"));
        let mut last = with_one_answer();
        last.repeat(&key(0), (&view, at(1)), &config).unwrap();
        assert_eq!(last.patience(&key(0), (&view, at(60_000)), &config), Some(PATIENCE));
    }

    #[test]
    fn the_settings_decide_whether_a_response_is_repeated() {
        let is_repeated = |change: fn(&mut Context, &mut Config)| {
            let (mut context, mut config) = (Context::new("dc1", "c1"), Config::new("dc1"));
            change(&mut context, &mut config);
            let view = View::new(context.into());
            with_one_answer().repeat(&key(0), (&view, at(2_000)), &config).is_some()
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
            last.record(key(it), at(it.into()), Rcode::NxDomain, &response(&[0; 60_000]));
        });
        assert_eq!(last.by_key.len(), 1);
        (1..100).for_each(|it| {
            last.record(key(it), at(it.into()), Rcode::NoError, &response(&[0; 60_000]));
        });
        assert!(last.len <= LEN_MAX);
        assert_eq!([0, 99].map(|it| last.by_key.contains_key(&key(it))), [false, true]);
    }
}
