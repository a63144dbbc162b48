//! Tests of limits and of the audit log, without sockets.

use std::future::{pending, ready};
use std::net::SocketAddr;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;
use tribune_api::http::Method::{self, Get, Put};
use tribune_api::http::{Request, Response};
use tribune_api::plan::{Caller, Context, Plan, plan};
use tribune_base::secret::Secret;
use tribune_core::View;
use tribune_core::admission::Origin;

use tribune_api::admission::Sender;
use tribune_base::id::ServerId;
use tribune_core::Answer;

use super::guard::guard;
use super::*;
use crate::clock::Clock;
use crate::disk::rotate::Rotation;
use crate::entropy::Ids;
use crate::handle::AgentHandle;

fn leader(rates: Rates, audit: AuditLog) -> AgentHandle {
    let mut view = View::new(Arc::new(Context::new("dc1", "n1")));
    (view.is_server, view.freshness.leads) = (true, true);
    let protection =
        Protection::new(HttpAdmission::default(), RateLimiter::new(rates, 1), audit, 8);
    AgentHandle::new(Clock::start(), Ids::seeded(1), view, protection.into()).0
}

fn request(method: Method, url: &str) -> Request<'_> {
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    Request {
        token: query.strip_prefix("token=").map(Secret),
        ..Request::new(method, path, query, Bytes::new())
    }
}

async fn send(agent: &AgentHandle, from: &str, method: Method, url: &str) -> Response {
    let sender = Sender::default();
    let origin = Origin::Client(SocketAddr::new(from.parse().unwrap(), 1), &sender);
    let result = guard::<Answer>(
        agent,
        &request(method, url),
        origin,
        ready(Ok(Response::empty(200).into())),
    )
    .await;
    result.map_or_else(Response::from, Response::from)
}

fn limit(per_second: f64) -> Limit {
    let rate = Some(Rate::new(per_second, per_second));
    Limit { is_enforced: true, reads: rate, writes: rate }
}

