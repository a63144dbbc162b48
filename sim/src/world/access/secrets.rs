//! The oracle for secrets. All of them begin with a mark, for which it searches the outputs of agents.

use bytes::Bytes;
use tribune_api::acl::internal::RULES;
use tribune_base::cbor;
use tribune_core::Output;
use tribune_core::rpc::{self, Call, Forward, Recipient};
use tribune_raft::Payload;
use tribune_state::acl::Kind;

use super::Access;
use super::request::{Token, user_at};

impl Access {
    pub(in crate::world) fn on_output(&mut self, n: usize, output: &Output) {
        if !self.has_tokens() {
            return;
        }
        if let Output::Persist(batch) = output {
            for entry in &batch.entries {
                if let Payload::Command(bytes) = &entry.payload {
                    self.check_no_secret("log entries", bytes);
                }
            }
        } else if let Output::Event(event) = output {
            self.check_no_secret("events for the agent's log", format!("{event:?}").as_bytes());
        } else if let Output::Packet { bytes, .. } = output {
            self.check_no_secret("messages", bytes);
        } else if let Output::Call { call, .. } = output {
            self.check_no_secret("messages", &without_tokens(call));
            if let Call::Forward(Forward { request, recipient: Recipient::Datacenter(_) }) = call {
                self.check_departure(self.agents[n].datacenter, request);
            }
        }
    }

    pub(in crate::world) fn check_no_secret(&mut self, place: &'static str, bytes: &[u8]) {
        self.checks.require(!has_secret(bytes), ("AC-5", place), || {
            format!("a secret is in {}", bytes.escape_ascii())
        });
    }

    /// Checks that a request leaves its datacenter without a local token that was valid since it began.
    fn check_departure(&mut self, datacenter: usize, request: &rpc::Request) {
        let (secret, client) = match request {
            rpc::Request::Http(it) => (&it.token, it.remote),
            rpc::Request::Tracked(it) => (&it.0.token, it.0.remote),
            rpc::Request::Query(it) => (&it.token, None),
            rpc::Request::Dns(it) => (&it.token, None),
            rpc::Request::Page(_)
            | rpc::Request::Report
            | rpc::Request::ReportFor(_)
            | rpc::Request::Survey(_) => return,
        };
        let now = self.indexes();
        let began = user_at(client).map_or(now, |it| self.requests[it].indexes);
        let is_valid = |token: &Token| {
            let states = [began, now].map(|it| self.logs[datacenter].state(it[datacenter]));
            states.iter().all(|it| it.all().acl_row((Kind::Token, token.accessor())).is_some())
        };
        let local =
            (0..self.homes.len()).filter(|it| self.homes[*it] == Some(datacenter)).map(Token);
        let sent = local.filter(is_valid).find(|it| *secret == Some(it.secret()));
        let check = if matches!(request, rpc::Request::Dns(_)) {
            ("DN-2", "questions to the other datacenter")
        } else {
            ("AC-8", "requests to the other datacenter")
        };
        self.checks
            .require(sent.is_none(), check, || format!("{request:?} has the local token {sent:?}"));
    }
}

/// The encoding of a call without the fields that are meant for secrets.
fn without_tokens(call: &Call) -> Bytes {
    let mut call = call.clone();
    if let Call::Sync { tokens, .. } = &mut call {
        *tokens = rpc::SyncTokens::default();
    } else if let Call::ReadNode(_, token) = &mut call {
        *token = None;
    } else if let Call::Poll(poll) = &mut call {
        poll.views.iter_mut().for_each(|it| it.token = None);
    } else if let Call::Forward(forward) = &mut call {
        // A client agent asks for rules with a reference. A replicator has the same token in all its requests.
        let is_for_any = matches!(forward.recipient, Recipient::AnyServer);
        match &mut forward.request {
            rpc::Request::Http(it) if it.path != RULES || !is_for_any => {
                (it.token, it.body) = Default::default();
            }
            rpc::Request::Tracked(it) => (it.0.token, it.0.body) = Default::default(),
            rpc::Request::Dns(it) => it.token = None,
            rpc::Request::Query(it) => it.token = None,
            rpc::Request::Http(_)
            | rpc::Request::Page(_)
            | rpc::Request::Report
            | rpc::Request::ReportFor(_)
            | rpc::Request::Survey(_) => {}
        }
    }
    cbor::encode(&call)
}

/// Whether the bytes contain a secret, as text or as a binary id.
pub(super) fn has_secret(bytes: &[u8]) -> bool {
    let mut candidates = bytes.windows(MARK.len()).filter(|it| matches!(it[0], b'5' | 0x5e));
    candidates.any(|it| it == MARK.as_bytes() || it == b"\x5e\xc2\xe7\x5e\0\0\x40\0")
}

/// The start of all secrets.
pub(super) const MARK: &str = "5ec2e75e";

#[test]
fn a_secret_is_found_as_text_and_as_an_id() {
    let (secret, accessor) = (Token(7).secret().0, Token(7).accessor());
    let id: tribune_base::id::Uuid = secret.parse().expect("a secret is a UUID");
    let encodings = [cbor::encode(&secret), cbor::encode(&id), cbor::encode(&accessor)];
    assert_eq!(encodings.map(|it| has_secret(&it)), [true, true, false]);
}
