//! The records of the audit log: lines of JSON in the format of the original's Enterprise edition.
//!
//! Secrets are hidden wherever they stand in a request. A follower can miss a new one for a moment, unless it is the
//! request's token, follows `token=`, or stands in the place of an accessor. At a client agent, only the second record
//! has the accessor.
//!
//! Texts are cut after 1,024 bytes. With access control, a client agent or a server without a leader records only the
//! first eight digits of each UUID, because it may be a secret. Repeated refusals of a peer are left out.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use tribune_api::acl::Redactor;
use tribune_api::endpoint::without_secret;
use tribune_api::error::Error;
use tribune_api::http::{Content, Method, Request, Response};
use tribune_base::id::Uuid;
use tribune_base::json::string_into;
use tribune_core::Event;
use tribune_core::admission::Origin;

use super::sink::{Sink, SinkConfig};
use crate::{clock, entropy};

/// The audit log. The default is disabled.
#[derive(Debug, Default)]
pub struct AuditLog {
    sinks: Vec<Sink>,
    /// Ids of records count up from this random number.
    first_id: u128,
    count: AtomicU64,
    dropped: Arc<AtomicU64>,
}

/// A request in progress. Dropping it writes the second record, also if the request is cancelled.
#[derive(Debug)]
pub(crate) struct Operation<'a> {
    log: &'a AuditLog,
    /// The fields that both records have.
    shared: Vec<u8>,
    auth: Auth,
    status: u16,
    decision: Bytes,
}

/// The token of a request.
#[derive(Debug, Default)]
pub(crate) struct Auth {
    pub(super) accessor: Option<Uuid>,
    pub(super) description: String,
}

impl AuditLog {
    /// Opens the files.
    ///
    /// # Errors
    ///
    /// A file cannot be opened. The text names it.
    pub fn open(sinks: &[SinkConfig]) -> io::Result<Self> {
        let dropped = Arc::default();
        let sinks = sinks
            .iter()
            .map(|it| Sink::open(it, Arc::clone(&dropped)))
            .collect::<Result<_, _>>()?;
        Ok(Self { sinks, first_id: entropy::draw()?, count: AtomicU64::new(0), dropped })
    }

    /// Records something other than a request. `kind` is a name such as `JoinEvent`.
    pub fn event(&self, kind: &str, details: &[(&str, &str)]) {
        if self.is_enabled() {
            let mut fields = self.new_record(kind);
            object("details", details, &mut fields);
            self.send(&line(&fields, "OperationComplete", |_| {}));
        }
    }

    pub(crate) fn on_event(&self, event: &Event) {
        if let Event::PeerDenied { peer, what, count } = event
            && count.is_power_of_two()
        {
            self.peer_refused(&peer.to_string(), &format!("may not send {what} (refusal {count})"));
        }
    }

    pub(crate) fn peer_refused(&self, peer: &str, reason: &str) {
        self.event("PeerRefusedEvent", &[("peer", peer), ("decision", reason)]);
    }

    /// Waits until all records so far are written, for a few seconds at most.
    pub async fn flush(&self) {
        for sink in &self.sinks {
            sink.write(Bytes::new()).await;
        }
    }

    pub(super) const fn is_enabled(&self) -> bool {
        !self.sinks.is_empty()
    }

    /// Returns the number of records that were lost since the last call.
    pub(super) fn take_dropped(&self) -> u64 {
        self.dropped.swap(0, Ordering::Relaxed)
    }

    fn new_record(&self, kind: &str) -> Vec<u8> {
        let id = self.first_id.wrapping_add(self.count.fetch_add(1, Ordering::Relaxed).into());
        let mut out = Vec::with_capacity(256);
        texts(&[("id", &Uuid(id).to_string()), ("version", "1"), ("type", kind)], &mut out);
        out
    }

    fn send(&self, line: &Bytes) {
        self.sinks.iter().for_each(|it| it.send(line.clone(), None));
    }
}

