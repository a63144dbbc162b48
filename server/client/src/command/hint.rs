//! What a user can do about a request that has failed, or whose answer access rules have shortened.
//!
//! The texts of errors are the original's, because scripts compare them. So each request of a command reports here, and
//! the hint follows the command's own output.
//!
//! A command that succeeds without an effect, such as the deletion of a key that does not exist, warns on standard
//! error. It spends at most 0.8s on reads for warnings and hints, and omits those that get no answer in that time.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hyper::Method;

use crate::hidden::Hidden;
use crate::{ApiClient, Endpoint, Reply};

/// The hints for the requests of one command. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Hints(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    /// The last failure that has a hint.
    failure: Option<FailedRequest>,
    /// The hint for the first answer that may lack rows.
    hidden: Option<String>,
    has_token: bool,
    /// The last hint for a failure that was taken.
    taken: Option<String>,
    /// How long the requests have taken that served only hints.
    lookup_time: Duration,
}

#[derive(Debug)]
struct FailedRequest {
    /// The reason, as the text of the error has it.
    reason: String,
    hint: String,
    /// Whether no request has ended since.
    is_last: bool,
}

impl Hints {
    /// The hint for the request that has caused this error message, or without one, for the last request. It is not
    /// repeated.
    pub fn take_for_failure(&self, message: Option<&str>) -> Option<String> {
        let mut inner = self.lock();
        let is_cause =
            |it: &&FailedRequest| message.map_or(it.is_last, |text| text.contains(&it.reason));
        let hint = match inner.failure.as_ref().filter(is_cause) {
            Some(failure) => failure.hint.clone(),
            // Commands also conclude a denial from answers that succeed.
            None if message?.contains(&format!("{DENIED}: ")) => for_denial(inner.has_token),
            None => return None,
        };
        (inner.taken.replace(hint.clone()).as_ref() != Some(&hint)).then_some(hint)
    }

    /// The hint for a command whose result or failure depends on rows that may be hidden.
    pub fn for_result(&self) -> Option<String> {
        self.lock().hidden.clone()
    }

    /// Replaces the hint for a failure whose cause the command has found out.
    pub fn explain(&self, reason: &str, hint: &str) {
        self.record(reason, Some(hint.to_owned()));
    }

    /// Forgets the requests so far, which were only a command's own lookups.
    pub fn clear(&self) {
        let mut inner = self.lock();
        (inner.failure, inner.hidden) = (None, None);
    }

    /// The time that is left for requests that serve only hints. `None`: it is used up.
    pub(super) fn lookup_time_left(&self) -> Option<Duration> {
        LOOKUP_TIME_MAX.checked_sub(self.lock().lookup_time)
    }

    pub(super) fn add_lookup_time(&self, time: Duration) {
        self.lock().lookup_time += time;
    }

    pub(super) fn set_has_token(&self, has_token: bool) {
        self.lock().has_token = has_token;
    }

