//! KV-1, linearizability; KV-2, each write takes effect at most once, and only if a client sent it;
//! KV-3 and BQ-2, consistent indexes.
//!
//! The log orders all writes, so each read corresponds to a position in it, and no search over
//! histories is needed. A response is correct if it matches the state at some position. That position
//! is not before anything that was acknowledged when the client sent the request, and not after the end
//! of the log. The oracle assumes the earliest one, which is the weakest requirement for later reads.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use bytes::Bytes;
use tribune_api::http::Response;
use tribune_base::id::{Index, SessionId};
use tribune_state::{Command, Entry, kv};

use super::model::{self, Model, Row};
use super::truth::CommittedEntry;
use super::{Report, Truth, conformance};
use crate::time::SimTime;
use crate::workload::{Action, Mode};

/// The responses that clients received, compared with the committed writes.
#[derive(Debug, Default)]
pub(crate) struct Kv {
    pub(crate) model: Model,
    /// The lower bound for reads that start from now on.
    floor: Index,
    /// The log position that each client last saw in a stale read, for each server and incarnation.
    stale: BTreeMap<(usize, usize, u32), Index>,
    /// Values of writes that were refused.
    refused: BTreeSet<Bytes>,
    /// The last index in responses to a query, for each server and incarnation, and what was applied
    /// then.
    indexes: BTreeMap<(usize, u32, u8, &'static str), (Index, Index)>,
    /// Whether clocks differ by more than leases allow for, so that default reads may be stale.
    pub(super) drift_exceeded: bool,
    /// The keys that are replicated from another datacenter, which may write each of their values again.
    pub(super) replicated_prefix: Option<&'static str>,
    /// The number of acknowledged writes.
    pub(crate) acknowledged: u64,
    /// The number of answered reads.
    pub(crate) read: u64,
}

/// A request of a client.
#[derive(Clone, Debug)]
pub struct ClientRequest {
    /// The client.
    pub client: usize,
    /// The server that received the request.
    pub server: usize,
    /// The server's incarnation, which changes with each restart.
    pub incarnation: u32,
    /// Whether the request went to a client agent, which may forward it to any server.
    pub forwarded: bool,
    /// The operation.
    pub action: Action,
    /// The number of the request in the script as drawn.
    pub serial: u32,
    /// The value to write, or empty.
    pub value: Bytes,
    /// The index that the client knows for the key, or that its blocking query waits on.
    pub known: u64,
    /// The newest index that any client had seen when this request was sent.
    pub floor: Index,
    /// The client's session, or zero.
    pub session: SessionId,
    /// When the client sent the request.
    pub sent: SimTime,
}

#[cfg(test)]
impl ClientRequest {
    /// Returns a request of the first client to the first server.
    pub(crate) fn of(action: Action) -> Self {
        let (client, server, incarnation, forwarded, serial, value, known, floor, session, sent) =
            Default::default();
        Self {
            client,
            server,
            incarnation,
            forwarded,
            action,
            serial,
            value,
            known,
            floor,
            session,
            sent,
        }
    }
}

/// What a client learns from a response.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Observation {
    /// The outcome of the request.
    pub outcome: Outcome,
    /// The key's modify index, if the key exists.
    pub modify: Option<u64>,
    /// The index for the next blocking query.
    pub index: Option<u64>,
    /// The session that the request has created.
    pub session: Option<SessionId>,
}

/// The outcome of a request.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Outcome {
    /// The request may or may not have taken effect.
    #[default]
    Unknown,
    /// The request had no effect.
    Refused,
    /// The write was executed. `false` if its condition did not hold.
    Done(bool),
    /// The read was answered.
    Read,
}

impl Kv {
    pub(crate) fn new(drift_exceeded: bool) -> Self {
        Self { drift_exceeded, ..Self::default() }
    }

    /// The lower bound for reads that start now.
    pub(crate) const fn floor(&self) -> Index {
        self.floor
    }

