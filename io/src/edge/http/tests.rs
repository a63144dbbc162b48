//! Tests of slow clients and long responses.

mod http2;
mod pieces;
mod protocol;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tribune_api::http::Response;
use tribune_api::memory::{CONNECTION_LEN, Purpose};
use tribune_api::plan::Context;
use tribune_base::id::Index;
use tribune_core::admission::BODY_TIMEOUT;
use tribune_core::{Call, Freshness, View};
use tribune_state::{self as state, Command, Store};

use super::listener::serve;
use super::*;
use crate::admission::MemoryBudget;
use crate::clock::Clock;
use crate::edge::protection;
use crate::entropy::Ids;
use crate::handle::AgentHandle;
use crate::handle::ToAgent;
use crate::limit::Connections;

/// Returns a connection to an agent with an empty store.
fn connect() -> DuplexStream {
    connect_to(&Store::default())
}

/// Returns a connection to an agent that answers reads from a view of `store`. The agent itself does not run,
/// so other requests get no response.
fn connect_to(store: &Store) -> DuplexStream {
    let (api, queue) = api(store);
    open(api, 8 << 20, queue).0
}

fn api(store: &Store) -> (Api, mpsc::UnboundedReceiver<ToAgent>) {
    let lease_until = Some(tribune_base::time::Instant::NEVER);
    let freshness = Freshness { leads: true, lease_until, current_as_of: None };
    let context = Arc::new(Context::new("dc1", "n1"));
    let view = View::new(context);
    let view = View { is_server: true, snapshot: store.snapshot(), freshness, ..view };
    api_with(view, usize::MAX)
}

fn api_with(view: View, budget: usize) -> (Api, mpsc::UnboundedReceiver<ToAgent>) {
    let protection = protection::Protection::default().with_memory(budget).into();
    let (agent, queue) = AgentHandle::new(Clock::start(), Ids::seeded(1), view, protection);
    let api = Api {
        agent,
        headers: Vec::new(),
        connections: Connections::new(0, 0),
        head_len_max: *HEAD_LEN.end(),
        timeouts: Timeouts { idle: Some(IDLE_MAX), ..Timeouts::default() },
        reloads: None,
        log: None,
        join_port: 0,
        join_port_wan: 0,
        date: false,
    };
    (api, queue)
}

/// Returns a connection that holds `room` bytes in each direction, and the means to stop it. `kept` lives as long.
fn open(
    api: impl Into<Arc<Api>>,
    room: usize,
    kept: impl Send + 'static,
) -> (DuplexStream, watch::Sender<bool>) {
    let (client, server) = tokio::io::duplex(room);
    let (stop_sender, stop) = watch::channel(false);
    let (api, kept) = (api.into(), (kept, stop_sender.clone()));
    tokio::spawn(async move {
        serve(Box::pin(server), None, FROM, false, Ok(false), api, stop).await;
        drop(kept);
    });
    (client, stop_sender)
}

const FROM: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1);

/// Reads one short response.
async fn response(client: &mut DuplexStream) -> String {
    let mut answer = vec![0; 4_096];
    let len = client.read(&mut answer).await.unwrap();
    String::from_utf8_lossy(&answer[..len]).into_owned()
}

async fn used_after(seconds: u64, budget: &MemoryBudget, purpose: Purpose) -> usize {
    sleep(Duration::from_secs(seconds)).await;
    budget.used(purpose)
}

const GET: &[u8] = b"GET /v1/kv/a HTTP/1.1\r\nHost: x\r\n\r\n";
const IDLE_MAX: Duration = Duration::from_hours(2);

#[tokio::test(start_paused = true)]
async fn the_idle_time_of_a_connection_begins_after_each_response() {
    let mut client = connect();
    for _ in 0..2 {
        sleep(IDLE_MAX * 2 / 3).await;
        client.write_all(GET).await.unwrap();
        assert!(response(&mut client).await.starts_with("HTTP/1.1 404"));
    }
    let start = Instant::now();
    assert_eq!(timeout(IDLE_MAX * 2, response(&mut client)).await.unwrap(), "");
    assert_eq!(start.elapsed().as_secs(), IDLE_MAX.as_secs());
}

