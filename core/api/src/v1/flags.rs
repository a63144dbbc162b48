//! Feature flags, by the Remote Evaluation Protocol of `OpenFeature` (OFREP). A flag is a key below `flags/`.
//!
//! `/ofrep/…` serves the keys directly in that folder, and `/v1/flags/SET/ofrep/…` those in `flags/SET/`.
//! `flag.rs` reads the value of a key, and `rule.rs` evaluates its targeting.
//!
//! Only the agent that answers parses the context.
//!
//! The results are those of flagd's test bed 3.9.0, except for its deprecated cases, rules that its schema rejects, a
//! `targetingKey` that is no string, and the last bit of three extreme floats. The reason `DEFAULT` is flagd's, and not
//! in OFREP 0.3.0.
//!
//! Rate limits and `allow_write_http_from` count an evaluation as a read.

mod check;
pub(crate) mod edit;
pub(crate) mod failure;
pub mod file;
pub(crate) mod flag;
mod operator;
mod rule;
mod split;
#[cfg(test)]
mod tests;
pub(crate) mod text;
mod value;
mod version;

use bytes::Bytes;
use percent_encoding::percent_decode_str;
use serde_json::Value;
use tribune_acl::{Caller, Needs, Visibility};
use tribune_base::hash::fnv1a;
use tribune_base::id::Index;
use tribune_base::time::WallTime;
use tribune_state::Topic;

use self::failure::{Code, Failure};
use self::flag::{Flag, Resolution};
pub(crate) use self::rule::Input;
use crate::ask::Ask;
use crate::endpoint::{self, Endpoint, Properties};
use crate::evaluate::{Answer, Evaluate, QueryContext};
use crate::limits::Limit;
use crate::plan::{Consistency, Context, Plan, Read};
use crate::traffic::{Target, TargetKind};
use crate::v1::kv;
use crate::wire::error::Error;
use crate::wire::http::Method::Post;
use crate::wire::http::{Content, Request, Response};
use crate::wire::json::{Json, Raw, Render, Text, object};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Post.at(ALL, |ask| plan(ask, "", "")),
    Post.at(ONE, |ask| plan(ask, "", &ask.rest_text())),
    Post.at(SETS, |ask| {
        let rest = ask.rest_text();
        let (set, name) = set_and_name(&rest).ok_or(Error::UnknownPath)?;
        plan(ask, &format!("{set}/"), name)
    })
    .with(DEFAULT.counted_for(|rest, _| {
        let set = percent_decode_str(set_and_name(rest).map_or("", |it| it.0)).decode_utf8_lossy();
        vec![Target::new(TargetKind::Folder, format!("{FOLDER}{set}/"))]
    })),
];

/// The properties of the endpoints above that name none.
pub(crate) const DEFAULT: Properties = Properties {
    kind: endpoint::Kind::Flags,
    body: endpoint::BodyFormat::Other,
    ..Properties::DEFAULT.counted_for(|_, _| vec![Target::new(TargetKind::Folder, FOLDER)])
};

/// The evaluation of one flag, or of all flags of a set.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Query {
    /// The key of the flag, or the folder of the set.
    key: Bytes,
    /// The body of the request.
    body: Bytes,
    now: WallTime,
}

impl Query {
    /// The name of the flag. `None`: the query is for the whole set.
    fn name(&self) -> Option<&[u8]> {
        self.key.rsplit(|it| *it == b'/').next().filter(|it| !it.is_empty())
    }

    /// The read of keys that has the same permissions and the same index.
    fn keys(&self) -> kv::Query {
        match self.name() {
            Some(_) => kv::Query::One { key: self.key.clone(), raw: true },
            None => kv::Query::Prefix { prefix: self.key.clone() },
        }
    }

    fn one(&self, name: &[u8], context: &Value, cx: &QueryContext<'_>) -> Result<Json, Failure> {
        let absent = || {
            let key = String::from_utf8_lossy(&self.key);
            Failure::new(Code::FlagNotFound, format!("The key {key} does not exist"))
        };
        let entry = cx.snapshot.kv_get(&self.key).1.ok_or_else(absent)?;
        let mut json = Json::with_capacity(ANSWER_LEN);
        self.append(name, entry.value(), context, &mut 0, &mut json)?;
        Ok(json)
    }

    fn all(&self, context: &Value, cx: &QueryContext<'_>) -> Result<Json, Failure> {
        let (mut list, mut steps) = (Json::with_capacity(ANSWER_LEN), 0);
        list.raw(r#"{"flags":"#);
        let start = list.len();
        for key in cx.snapshot.kv_names(&self.key, b"/", b"") {
            steps += key.len() + FLAG_STEPS;
            if let Some(entry) = cx.snapshot.kv_get(key).1.filter(|_| !key.ends_with(b"/")) {
                let name = &key[self.key.len()..];
                list.raw(",");
                if let Err(it) = self.append(name, entry.value(), context, &mut steps, &mut list) {
                    it.about(Some(name)).render(&mut list);
                }
            }
            SET_STEPS.check("The set", steps).map_err(Code::General.because())?;
        }
        list.enclose(start, *b"[]");
        list.raw("}");
        Ok(list)
    }

    /// Appends the result for the flag with this value to `json`, unless it fails. Adds the work to `steps`.
    fn append(
        &self,
        name: &[u8],
        value: &[u8],
        context: &Value,
        steps: &mut usize,
        json: &mut Json,
    ) -> Result<(), Failure> {
        *steps += value.len().min(text::FLAG_LEN.max);
        let document = text::document(value)?;
        let flag = Flag::of(&document)?;
        let input = Input { name: &String::from_utf8_lossy(name), context, now: self.now };
        let Resolution { value, variant, reason } = flag.resolve(input, steps)?;
        let raw = |it: Option<&Value>| it.map(|it| Raw(it.to_string()));
        // The protocol makes the variant optional, but the provider for Python requires it.
        let result = object! {
            "key": Text(name),
            "value"?: raw(value),
            "variant": variant,
            "reason": reason.name(),
            "metadata"?: raw(flag.metadata()),
        };
        result.render(json);
        Ok(())
    }
}

impl Evaluate for Query {
    fn topic(&self) -> Topic {
        self.keys().topic()
    }