    /// Applies a committed entry to the model, and compares the store with it.
    pub(crate) fn on_committed(
        &mut self,
        report: &mut Report,
        committed: &CommittedEntry,
        entry: &Entry,
    ) {
        if let Some(value) = model::value(entry).filter(|_| !self.is_replicated(entry)) {
            report.require(self.model.write(&value).is_none(), "KV-2", || {
                format!("the value {value:?} is written a second time at {}", committed.id)
            });
            report.require(!self.refused.contains(&value), "KV-2", || {
                format!("the write of {value:?} was refused, but is committed at {}", committed.id)
            });
        }
        let results = self.model.apply(committed, entry);
        conformance::check(report, committed, entry, &self.model.state, &results);
    }

    fn is_replicated(&self, entry: &Entry) -> bool {
        let Some(prefix) = self.replicated_prefix else { return false };
        entry.commands.iter().any(|it| {
            matches!(it, Command::Kv(kv::Command::Set { key, .. }) if key.starts_with(prefix.as_bytes()))
        })
    }

    /// Checks the index in a response about keys: it is not zero, and does not go back.
    pub(crate) fn on_rendered(
        &mut self,
        report: &mut Report,
        (server, incarnation): (usize, u32),
        action: Action,
        (applied, index): (Index, Index),
    ) {
        report.require(index != Index(0), "BQ-2", || format!("{action:?} has index zero"));
        let known =
            self.indexes.entry((server, incarnation, action.kind(), action.subject())).or_default();
        // A slow rendering may show an older state than a faster one that started later.
        if applied < known.0 {
            return;
        }
        let before = known.1;
        *known = (applied, index);
        report.require(before <= index, "BQ-2", || {
            let server = server + 1;
            format!("server {server}: {action:?} went from index {before} to {index} at {applied}")
        });
    }

    /// Checks that a consistent response about services was rendered from a state that includes all
    /// entries that any client had seen when the request was sent.
    pub(crate) fn check_freshness(
        &self,
        report: &mut Report,
        request: &ClientRequest,
        applied: Index,
    ) {
        let Action::Lookup(_, mode, _) = request.action else { return };
        let fresh = mode == Mode::Consistent || mode == Mode::Default && !self.drift_exceeded;
        report.require(!fresh || request.floor <= applied, "KV-1", || {
            format!("{request:?} was answered from the older state after {applied}")
        });
    }

    /// Checks a response that a client received. `raised`: the index of the agent's views with failures from gossip.
    pub(crate) fn on_answer(
        &mut self,
        report: &mut Report,
        truth: &Truth,
        request: &ClientRequest,
        response: &Response,
        raised: Index,
    ) -> Observation {
        let end = truth.last().index;
        if !request.action.is_about_keys() {
            let is_stale = matches!(request.action, Action::Lookup(_, Mode::Stale, _));
            let end = if is_stale { end.max(raised) } else { end };
            return Self::on_other(report, request, response, end);
        }
        match (response.status, request.action.mode()) {
            (200, None) => self.on_written(report, request, &response.body),
            (200 | 404, Some(mode)) => self.on_read(report, request, mode, response, end),
            (429 | 500 | 503 | 507, None) if !leaves_doubt(response) => {
                self.on_refused(report, request)
            }
            _ => Observation::default(),
        }
    }

    pub(super) fn on_refused(
        &mut self,
        report: &mut Report,
        request: &ClientRequest,
    ) -> Observation {
        let committed = !request.value.is_empty() && self.model.write(&request.value).is_some();
        report.require(!committed, "KV-2", || format!("{request:?} was refused, but is committed"));
        self.refused.insert(request.value.clone());
        Observation { outcome: Outcome::Refused, ..Observation::default() }
    }

    /// Checks the index of a response that is not about keys. Other oracles check its content.
    fn on_other(
        report: &mut Report,
        request: &ClientRequest,
        response: &Response,
        end: Index,
    ) -> Observation {
        let index = response.meta.map(|it| it.index);
        report.require(index.is_none_or(|it| it <= end.max(Index(1))), "KV-3", || {
            format!("{request:?} returned index {index:?}, but the log ends at {end}")
        });
        let outcome = match (request.action, response.status) {
            (Action::Lookup(..), 200) => Outcome::Read,
            (Action::Local(_), 200) => Outcome::Done(true),
            _ => Outcome::Unknown,
        };
        Observation { outcome, modify: None, index: index.map(|it| it.0), session: None }
    }