fn audit(path: &Path, is_enforced: bool) -> AuditLog {
    let file = Rotation {
        path: path.into(),
        mode: 0o600,
        len_max: 0,
        age_max: Duration::ZERO,
        rotated_max: None,
    };
    AuditLog::open(&[SinkConfig { file, is_enforced }]).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_flood_gets_its_rate_and_takes_nothing_from_other_clients() {
    let rates = Rates { per_address: limit(10.0), server: limit(20.0), ..Rates::default() };
    let (agent, mut admitted) = (leader(rates, AuditLog::default()), 0);
    for n in 0..=1_000 {
        let response = send(&agent, &format!("2001:db8::{n}"), Get, "/v1/kv/a").await;
        admitted += u32::from(response.status == 200);
        if n % 20 == 0 {
            assert_eq!(send(&agent, "2001:db8:0:1::1", Get, "/v1/kv/a").await.status, 200);
        }
        tokio::time::advance(Duration::from_millis(10)).await;
    }
    assert_eq!(admitted, 10 + 100);
}

#[tokio::test(start_paused = true)]
async fn each_limit_has_its_status_and_its_exceptions() {
    let (none, one) = (Rates::default(), limit(0.25));
    for (rates, method, url, want) in [
        (Rates { server: one, ..none }, Get, "/v1/kv/a", 429),
        (Rates { server: one, ..none }, Put, "/v1/kv/a", 503),
        (Rates { server: one, ..none }, Put, "/v1/agent/reload", 200),
        (Rates { server: Limit { is_enforced: false, ..one }, ..none }, Put, "/v1/kv/a", 200),
        (Rates { per_address: one, ..none }, Get, "/v1/kv/a", 200),
        (Rates { per_token: one, ..none }, Get, "/v1/kv/a?token=a", 429),
        (Rates { per_token: one, ..none }, Get, "/v1/kv/a?token=b", 200),
    ] {
        let agent = leader(rates, AuditLog::default());
        assert_eq!(send(&agent, "::1", method, "/v1/kv/a?token=a").await.status, 200);
        let response = send(&agent, "::1", method, url).await;
        assert_eq!(response.status, want, "{rates:?} {url}");
        assert_eq!(response.headers.contains(&("Retry-After", "4".into())), want != 200);
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_credentials_stop_the_logins_of_their_address_and_nothing_else() {
    let (agent, sender) = (leader(Rates::default(), AuditLog::default()), Sender::default());
    let origin = Origin::Client(([10, 0, 0, 1], 1).into(), &sender);
    for n in 0..25 {
        let refused = guard::<Answer>(
            &agent,
            &request(Get, "/v1/kv/a"),
            origin,
            ready(Err(Error::UnknownToken)),
        )
        .await;
        assert_eq!(refused.unwrap_err().status(), if n < 20 { 403 } else { 429 });
    }
    assert_eq!(send(&agent, "10.0.0.1", Method::Post, "/v1/acl/l%6fgin").await.status, 429);
    assert_eq!(send(&agent, "10.0.0.2", Method::Post, "/v1/acl/login").await.status, 200);
    assert_eq!(send(&agent, "10.0.0.1", Get, "/v1/kv/a").await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn a_login_counts_as_failed_unless_it_has_succeeded() {
    let (sender, login) = (Sender::default(), request(Method::Post, "/v1/acl/login"));
    let origin = Origin::Client(([10, 0, 0, 1], 1).into(), &sender);
    let silent = Error::Refused("The issuer has no usable answer".to_owned());
    // `None`: the client disconnects first.
    for (outcome, want) in [
        (Some(Ok(Response::empty(200).into())), 200),
        (Some(Ok(Answer::from(silent.clone()))), 429),
        (Some(Err(silent)), 429),
        (None, 429),
    ] {
        let agent = leader(Rates::default(), AuditLog::default());
        for _ in 0..20 {
            let execute = pin!(async {
                let Some(result) = outcome.clone() else { return pending().await };
                result
            });
            _ = tokio::time::timeout(
                Duration::ZERO,
                guard::<Answer>(&agent, &login, origin, execute),
            )
            .await;
        }
        assert_eq!(
            send(&agent, "10.0.0.1", Method::Post, "/v1/acl/login").await.status,
            want,
            "{outcome:?}"
        );
    }
}

#[tokio::test]
async fn no_limit_keeps_a_client_agent_from_confirming_a_token() {
    let agent = leader(Rates { server: limit(0.0), ..Rates::default() }, AuditLog::default());
    for (path, is_admitted) in [(tribune_api::acl::internal::RULES, true), ("/v1/kv/a", false)] {
        let request = request(Get, path);
        let admitted =
            agent.protection().rates.admit(&agent, &request, Origin::ClientAgent(ServerId(2)));
        assert_eq!(admitted.is_ok(), is_admitted);
    }
}

#[tokio::test]
async fn one_address_gets_a_quarter_of_the_waiting_requests() {
    let agent = leader(Rates::default(), AuditLog::default());
    let blocking = request(Get, "/v1/kv/a?index=9");
    let Plan::Read(read) = plan(&blocking, &Caller::UNRESTRICTED, &agent.view().context) else {
        panic!("no read")
    };
    let call = Call::Read { read, seen: None };
    let park = |from: &str| agent.protection().park(&call, from.parse().ok());
    let parked = [park("10.0.0.1").unwrap(), park("10.0.0.1").unwrap()];
    assert_eq!(park("10.0.0.1").unwrap_err().status(), 429);
    assert!(park("10.0.0.2").is_ok());
    drop(parked);
    assert!(park("10.0.0.1").is_ok());
}

#[tokio::test]
async fn a_cancelled_request_has_both_records_and_they_contain_no_secret() {
    let temporary = tempfile::tempdir().unwrap();
    let path = temporary.path().join("audit");
    let agent = leader(Rates::default(), audit(&path, false));
    let request = request(Get, "/v1/acl/info/hunter2?token=hunter2");
    let waiting = guard::<Answer>(&agent, &request, Origin::Counted, pending());
    tokio::time::timeout(Duration::ZERO, waiting).await.unwrap_err();
    agent.protection().audit.flush().await;
    let log = std::fs::read_to_string(&path).unwrap();
    let records: Vec<Value> = log.lines().map(|it| it.parse().unwrap()).collect();
    let [start, end] = records.as_slice() else { panic!("{log}") };
    assert_eq!(start["payload"]["id"], end["payload"]["id"]);
    assert_eq!(end["payload"]["response"]["status"], "499");
    assert!(!log.contains("hunter2"), "{log}");
}

#[tokio::test]
async fn a_full_disk_stops_requests_only_if_the_audit_log_is_enforced() {
    let agent = leader(Rates::default(), audit("/dev/full".as_ref(), true));
    let execute = pin!(async { panic!("the request was executed") });
    let result = guard::<Answer>(&agent, &request(Put, "/v1/kv/a"), Origin::Counted, execute).await;
    assert_eq!(result.unwrap_err(), Error::AuditFailed);
    assert_ne!(agent.protection().audit.take_dropped(), 0);
    let agent = leader(Rates::default(), audit("/dev/full".as_ref(), false));
    assert_eq!(send(&agent, "::1", Put, "/v1/kv/a").await.status, 200);
}