impl<'a> Operation<'a> {
    /// Writes the first record. After an error, the request must not be executed.
    pub(super) async fn start(
        log: &'a AuditLog,
        request: &Request<'_>,
        origin: Origin<'_>,
        auth: Auth,
        redactor: Redactor<'_>,
    ) -> Result<Self, Error> {
        let mut shared = log.new_record("HTTPEvent");
        describe(request, origin, redactor, &mut shared);
        let first = line(&shared, "OperationStart", |out| auth.write(out));
        let operation = Self { log, shared, auth, status: CANCELLED, decision: "unknown".into() };
        let mut is_written = true;
        for sink in &log.sinks {
            if sink.is_enforced {
                is_written &= sink.write(first.clone()).await;
            } else {
                sink.send(first.clone(), None);
            }
        }
        if is_written {
            return Ok(operation);
        }
        operation.complete(&Error::AuditFailed.into(), redactor);
        Err(Error::AuditFailed)
    }

    pub(super) fn complete(mut self, response: &Response, redactor: Redactor<'_>) {
        self.status = response.status;
        if response.accessor.is_some() && response.accessor != self.auth.accessor {
            self.auth = Auth { accessor: response.accessor, description: String::new() };
        }
        let is_text = response.content == Content::Text;
        self.decision = match response.status {
            // The texts of other errors can quote the request's body.
            403 | 429 | 503 if is_text => {
                redactor.text(&String::from_utf8_lossy(&response.body)).into_owned().into()
            }
            403 => "Permission denied".into(),
            // Transactions and the keyring refuse with these statuses.
            409 | 500 if String::from_utf8_lossy(&response.body).contains(" denied") => {
                "Permission denied".into()
            }
            ..400 | 404 => "allowed".into(),
            _ => "failed".into(),
        };
    }
}

impl Drop for Operation<'_> {
    fn drop(&mut self) {
        self.log.send(&line(&self.shared, "OperationComplete", |out| {
            self.auth.write(out);
            object("response", &[("status", &self.status.to_string())], out);
            texts(&[("decision", &String::from_utf8_lossy(&self.decision))], out);
        }));
    }
}

fn describe(request: &Request<'_>, origin: Origin<'_>, redactor: Redactor<'_>, out: &mut Vec<u8>) {
    let (address, user_agent, host) = if let Origin::Client(address, sender) = origin {
        (Some(address.to_string()), sender.user_agent, sender.host)
    } else {
        (request.remote.map(|it| it.to_string()), None, None)
    };
    let fields = [
        (
            "operation",
            if request.method == Method::Other { "OTHER" } else { request.method.name() },
        ),
        ("endpoint", &redactor.text(without_secret(request.path))),
        ("remote_addr", &address.unwrap_or_default()),
        ("user_agent", &redactor.text(user_agent.unwrap_or_default())),
        ("host", &redactor.text(host.unwrap_or_default())),
        ("forwarded_by", request.agent.unwrap_or_default()),
    ];
    object("request", &fields, out);
}

impl Auth {
    fn write(&self, out: &mut Vec<u8>) {
        let accessor = self.accessor.map(|it| it.to_string()).unwrap_or_default();
        object("auth", &[("accessor_id", &accessor), ("description", &self.description)], out);
    }
}

fn line(fields: &[u8], stage: &str, more: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let now = format!("{:#}", clock::wall());
    let mut out = Vec::with_capacity(fields.len() + 320);
    out.push(b'{');
    texts(&[("created_at", &now), ("event_type", "audit")], &mut out);
    name("payload", &mut out);
    out.push(b'{');
    out.extend_from_slice(fields);
    more(&mut out);
    texts(&[("timestamp", &now), ("stage", stage)], &mut out);
    out.extend_from_slice(b"}}\n");
    out.into()
}

fn object(field: &str, fields: &[(&str, &str)], out: &mut Vec<u8>) {
    name(field, out);
    out.push(b'{');
    texts(fields, out);
    out.push(b'}');
}

/// Appends the fields that are not empty.
fn texts(fields: &[(&str, &str)], out: &mut Vec<u8>) {
    for (field, text) in fields.iter().filter(|it| !it.1.is_empty()) {
        name(field, out);
        string_into(&text[..text.floor_char_boundary(TEXT_LEN_MAX)], out);
    }
}

fn name(field: &str, out: &mut Vec<u8>) {
    if !matches!(out.last(), None | Some(b'{')) {
        out.push(b',');
    }
    ["\"", field, "\":"].iter().for_each(|it| out.extend_from_slice(it.as_bytes()));
}

/// The status of a request whose client has disconnected, as in the logs of nginx.
const CANCELLED: u16 = 499;

const TEXT_LEN_MAX: usize = 1_024;