    pub(super) fn on_written(
        &mut self,
        report: &mut Report,
        request: &ClientRequest,
        body: &[u8],
    ) -> Observation {
        let success = match body {
            b"true" => true,
            b"false" => false,
            _ => {
                report.require(false, "KV-2", || {
                    format!("{request:?} got the invalid response {body:?}")
                });
                return Observation::default();
            }
        };
        let at = match deletion(request) {
            Some(command) => {
                self.model.claim(request.floor, &command, success).map(|at| (at, success))
            }
            None => self.model.write(&request.value),
        };
        let Some((at, held)) = at else {
            report.require(false, "KV-2", || {
                format!("{request:?} was answered {success}, but no such write is committed")
            });
            return Observation::default();
        };
        report.require(held == success, "KV-2", || {
            format!("{request:?} was answered {success}, but its result at {at} is {held}")
        });
        report.require(request.floor < at, "KV-1", || {
            format!("{request:?} took effect at {at}, before it was sent")
        });
        self.floor = self.floor.max(at);
        self.acknowledged += 1;
        let modify = held.then_some(at.0).filter(|_| !request.value.is_empty());
        Observation { outcome: Outcome::Done(success), modify, index: None, session: None }
    }

    fn on_read(
        &mut self,
        report: &mut Report,
        request: &ClientRequest,
        mode: Mode,
        response: &Response,
        end: Index,
    ) -> Observation {
        let session = (request.client, request.server, request.incarnation);
        let fresh = mode == Mode::Consistent || mode == Mode::Default && !self.drift_exceeded;
        // A client agent may use another server for each request.
        let seen = || self.stale.get(&session).copied().filter(|_| !request.forwarded);
        let floor = if fresh { request.floor } else { seen().unwrap_or_default() };
        let Some(at) = self.find_position(request.action, floor, end, response) else {
            report.require(false, "KV-1", || {
                let body = String::from_utf8_lossy(&response.body);
                let (status, expected) = answer(&self.model, request.action, end);
                format!(
                    "{request:?} was answered {} {body}, which matches no state from {floor} to \
                     {end}; expected at {end}: {status} {expected}",
                    response.status
                )
            });
            return Observation::default();
        };
        if fresh {
            self.floor = self.floor.max(at);
        } else if mode == Mode::Stale {
            self.stale.insert(session, at);
        }
        let meta = response.meta;
        let index = meta.map(|it| it.index);
        report.require(index.is_some_and(|it| it <= end.max(Index(1))), "KV-3", || {
            format!("{request:?} returned index {index:?}, but the log ends at {end}")
        });
        let newest = self.rows(request.action, at).map(|(_, it)| it.modify).max();
        report.require(index >= newest, "KV-3", || {
            format!("{request:?} returned index {index:?}, but a row of index {newest:?}")
        });
        self.read += 1;
        let modify = is_about_one(request.action).then(|| newest.map_or(0, |it| it.0));
        Observation { outcome: Outcome::Read, modify, index: index.map(|it| it.0), session: None }
    }

    /// Returns the first position from `floor` to `end` whose state yields this response.
    pub(super) fn find_position(
        &self,
        action: Action,
        floor: Index,
        end: Index,
        response: &Response,
    ) -> Option<Index> {
        let subject = action.subject().as_bytes();
        let exact = is_about_one(action);
        let concerns = |key: &Bytes| if exact { key == subject } else { key.starts_with(subject) };
        let changes = self.model.changes(floor, end).iter();
        let changes = changes.filter(|(_, key)| concerns(key)).map(|(at, _)| *at);
        let fits = |at: &Index| {
            let (status, body) = answer(&self.model, action, *at);
            status == response.status && body.as_bytes() == response.body
        };
        let amended = self.model.amendments().filter(|it| floor < *it).find(fits);
        std::iter::once(floor).chain(changes).find(fits).into_iter().chain(amended).min()
    }