    fn needs(&self, context: &Context, needs: &mut Needs<'_>) {
        self.keys().needs(context, needs);
    }

    fn visibility(&self, caller: &Caller) -> Visibility {
        self.keys().visibility(caller)
    }

    fn evaluate(&self, cx: &QueryContext<'_>) -> Result<Answer, Error> {
        let result = text::context_of_request(&self.body).and_then(|context| match self.name() {
            Some(name) => self.one(name, &context, cx),
            None => self.all(&context, cx),
        });
        Ok(result.map_or_else(
            |it| Answer::from(Json::of(&it.about(self.name()))).with_status(it.code.status()),
            Answer::from,
        ))
    }

    fn is_cacheable(&self) -> bool {
        false
    }

    fn is_discovery(&self) -> bool {
        false
    }
}

impl Read {
    /// Sets the time that the rules of flags see, and at which a token for DNS is looked up.
    pub fn set_time(&mut self, now: WallTime) {
        if let endpoint::Query::Flags(query) = &mut self.query {
            query.now = now;
        } else if let endpoint::Query::Dns(query) = &mut self.query {
            query.now = now;
        } else if let endpoint::Query::Ui(page) = &mut self.query {
            page.set_time(now);
        } else if let endpoint::Query::Federation(crate::federation::Query::Status { now: at }) =
            &mut self.query
        {
            *at = now;
        }
    }
}

/// `set` is empty or ends with a slash. An empty `name` stands for all flags.
fn plan(ask: &Ask<'_>, set: &str, name: &str) -> Result<Plan, Error> {
    if let Err(failure) = check(name, &ask.request.body) {
        let json = Json::of(&failure.about(Some(name.as_bytes())));
        let status = failure.code.status();
        return Ok(Plan::Answer(Response { status, ..json.response(ask.pretty()) }));
    }
    let key = [FOLDER, set, name].concat().into();
    let mut plan = ask.read(Query { key, body: ask.request.body.clone(), now: WallTime(0) })?;
    if let Plan::Read(read) = &mut plan {
        // Rules can depend on the time, so no index says when an answer changes.
        read.min_index = Index(0);
        if read.consistency == Consistency::Default && !ask.has("leader") {
            read.consistency = Consistency::Stale;
        }
    }
    Ok(plan)
}

/// Refuses a request before it is forwarded.
fn check(name: &str, body: &[u8]) -> Result<(), Failure> {
    if name.contains('/') {
        let details = "The name of a flag has no slash. The URL of a set is /v1/flags/SET";
        return Err(Failure::new(Code::FlagNotFound, details));
    }
    text::check_context_len(body)
}

/// Splits a path below [`SETS`]. The name is empty for all flags of the set.
fn set_and_name(path: &str) -> Option<(&str, &str)> {
    let (set, rest) = path.split_once(ALL)?;
    Some((set, if rest.is_empty() { rest } else { rest.strip_prefix('/')? }))
}

/// Adds an `ETag` to the answer for all flags of a set, and replaces the answer by the status 304 if `known`, the
/// header `If-None-Match`, has that tag. The agent of the client does this, because agents forward no headers.
#[inline]
pub fn revalidate(request: &Request<'_>, known: &str, response: &mut Response) {
    let name = || set_and_name(request.path).map(|it| it.1);
    if !request.is_for_flags() || response.status != 200 || name() != Some("") {
        return;
    }
    let tag = format!("\"{:016x}\"", fnv1a(&response.body));
    // A proxy that compresses the answer marks its tag as weak.
    if known.split(',').any(|it| it.trim().trim_start_matches("W/") == tag) {
        (response.status, response.content, response.body) = (304, Content::None, Bytes::new());
    }
    response.headers.push(("ETag", tag));
}

/// The folder of all flags and sets.
pub const FOLDER: &str = "flags/";

/// The paths that begin with this belong to this module, although they are not below `/v1/`.
pub(crate) const PROTOCOL: &str = "/ofrep/v1/";

pub(crate) const ALL: &str = "/ofrep/v1/evaluate/flags";
pub(crate) const ONE: &str = "/ofrep/v1/evaluate/flags/";
pub(crate) const SETS: &str = "/v1/flags/";

/// The work for all flags of a set: the steps of their rules, the bytes of their keys and values, and
/// [`FLAG_STEPS`] for each.
const SET_STEPS: Limit = Limit::fixed(25_000_000, "steps");

const FLAG_STEPS: usize = 200;

/// Room for the result of a usual flag.
const ANSWER_LEN: usize = 128;