    fn record(&self, reason: &str, hint: Option<String>) {
        let mut inner = self.lock();
        if let Some(hint) = hint {
            inner.failure = Some(FailedRequest { reason: reason.to_owned(), hint, is_last: true });
        } else if let Some(failure) = &mut inner.failure {
            failure.is_last = false;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ApiClient {
    /// The hints to which this client reports.
    pub fn hints(&self) -> Hints {
        self.state.hints()
    }

    /// A request has got no response.
    pub(crate) fn on_transport_error(&self, method: &Method, reason: &str) {
        self.hints().record(reason, for_transport(&self.endpoint, method, reason));
    }

    /// A request has got a response with an error, whose body is `reason`.
    pub(crate) fn on_refusal(&self, reason: &str) {
        self.hints().record(reason, for_refusal(reason, self.token().is_some()));
    }

    /// An answer is known to be empty only because of access rules.
    pub(crate) fn on_hidden(&self, reason: &str) {
        self.hints().record(reason, Some(for_denial(self.token().is_some())));
    }

    /// The request for `target`, a path with its query, has got a response.
    pub(crate) fn on_reply(&self, target: &str, reply: &Reply) {
        let body =
            if reply.status < 400 { "".into() } else { String::from_utf8_lossy(&reply.body) };
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        if path == "/v1/acl/login" && reply.status == 403 {
            // A login needs no token of the cluster.
            let hint =
                "Check the name in -method, and that its binding rules match the bearer token.";
            return self.hints().record(body.trim_end(), Some(hint.to_owned()));
        }
        self.on_refusal(body.trim_end());
        // A single key that the token may not read has the status 403.
        let is_one_key = (path.starts_with("/v1/kv/") || path.starts_with("/v1/history/"))
            && !query.split('&').any(|it| ["keys=", "recurse="].contains(&it));
        let is_empty = !is_one_key && reply.lists_nothing();
        let hint = match self.hidden_in(reply) {
            Hidden::Yes => format!(
                "The token's rules may hide some of the result. To see all of it, use a token with {}.",
                permissions(path)
            ),
            Hidden::Perhaps if is_empty && reply.denies_by_default => {
                format!("No token was sent, so access rules may hide the result. {PASS_TOKEN}")
            }
            Hidden::Perhaps | Hidden::No => return,
        };
        self.hints().lock().hidden.get_or_insert(hint);
    }
}

fn for_transport(endpoint: &Endpoint, method: &Method, reason: &str) -> Option<String> {
    let (address, has_tls) = match endpoint {
        Endpoint::Tcp(address) | Endpoint::Unix(address) => (address, false),
        Endpoint::Tls(address) => (address, true),
        Endpoint::Own => return None,
    };
    let has = |texts: &[&str]| texts.iter().any(|it| reason.contains(it));
    let is_tcp = !matches!(endpoint, Endpoint::Unix(_));
    let lacks_port = address.ends_with(if has_tls { ":443" } else { ":80" });
    let is_other_port = [":8300", ":8301", ":8302", ":8600"].iter().any(|it| address.ends_with(it));
    Some(if is_tcp && address.contains('@') {
        // The error says what to do, and the address has a password.
        return None;
    } else if is_tcp && address.contains('/') {
        format!("Write the address in {ADDRESS} without a path.")
    } else if is_other_port
        || has(&["invalid port", "too many colons"])
        || lacks_port && has(&["connection refused"])
    {
        format!("Check the port in {ADDRESS}. {PORTS}")
    } else if has(&["connection refused", "no such file"]) {
        format!(
            "No agent listens at {address}. Start one with `tribune agent`, or name another in {ADDRESS}."
        )
    } else if has(&["no such host"]) {
        format!("The name in {address} has no address. Check {ADDRESS}.")
    } else if has(&["no route", "unreachable", "timed out"]) {
        format!(
            "{address} cannot be reached. Check {ADDRESS}, the agent's -client address, and firewalls."
        )
    } else if has(&["invalid HTTP version"]) && !has_tls {
        format!("This port probably expects HTTPS. Write https://{address} in {ADDRESS}.")
    } else if has(&["does not look like a TLS handshake"]) {
        format!(
            "This port does not use TLS. Write http://{address} in {ADDRESS}, and unset CONSUL_HTTP_SSL."
        )
    } else if has(&["unknown authority"]) {
        "Name the file of the cluster's CA in -ca-file or CONSUL_CACERT. A secure agent has it in its data \
         directory, as tls/ca.pem."
            .to_owned()
    } else if has(&["certificate required"]) {
        "The agent admits only clients with a certificate. Pass one with -client-cert and -client-key.".to_owned()
    } else if has(&["certificate is not valid for"]) {
        "Name a host of the agent's certificate in -http-addr or -tls-server-name.".to_owned()
    } else if has(&["connection closed", "connection error", "connection reset"]) {
        let effect =
            if method.is_safe() { "" } else { " The change may have been made all the same." };
        format!(
            "{address} has closed the connection.{effect} Check the agent's log, and that this is its HTTP port."
        )
    } else {
        return None;
    })
}

fn for_refusal(reason: &str, has_token: bool) -> Option<String> {
    let has = |texts: &[&str]| texts.iter().any(|it| reason.contains(it));
    let is_unknown_token = reason == "ACL not found";
    let hint = if has(&["bootstrap no longer allowed"]) {
        "The cluster has its first token. If that is lost, run `tribune acl bootstrap -reset` on a server."
    } else if has(&[DENIED, "denied by ACLs"]) || is_unknown_token && !has_token {
        return Some(for_denial(has_token));
    } else if is_unknown_token {
        "The token is mistyped, expired or deleted. It comes from the first of -token, -token-file, \
         CONSUL_HTTP_TOKEN_FILE and CONSUL_HTTP_TOKEN."
    } else if has(&["No cluster leader", "No known Consul servers"]) {
        "`tribune operator diagnose` says why the servers do not answer. With access control, it needs a token."
    } else if has(&["ACL support disabled"]) {
        "Access control is off. The page Access of the web interface lists the steps that turn it on."
    } else if has(&["does not go back that far"]) {
        "`tribune kv history` lists the versions that are left. Choose a later moment, or fewer keys."
    } else if has(&["must run against a server"]) {
        "Name a server in -http-addr. `tribune members` lists them."
    } else if has(&["no valid certificate of the cluster's own CA"]) {
        "`tribune cluster-key status` lists the nodes that the servers know. After the loss of all servers, a \
         client agent is unknown until it renews its certificate, which takes up to 36 hours."
    } else if has(&["No path to datacenter"]) {
        "`tribune catalog datacenters` lists the names for -datacenter."
    } else {
        return None;
    };
    Some(hint.to_owned())
}

fn for_denial(has_token: bool) -> String {
    if has_token {
        "Use a token with this permission, or ask an operator to add it to a policy of your token."
            .to_owned()
    } else {
        format!("No token was sent. {PASS_TOKEN}")
    }
}

/// What a token needs to see all rows of the list at `path`.
fn permissions(path: &str) -> &'static str {
    match path.split('/').collect::<Vec<_>>()[..] {
        [_, _, "kv" | "history", ..] => "key:read on the whole prefix",
        [_, _, "agent", "members"] | [_, _, "catalog", "nodes"] | [_, _, "coordinate", ..] => {
            "node:read"
        }
        [_, _, "catalog" | "dns" | "health", ..] => "service:read and node:read",
        _ => "more permissions",
    }
}

/// How long all requests of a command may take that serve only its hints.
const LOOKUP_TIME_MAX: Duration = Duration::from_millis(800);

const DENIED: &str = "Permission denied";
const ADDRESS: &str = "-http-addr or CONSUL_HTTP_ADDR";
const PORTS: &str = "Agents usually listen on 8500 for HTTP, and on 8501 for HTTPS.";
const PASS_TOKEN: &str = "Pass one in -token-file, CONSUL_HTTP_TOKEN_FILE or CONSUL_HTTP_TOKEN.";

#[test]
fn a_hint_follows_only_the_failure_that_its_request_has_caused() {
    let api = ApiClient::new(Endpoint::Tcp("a:1".to_owned()));
    api.on_refusal(DENIED);
    api.on_refusal("");
    let hints = api.hints();
    assert_eq!(hints.take_for_failure(None), None);
    assert_eq!(hints.take_for_failure(Some("No key exists")), None);
    let message = Some("Error: 403 (Permission denied)");
    assert!(hints.take_for_failure(message).is_some_and(|it| it.starts_with("No token")));
    assert_eq!(hints.take_for_failure(message), None);
}