    fn rows(&self, action: Action, at: Index) -> impl Iterator<Item = (&Bytes, &Row)> {
        let subject = action.subject().as_bytes();
        let exact = is_about_one(action);
        self.model.rows(subject, at).filter(move |(key, _)| !exact || *key == subject)
    }
}

/// Whether a response says that its write may or may not take effect.
pub(crate) fn leaves_doubt(response: &Response) -> bool {
    response.status == 500
        && String::from_utf8_lossy(&response.body).contains("may still take effect")
}

/// Returns the command of an action that deletes.
fn deletion(request: &ClientRequest) -> Option<kv::Command> {
    let subject = Bytes::from_static(request.action.subject().as_bytes());
    match request.action {
        Action::Delete(_) => Some(kv::Command::Delete { key: subject }),
        Action::DeleteTree(_) => Some(kv::Command::DeleteTree { prefix: subject }),
        Action::DeleteCas(_) => {
            Some(kv::Command::DeleteCas { key: subject, index: Index(request.known) })
        }
        Action::Set(_)
        | Action::Cas(_)
        | Action::Create(_)
        | Action::Get(..)
        | Action::List(..)
        | Action::Keys(..)
        | Action::Watch(..)
        | Action::WatchTree(..)
        | Action::WatchKeys(..)
        | Action::Coordination(_)
        | Action::Local(_)
        | Action::Lookup(..) => None,
    }
}

/// Whether a read is about one key, not about all keys under a prefix.
const fn is_about_one(action: Action) -> bool {
    matches!(action, Action::Get(..) | Action::Watch(..))
}

/// Returns the expected response about keys in the state after `at`, computed from the API's
/// documentation.
fn answer(model: &Model, action: Action, at: Index) -> (u16, String) {
    answer_with(model, action, at, |key, row| model.as_read(key, row, at))
}

/// The same, with the rows that `shown` returns for the versions.
pub(super) fn answer_with<'a>(
    model: &'a Model,
    action: Action,
    at: Index,
    shown: impl Fn(&[u8], &'a Row) -> &'a Row,
) -> (u16, String) {
    let subject = action.subject().as_bytes();
    let mut body = String::with_capacity(128);
    body.push('[');
    if is_about_one(action) {
        let Some(row) = model.row(subject, at) else { return (404, String::new()) };
        write_row(&mut body, subject, shown(subject, row));
    } else {
        let names = matches!(action, Action::Keys(..) | Action::WatchKeys(..));
        for (n, (key, row)) in model.rows(subject, at).enumerate() {
            body.push_str(if n == 0 { "" } else { "," });
            if names {
                let _ = write!(body, "\"{}\"", String::from_utf8_lossy(key));
            } else {
                write_row(&mut body, key, shown(key, row));
            }
        }
        if body.len() == 1 && !(names && subject.is_empty()) {
            return (404, String::new());
        }
    }
    body.push(']');
    (200, body)
}