#[tokio::test(start_paused = true)]
async fn the_server_closes_a_connection_when_the_head_of_a_request_is_late() {
    let mut client = connect();
    for wait in [0, 3_600] {
        // An idle connection stays open, both before the first request and between requests.
        sleep(Duration::from_secs(wait)).await;
        client.write_all(GET).await.unwrap();
        assert!(response(&mut client).await.starts_with("HTTP/1.1 404"));
    }
    sleep(Duration::from_secs(3_600)).await;
    client.write_all(&GET[..20]).await.unwrap();
    let start = Instant::now();
    sleep(Timeouts::default().head / 2).await;
    client.write_all(&GET[20..25]).await.unwrap();
    assert_eq!(
        client.read(&mut [0; 8]).await.unwrap(),
        0,
        "the server did not close the connection"
    );
    assert_eq!(start.elapsed().as_secs(), Timeouts::default().head.as_secs());
}

#[tokio::test(start_paused = true)]
async fn the_server_accepts_a_slow_body_while_it_makes_progress() {
    let len = 64 * 1_024;
    let head = format!("PUT /v1/kv/ HTTP/1.1\r\nHost: x\r\nContent-Length: {len}\r\n\r\n");

    let mut client = connect();
    client.write_all(head.as_bytes()).await.unwrap();
    for _ in 0..64 {
        sleep(BODY_TIMEOUT - Duration::from_secs(1)).await;
        client.write_all(&[b'x'; 1_024]).await.unwrap();
    }
    let answer = response(&mut client).await;
    assert!(answer.contains("Missing key name"), "the body was not read: {answer}");

    // One byte a second is too slow.
    let mut client = connect();
    client.write_all(head.as_bytes()).await.unwrap();
    let start = Instant::now();
    let answer = loop {
        _ = client.write_all(b"x").await;
        if let Ok(answer) = timeout(Duration::from_secs(1), response(&mut client)).await {
            break answer;
        }
    };
    assert!(answer.starts_with("HTTP/1.1 408"), "{answer}");
    assert_eq!(start.elapsed().as_secs(), BODY_TIMEOUT.as_secs());
}

#[tokio::test]
async fn other_tasks_run_while_a_long_list_is_sent() {
    let mut store = Store::default();
    for n in 0..40 {
        let (key, value) = (format!("a/{n}").into(), vec![b'x'; 64 << 10].into());
        let command = state::kv::Command::Set { key, value, flags: 0 };
        store.apply(Index(n + 1), &Command::Kv(command).into());
    }
    let mut client = connect_to(&store);
    client
        .write_all(b"GET /v1/kv/a?recurse HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        .await
        .unwrap();
    // This task runs whenever the task of the connection yields.
    let reading = tokio::spawn(async move {
        let (mut answer, mut piece) = (Vec::new(), vec![0; 8 << 20]);
        loop {
            let len = client.read(&mut piece).await.unwrap();
            assert!(len < 512 << 10, "the server sent {len} bytes without yielding");
            answer.extend_from_slice(&piece[..len]);
            if len == 0 {
                return answer;
            }
        }
    });
    let answer = reading.await.unwrap();
    let start = String::from_utf8_lossy(&answer[..400]);
    assert!(start.contains("X-Consul-Index: 40"), "{start}");
    assert!(3 << 20 < answer.len(), "the list is incomplete");
}

#[tokio::test]
async fn the_task_of_a_connection_leaves_most_of_its_reservation_for_buffers() {
    let (api, stream) = (api(&Store::default()).0.into(), Box::pin(tokio::io::empty()));
    let len =
        size_of_val(&serve(stream, None, FROM, false, Ok(false), api, watch::channel(false).1));
    assert!(len < CONNECTION_LEN / 2, "{len} bytes");
}
