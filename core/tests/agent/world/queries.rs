//! Requests that many tests make.

use bytes::Bytes;
use tribune_acl::Visibility;
use tribune_api::agent::AgentCall;
use tribune_api::http::{Method, Response};
use tribune_api::plan::{Caller, Consistency, Read, Selection, Write, WriteAnswer};
use tribune_base::id::Index;
use tribune_base::time::Duration;
use tribune_core::Call;
use tribune_local::ServiceDefinition;
use tribune_state::{Command, kv};

use super::World;

impl World {
    /// Sends a request, and returns the status and the body of the response.
    pub fn put(&mut self, name: &str, target: &str, body: &str) -> (u16, String) {
        let sent = self.ask(name, Method::Put, target, body);
        self.run(Duration::from_millis(100));
        let response = self.reply(sent);
        (response.status, String::from_utf8_lossy(&response.body).into_owned())
    }
}

/// Proposes a command whose response is `true` or `false`.
pub fn write_call(command: Command) -> Call {
    let (entry, caller) = (command.into(), Caller::UNRESTRICTED);
    Call::Write(Write { entry, caller, answer: WriteAnswer::Bool, pretty: false })
}

/// Registers the local service that `json` defines.
pub fn register_call(json: &str) -> Call {
    let definition = Box::new(ServiceDefinition::from_json(json.as_bytes()).unwrap());
    Call::from(AgentCall::RegisterService { definition, replace_checks: false })
}

/// Writes a key.
pub fn kv_set(key: &str, value: &str) -> Command {
    let (key, value) = (key.to_owned().into(), value.to_owned().into());
    Command::Kv(kv::Command::Set { key, value, flags: 0 })
}

/// Reads a key with the default consistency.
pub fn kv_get(key: &str) -> Read {
    Read {
        query: tribune_api::kv::Query::One {
            key: Bytes::copy_from_slice(key.as_bytes()),
            raw: true,
        }
        .into(),
        visibility: Visibility::All,
        consistency: Consistency::Default,
        max_stale: None,
        min_index: Index(0),
        wait: Duration::ZERO,
        pretty: false,
        caller: None,
    }
}

/// Reads the instances of a service from the state of the server that is asked.
pub fn health(service: &str) -> Read {
    let (service, selection) = (service.to_owned(), Selection::default());
    let query = tribune_api::health::Query::Service {
        service,
        tags: Vec::new(),
        passing: false,
        selection,
    };
    stale(Read { query: query.into(), ..kv_get("") })
}

/// The same read with stale consistency.
pub fn stale(read: Read) -> Read {
    Read { consistency: Consistency::Stale, ..read }
}

/// The value in a response. `None`: the key does not exist.
pub fn value_of(response: &Response) -> Option<String> {
    (response.status == 200).then(|| String::from_utf8_lossy(&response.body).into_owned())
}