pub(super) fn write_row(body: &mut String, key: &[u8], row: &Row) {
    let Row { value, flags, create, modify, lock_index, lock, expiry } = row;
    let key = String::from_utf8_lossy(key);
    let _ = write!(body, r#"{{"LockIndex":{lock_index},"Key":"{key}","Flags":{flags},"Value":"#);
    let _ = if value.is_empty() {
        write!(body, "null")
    } else {
        write!(body, r#""{}""#, base64(value))
    };
    if let Some(lock) = lock {
        let _ = write!(body, r#","Session":"{}""#, lock.session);
    }
    if let Some(expiry) = expiry {
        let _ = write!(body, r#","ExpirationTime":"{}""#, expiry.at);
    }
    let _ = write!(body, r#","CreateIndex":{create},"ModifyIndex":{modify}}}"#);
}

/// Base64 (RFC 4648, section 4).
pub(crate) fn base64(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut text = String::with_capacity(bytes.len().div_ceil(3) * 4);
    for chunk in bytes.chunks(3) {
        let byte = |n: usize| u32::from(chunk.get(n).copied().unwrap_or(0));
        let bits = byte(0) << 16 | byte(1) << 8 | byte(2);
        for n in 0..4 {
            let digit = DIGITS[(bits >> (18 - 6 * n) & 63) as usize];
            text.push(if n <= chunk.len() { char::from(digit) } else { '=' });
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use tribune_api::http::ReadMeta;
    use tribune_base::time::Duration;

    use super::*;

    /// Returns the oracle after writes of the key `a` at the indexes 2 and 4.
    fn history() -> Kv {
        let (mut kv, mut truth) = (Kv::new(false), Truth::default());
        for (key, value) in [("b", "c1.0"), ("a", "c0.0"), ("b", "c1.1"), ("a", "c0.1")] {
            let command = kv::Command::Set { key: key.into(), value: value.into(), flags: 0 };
            truth.append(command.clone().into());
            kv.model.apply(truth.last(), &command.into());
        }
        kv
    }

    fn request(action: Action, floor: u64) -> ClientRequest {
        ClientRequest { floor: Index(floor), ..ClientRequest::of(action) }
    }

    fn read(kv: &mut Kv, mode: Mode, floor: u64, at: u64, index: u64) -> Option<String> {
        let mut report = Report::default();
        let action = Action::Get(0, mode);
        let (status, body) = answer(&kv.model, action, Index(at));
        let meta = ReadMeta {
            index: Index(index),
            known_leader: true,
            last_contact: Duration::ZERO,
            effective: None,
        };
        let response = Response { meta: Some(meta), ..Response::json(status, body) };
        kv.on_read(&mut report, &request(action, floor), mode, &response, Index(9));
        report.first.map(|it| it.id)
    }

    #[test]
    fn a_response_that_is_too_old_is_detected() {
        let kv = &mut history();
        assert_eq!(read(kv, Mode::Consistent, 0, 2, 2), None, "it was correct at a later position");
        assert_eq!(read(kv, Mode::Consistent, 3, 4, 4), None);
        assert_eq!(
            read(kv, Mode::Consistent, 4, 2, 2),
            Some("KV-1".into()),
            "the value was overwritten before"
        );
        assert_eq!(read(kv, Mode::Default, 4, 2, 2), Some("KV-1".into()));
        assert_eq!(read(kv, Mode::Stale, 4, 2, 2), None, "stale reads may return old values");
        assert_eq!(read(kv, Mode::Stale, 4, 4, 4), None);
        assert_eq!(
            read(kv, Mode::Stale, 4, 2, 2),
            Some("KV-1".into()),
            "the client has seen a newer state there"
        );
        assert_eq!(
            read(kv, Mode::Consistent, 0, 4, 12),
            Some("KV-3".into()),
            "the index is past the end of the log"
        );
        assert_eq!(
            read(kv, Mode::Consistent, 0, 4, 3),
            Some("KV-3".into()),
            "the index is older than the row"
        );
    }

    #[test]
    fn an_acknowledged_write_needs_an_entry_in_the_log() {
        let kv = &mut history();
        let write = |kv: &mut Kv, value: &'static str, floor, body: &[u8]| {
            let mut report = Report::default();
            let value = Bytes::from_static(value.as_bytes());
            let request = ClientRequest { value, ..request(Action::Set(0), floor) };
            kv.on_written(&mut report, &request, body);
            report.first.map(|it| it.id)
        };
        assert_eq!(write(kv, "c0.1", 3, b"true"), None);
        assert_eq!(
            write(kv, "c0.2", 3, b"true"),
            Some("KV-2".into()),
            "no such write is committed"
        );
        assert_eq!(write(kv, "c0.1", 3, b"false"), Some("KV-2".into()), "the write took effect");
        assert_eq!(
            write(kv, "c0.0", 3, b"true"),
            Some("KV-1".into()),
            "the write took effect before the request"
        );
    }

    #[test]
    fn base64_matches_the_vectors_of_rfc_4648() {
        for (text, want) in [("", ""), ("f", "Zg=="), ("fo", "Zm8="), ("foobar", "Zm9vYmFy")] {
            assert_eq!(base64(text.as_bytes()), want);
        }
    }
}
