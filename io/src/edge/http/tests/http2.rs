//! Tests of HTTP/2.

use h2::client::{Builder, ResponseFuture, SendRequest};
use tokio::task::JoinHandle;

use super::protocol::echo;
use super::*;

struct Client {
    sender: SendRequest<Bytes>,
    connection: JoinHandle<Result<(), h2::Error>>,
    budget: MemoryBudget,
    stop: watch::Sender<bool>,
}

impl Client {
    async fn of(api: Api) -> Self {
        let (budget, (stream, stop)) = (api.agent.budget().clone(), open(api, 64 << 10, ()));
        let handshake = Builder::new().initial_connection_window_size(1 << 30).handshake(stream);
        let (sender, connection) = handshake.await.unwrap();
        Self { sender, connection: tokio::spawn(connection), budget, stop }
    }

    fn get(&self, target: &str) -> ResponseFuture {
        let request = http::Request::get(format!("http://x{target}")).body(()).unwrap();
        self.sender.clone().send_request(request, true).unwrap().0
    }
}

async fn body_len(response: ResponseFuture, pause: Duration) -> Result<usize, h2::Error> {
    let (mut body, mut len) = (response.await?.into_body(), 0);
    while let Some(data) = body.data().await.transpose()? {
        sleep(pause).await;
        body.flow_control().release_capacity(data.len())?;
        len += data.len();
    }
    Ok(len)
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_stream_frees_its_query_and_the_others_are_answered_when_the_server_stops() {
    let (api, mut queue) = api(&Store::default());
    let client = Client::of(api).await;
    let idle = used_after(1, &client.budget, Purpose::Connections).await;
    let mut watchers: Vec<_> = (0..500).map(|_| client.get("/v1/kv/a?index=9")).collect();
    let all = used_after(1, &client.budget, Purpose::Connections).await - idle;
    assert_eq!(queue.len(), 500);
    watchers.truncate(1);
    let left = used_after(1, &client.budget, Purpose::Connections).await - idle;
    assert!(500 * 8_000 < all && left < all / 50, "{left} of {all}");
    let mut waiting = Vec::new();
    while let Ok(ToAgent::Request { client, .. }) = queue.try_recv() {
        waiting.extend((!client.is_closed()).then_some(client));
    }
    let [waiting] = waiting.try_into().unwrap();
    client.stop.send_replace(true);
    sleep(Duration::from_secs(5)).await;
    waiting.send(Ok(Response::text(200, "late").into())).unwrap();
    assert_eq!(body_len(watchers.remove(0), Duration::ZERO).await.unwrap(), 4);
    assert_eq!(used_after(2, &client.budget, Purpose::Connections).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_stream_is_reset_and_a_slow_one_beside_it_is_not() {
    let client = Client::of(echo()).await;
    let stalled = ["long/0", "?recurse"].map(|it| client.get(&format!("/v1/kv/{it}")));
    assert!(2 << 20 < used_after(299, &client.budget, Purpose::Answers).await);
    let slow = body_len(client.get("/v1/kv/long/1?raw"), Duration::from_secs(20));
    assert_eq!(slow.await.unwrap(), 500 << 10);
    assert_eq!(used_after(1, &client.budget, Purpose::Answers).await, 0);
    for stream in stalled {
        assert!(body_len(stream, Duration::ZERO).await.unwrap_err().is_reset());
    }
}

#[tokio::test(start_paused = true)]
async fn blocking_queries_that_fill_the_budget_leave_streams_for_short_requests() {
    let (api, queue) = api_with(View::new(Context::new("dc1", "c1").into()), 1 << 20);
    let client = Client::of(api).await;
    let mut watchers: Vec<_> = (0..500).map(|_| client.get("/v1/kv/a?index=9")).collect();
    sleep(Duration::from_secs(1)).await;
    let refused = watchers.pop().unwrap().await.unwrap();
    assert!(refused.status() == 503 && refused.headers().contains_key("retry-after"));
    assert!((50..200).contains(&queue.len()), "{} wait", queue.len());
    assert_eq!(client.budget.ask(|it, _| it.refused()), 500 - queue.len() as u64);
    assert_eq!(client.get("/").await.unwrap().status(), 200);
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_idle_only_without_streams() {
    let (api, _queue) = api(&Store::default());
    let client = Client::of(api).await;
    let watcher = client.get("/v1/kv/a?index=9");
    sleep(2 * IDLE_MAX).await;
    drop(watcher);
    let start = Instant::now();
    client.connection.await.unwrap().unwrap();
    assert_eq!(start.elapsed().as_secs(), IDLE_MAX.as_secs());
}

/// The preface and empty settings.
const START: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// A HEADERS frame with a priority and padding, which puts this encoded path.
fn put_frame(stream: u8, path: &[u8]) -> Vec<u8> {
    let payload = [b"\x02\0\0\0\0\x10\x42\x03PUT\x86\x01\x01x", path, b"\0\0"].concat();
    [&[0, 0, payload.len() as u8, 1, 0x2d, 0, 0, 0, stream], &payload[..]].concat()
}

#[tokio::test(start_paused = true)]
async fn raw_characters_in_a_target_are_accepted_in_each_encoding() {
    let (path, mut huffman) =
        (format!("/v1/kv/<#`é?x={}", "\"".repeat(50)).into_bytes(), Vec::new());
    httlib_huffman::encode(&path, &mut huffman).unwrap();
    let plain = [&[path.len() as u8], &path[..]].concat();
    let frames = [
        put_frame(1, &[b"\x04", &plain[..]].concat()),
        put_frame(3, &[&[0x45, 0x80 | huffman.len() as u8], &huffman[..]].concat()),
        put_frame(5, &[b"\x10\x05:path", &plain[..]].concat()),
    ];
    for room in [1, 2, 7, 9, 10, 999] {
        let (mut reader, mut writer) = tokio::io::split(open(echo(), room, ()).0);
        let (requests, mut answers) = ([START, &frames.concat()].concat(), Vec::new());
        tokio::spawn(async move { writer.write_all(&requests).await });
        timeout(Duration::from_secs(60), reader.read_to_end(&mut answers)).await.unwrap_err();
        assert_eq!(String::from_utf8_lossy(&answers).matches(r"(<#`\xc3\xa9=)").count(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_head_or_preface_ends_the_connection() {
    for bytes in [&START[..3], &START[..10], &[START, &put_frame(1, b"\x84")[..12]].concat()] {
        let (mut client, start) = (connect(), Instant::now());
        client.write_all(bytes).await.unwrap();
        client.read_to_end(&mut Vec::new()).await.unwrap();
        assert_eq!(start.elapsed().as_secs(), Timeouts::default().head.as_secs());
    }
}

#[tokio::test(start_paused = true)]
async fn a_compressed_answer_varies_by_its_encoding_despite_a_configured_header() {
    let headers = vec![("Vary".to_owned(), "Origin".to_owned())];
    let mut client = Client::of(Api { headers, ..echo() }).await;
    let request = http::Request::get("http://x/v1/kv/long/0").header("accept-encoding", "gzip");
    let response =
        client.sender.send_request(request.body(()).unwrap(), true).unwrap().0.await.unwrap();
    assert_eq!(Vec::from_iter(response.headers().get_all("vary")), ["Origin", "Accept-Encoding"]);
}

#[tokio::test(start_paused = true)]
async fn the_end_of_the_input_ends_a_connection_only_if_the_client_has_gone_and_never_a_write() {
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let write = b"\0\0\x10\x01\x05\0\0\0\x01\x02\x03PUT\x86\x04\x08/v1/kv/a";
    for has_gone in [false, true] {
        let (api, mut queue) = api(&Store::default());
        let connection = Arc::new(());
        let mut client = open(api, 64 << 10, Arc::clone(&connection)).0;
        client.write_all(&[&preface[..], write].concat()).await.unwrap();
        client.shutdown().await.unwrap();
        let Some(ToAgent::Request { client: reply, .. }) = queue.recv().await else {
            panic!("the agent has got no request");
        };
        sleep(Duration::from_millis(50)).await;
        if has_gone {
            drop(client);
            sleep(Duration::from_millis(60)).await;
            assert!(Arc::strong_count(&connection) == 1 && !reply.is_closed());
            continue;
        }
        sleep(Duration::from_secs(5)).await;
        reply.send(Ok(Response::text(200, "done").into())).unwrap();
        let mut frames = Vec::new();
        client.read_to_end(&mut frames).await.unwrap();
        assert!(frames.windows(4).any(|it| it == b"done"), "{}", frames.escape_ascii());
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_whose_stream_is_reset_goes_on_only_if_it_has_begun() {
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let write = b"\0\0\x10\x01\x05\0\0\0\x01\x02\x03PUT\x86\x04\x08/v1/kv/a";
    let reset = b"\0\0\x04\x03\0\0\0\0\x01\0\0\0\x08";
    for has_begun in [false, true] {
        let (api, mut queue) = api(&Store::default());
        let (mut client, _stop) = open(api, 64 << 10, ());
        client.write_all(&[&preface[..], write].concat()).await.unwrap();
        if has_begun {
            sleep(Duration::from_millis(1)).await;
        }
        client.write_all(reset).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        let goes_on =
            matches!(queue.try_recv(), Ok(ToAgent::Request { client, .. }) if !client.is_closed());
        assert_eq!(goes_on, has_begun);
    }
}
