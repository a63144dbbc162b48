//! Tests of HTTP/1 itself: where messages end, and when connections do.

use std::sync::LazyLock;

use tribune_api::error::Error;
use tribune_core::WriteOrder;

use super::*;

/// Returns an agent that answers each write of a key with its value. Its keys below `long/` are a long list.
pub(super) fn echo() -> Api {
    static STORE: LazyLock<Store> = LazyLock::new(|| {
        let mut store = Store::default();
        for n in 0..6 {
            let (key, value) = (format!("long/{n}").into(), vec![b'x'; 500 << 10].into());
            store.apply(
                Index(n + 1),
                &Command::Kv(state::kv::Command::Set { key, value, flags: 0 }).into(),
            );
        }
        store
    });
    let (api, mut queue) = api(&STORE);
    tokio::spawn(async move {
        while let Some(ToAgent::Request { call: Call::Write(write), client, .. }) =
            queue.recv().await
            && let [Command::Kv(state::kv::Command::Set { key, value, .. })] =
                &write.entry.commands[..]
        {
            let text = format!("({}={})", key.escape_ascii(), value.escape_ascii());
            _ = client.send(Ok(Response::text(200, text).into()));
        }
    });
    api
}

/// Sends `room` bytes at a time, and returns all that arrives. It ends with `…` if the connection stays open.
async fn talk_to(api: Api, room: usize, requests: impl Into<Vec<u8>>) -> String {
    let (mut reader, mut writer) = tokio::io::split(open(api, room, ()).0);
    let (requests, mut text) = (requests.into(), Vec::new());
    tokio::spawn(async move { writer.write_all(&requests).await });
    let is_open = timeout(Duration::from_secs(1), reader.read_to_end(&mut text)).await.is_err();
    String::from_utf8(text).unwrap() + if is_open { "…" } else { "" }
}

/// In both directions, `|` is the end of a line.
async fn talk(requests: &str) -> String {
    talk_to(echo(), 1 << 20, requests.replace('|', "\r\n")).await.replace("\r\n", "|")
}

#[tokio::test(start_paused = true)]
async fn requests_mean_the_same_however_their_bytes_arrive() {
    let requests = b"PUT /v1/kv/\"#<>`\xff HTTP/1.1\r\ncontent-LENGTH:  8 \r\n\r\n\r\n\r\nGET#\
        \r\n\nPUT /v1/kv/b HTTP/1.1\nTransfer-Encoding: Chunked\n\n\
        A ;x=\"\"\r\n0\r\n\r\n12345\r\n00000000000000000001\r\n6\r\n0\r\nA: b\r\nContent-Length: 9\r\n\r\n\
        GET /v1/kv/a HTTP/1.1\r\nContent-Length: 3\r\nContent-Length: 3\r\n\r\nPUT\
        PUT http://x:1/v1/kv/c?flags=0 HTTP/1.1\r\n\r\n";
    for room in 1..=requests.len() {
        let text = talk_to(echo(), room, requests).await;
        let bodies: Vec<_> = text.split(['(', ')']).skip(1).step_by(2).collect();
        assert_eq!(bodies, [r##"\"#<>`\xff=\r\n\r\nGET#"##, r"b=0\r\n\r\n123456", "c="], "{room}");
        assert!(text.contains("404 Not Found") && text.ends_with('…'), "{room}: {text}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_request_follows_one_whose_end_is_in_doubt() {
    let lengths = ["", "+1", "1, 1", "0x1", "1|Content-Length: 2", "18446744073709551616", "| 1"];
    let codings = ["gzip", "", "xchunked", "chunked, gzip", "chunked|Transfer-Encoding: gzip"];
    let (long, padded) =
        ("x".repeat(17 << 10), format!("1;{}|a|", "x".repeat(999)).repeat(17) + "0|");
    let chunks = [
        "|",
        ";a|",
        "+1|a|0|",
        "1\na|0|",
        "1|a\n0|",
        "1|ab|0|",
        "1;\n|a|0|",
        "1;\r|a|0|",
        "0|\n",
        "0|no header|",
        "10000000000000000|",
        &format!("0|A: {long}|"),
        &format!("1;{long}|a|0|"),
        &padded,
    ];
    let ends = (lengths.iter().map(|it| format!("1|Content-Length: {it}|")))
        .chain(codings.map(|it| format!("1|Transfer-Encoding: {it}||0|")))
        .chain(chunks.map(|it| format!("1|Transfer-Encoding: chunked||{it}")))
        .chain(["0|Transfer-Encoding: chunked||0|", "1|Content-Length : 0|"].map(String::from));
    let both = (200, "1|Content-Length: 1|Transfer-Encoding: chunked||0|".to_owned());
    let unknown = ["gzip, chunked", "chunked|Transfer-Encoding: chunked"];
    let unknown = unknown.map(|it| (501, format!("1|Transfer-Encoding: {it}||0|")));
    for (status, end) in ends.map(|it| (400, it)).chain([both]).chain(unknown) {
        let text = talk(&format!("PUT /v1/kv/a HTTP/1.{end}|PUT /v1/kv/b HTTP/1.1||")).await;
        assert!(text.starts_with(&format!("HTTP/1.1 {status}")), "{end}: {text}");
        assert!(
            text.contains("|Connection: close|") && !text.contains("(b=") && !text.ends_with('…'),
            "{end}: {text}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn heads_and_bodies_have_limits() {
    let chunk = format!("10000|{}|", "x".repeat(64 << 10));
    for (status, request) in [
        (404, format!("GET /v1/kv/a HTTP/1.1|{}|", "A: b|".repeat(100))),
        (431, format!("GET /v1/kv/a HTTP/1.1|{}|", "A: b|".repeat(101))),
        (404, format!("GET /v1/kv/a HTTP/1.1|A: {}||", "b".repeat(399 << 10))),
        (431, format!("GET /v1/kv/a HTTP/1.1|A: {}", "b".repeat(400 << 10))),
        (431, "|".repeat(201 << 10)),
        (414, format!("GET /{} HTTP/1.1||", "a".repeat(64 << 10))),
        (413, format!("PUT /v1/kv/a HTTP/1.1|Transfer-Encoding: chunked||{}", chunk.repeat(9))),
        (400, "GET / HTTP/1.1|Host: a|Host: a||".to_owned()),
        (200, "OPTIONS * HTTP/1.1||".to_owned()),
        (400, "GET v1/kv/a HTTP/1.1||".to_owned()),
        (400, "\x16\x03\x01".to_owned()),
    ] {
        let text = talk(&request).await;
        assert!(text.starts_with(&format!("HTTP/1.1 {status}")), "{request:.60}: {text}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_version_the_method_and_the_options_decide_how_a_response_ends() {
    for (request, version, end) in [
        ("GET / HTTP/1.1", 1, "Content-Length: 12||Consul Agent…"),
        ("HEAD / HTTP/1.1", 1, "|…"),
        (
            "GET / HTTP/1.1|Connection: x, Close",
            1,
            "Connection: close|Content-Length: 12||Consul Agent",
        ),
        ("GET http://x HTTP/1.0", 0, "Content-Length: 12||Consul Agent"),
        ("HEAD / HTTP/1.0|Connection: Keep-Alive", 0, "Connection: keep-alive||…"),
    ] {
        let start = "200 OK|Content-Type: text/plain; charset=utf-8|Vary: Accept-Encoding";
        assert_eq!(talk(&format!("{request}||")).await, format!("HTTP/1.{version} {start}|{end}"));
    }
    let list =
        async |it| talk(&format!("GET /v1/kv/?recurse HTTP/1.{it}|Connection: keep-alive||")).await;
    let (plain, chunked) = (list(0).await, list(1).await);
    let chunks = chunked.split_once("|Transfer-Encoding: chunked||").unwrap().1;
    let body: String =
        chunks.strip_suffix("|0||…").unwrap().split('|').skip(1).step_by(2).collect();
    assert!(plain.split_once("Lastcontact: 0||").unwrap().1 == body);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_expects_it_is_asked_for_a_body_that_is_not_too_long() {
    let head =
        |path, len| format!("PUT /v1/{path} HTTP/1.1|Expect: 100-Continue|Content-Length: {len}||");
    assert_eq!(talk(&head("kv/a", 1)).await, "HTTP/1.1 100 Continue||…");
    assert!(talk(&(head("kv/a", 1) + "x")).await.ends_with("(a=x)…"));
    assert!(talk(&head("kv/a", 1 << 20)).await.starts_with("HTTP/1.1 413"));
}

#[tokio::test(start_paused = true)]
async fn configured_headers_replace_others_but_cannot_break_a_response() {
    let headers = [
        ("VARY", "Origin"),
        ("x-API-é", "1"),
        ("x-API-2", "é"),
        ("A", "\r\n"),
        ("Content-Length", "1"),
    ];
    let headers = headers.map(|it| (it.0.to_owned(), it.1.to_owned())).into();
    let text = talk_to(Api { headers, date: true, ..echo() }, 99, GET).await.replace("\r\n", "|");
    let (start, date) = text.strip_suffix("||…").unwrap().split_once("|Date: ").unwrap();
    assert!(
        start.contains("|Vary: Origin|")
            && start.ends_with("|X-Consul-Lastcontact: 0|X-Api-2: é|Content-Length: 0"),
        "{text}"
    );
    assert!(!start.contains("Accept-Encoding"), "{text}");
    assert!(date.ends_with(" GMT"), "{date}");
}

#[tokio::test(start_paused = true)]
async fn a_waiting_request_is_cancelled_when_its_client_goes_and_answered_when_the_server_stops() {
    for stops in [false, true] {
        let (api, mut queue) = api(&Store::default());
        let (mut stream, stop) = open(api, 999, ());
        stream.write_all(b"GET /v1/kv/a?index=9 HTTP/1.1\r\n\r\n").await.unwrap();
        let Some(ToAgent::Request { mut client, .. }) = queue.recv().await else { panic!() };
        if stops {
            stop.send_replace(true);
            client.send(Ok(Response::empty(304).into())).unwrap();
            assert!(response(&mut stream).await.ends_with("\r\nConnection: close\r\n\r\n"));
            assert_eq!(response(&mut stream).await, "");
        } else {
            stream.write_all(b"\r\n").await.unwrap();
            drop(stream);
            timeout(Duration::from_secs(1), client.closed()).await.unwrap();
        }
    }
    let (mut begun, stop) = open(echo(), 999, ());
    begun.write_all(b"GET / HT").await.unwrap();
    sleep(Duration::from_secs(1)).await;
    stop.send_replace(true);
    begun.write_all(b"TP/1.1\r\n\r\n").await.unwrap();
    assert!(response(&mut begun).await.starts_with("HTTP/1.1 200"));

    let (mut idle, stop) = open(echo(), 999, ());
    sleep(Duration::from_secs(1)).await;
    stop.send_replace(true);
    assert_eq!(timeout(Duration::from_secs(1), response(&mut idle)).await.unwrap(), "");
}

#[tokio::test(start_paused = true)]
async fn the_budget_has_a_long_head_until_its_response() {
    let api = echo();
    let (budget, mut client) = (api.agent.budget().clone(), open(api, 999, ()).0);
    let head = format!("GET / HTTP/1.1\r\nA: {}", "b".repeat(100_000));
    client.write_all(head.as_bytes()).await.unwrap();
    assert!(200_000 < used_after(1, &budget, Purpose::Connections).await);
    client.write_all(b"\r\n\r\n").await.unwrap();
    assert!(response(&mut client).await.starts_with("HTTP/1.1 200"));
    assert_eq!(used_after(1, &budget, Purpose::Connections).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_reader_keeps_its_connection_until_it_has_stalled_for_five_minutes() {
    let api = echo();
    let (budget, mut client) = (api.agent.budget().clone(), open(api, 999, ()).0);
    client.write_all(b"GET /v1/kv/long/0 HTTP/1.1\r\n\r\n").await.unwrap();
    for _ in 0..2 {
        assert_eq!(used_after(299, &budget, Purpose::Connections).await, CONNECTION_LEN);
        response(&mut client).await;
    }
    assert_eq!(used_after(301, &budget, Purpose::Connections).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_has_ended_its_input_gets_the_answers_that_need_no_wait() {
    for (room, coding) in [(999, "identity"), (8 << 20, "identity"), (8 << 20, "gzip")] {
        let (mut client, mut answers) = (open(echo(), room, ()).0, Vec::new());
        let list = format!("GET /v1/kv/?recurse HTTP/1.1\r\nAccept-Encoding: {coding}\r\n\r\n");
        client.write_all(&[GET, list.as_bytes()].concat()).await.unwrap();
        client.shutdown().await.unwrap();
        sleep(Duration::from_secs(1)).await;
        client.read_to_end(&mut answers).await.unwrap();
        assert!(answers.starts_with(b"HTTP/1.1 404") && answers.ends_with(b"\r\n0\r\n\r\n"));
    }
}

#[tokio::test(start_paused = true)]
async fn the_end_of_the_input_cancels_only_a_request_that_waits_for_long() {
    let lock = "acquire=00000000-0000-0000-0000-000000000001";
    let queued = &*format!("{lock}&queue=1m");
    for (query, millis, is_answered) in
        [("", 3_000, true), (lock, 3_000, true), (queued, 400, true), (queued, 600, false)]
    {
        let (api, mut queue) = api(&Store::default());
        let (mut client, mut answer) = (open(api, 999, ()).0, String::new());
        let request = format!("PUT /v1/kv/a?{query} HTTP/1.1\r\nContent-Length: 1\r\n\r\nb");
        client.write_all(request.as_bytes()).await.unwrap();
        client.shutdown().await.unwrap();
        let Some(ToAgent::Request { client: reply, .. }) = queue.recv().await else {
            panic!("the agent has got no request");
        };
        sleep(Duration::from_millis(millis)).await;
        _ = reply.send(Ok(Response::text(200, "true").into()));
        client.read_to_string(&mut answer).await.unwrap();
        assert_eq!(answer.ends_with("true"), is_answered, "{query}: {answer}");
    }
}

/// Sends a write and further bytes. Returns the client, the agent's queue, and the means to reply.
async fn begin_write(
    more: &str,
) -> (DuplexStream, mpsc::UnboundedReceiver<ToAgent>, crate::handle::Client) {
    let (api, mut queue) = api(&Store::default());
    let mut client = open(api, 8 << 20, ()).0;
    client.write_all(format!("{WRITE}{more}").as_bytes()).await.unwrap();
    let reply = next_request(&mut queue).await;
    (client, queue, reply)
}

const WRITE: &str = "PUT /v1/kv/a HTTP/1.1\r\nContent-Length: 1\r\n\r\nb";

/// Waits for the next request to the agent, and returns the means to reply.
async fn next_request(queue: &mut mpsc::UnboundedReceiver<ToAgent>) -> crate::handle::Client {
    loop {
        if let ToAgent::Request { client, .. } = queue.recv().await.unwrap() {
            return client;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_closed_connection_ends_but_its_write_goes_on() {
    let write =
        |len| format!("PUT /v1/kv/b HTTP/1.1\r\nContent-Length: {len}\r\n\r\n{}", "b".repeat(len));
    let (long, many) = (write(400_000), write(1_000).repeat(500));
    for more in ["", "\r\n", "GET /v1/kv/a HTTP/1.1\r\n\r\n", &long, &long[..5_000], &many] {
        for (patience, end) in [(0, 110), (300, 305), (20_000, 20_005)] {
            let (api, mut queue) = api(&Store::default());
            let connection = Arc::new(());
            let mut client = open(api, 8 << 20, Arc::clone(&connection)).0;
            client.write_all(format!("{WRITE}{more}").as_bytes()).await.unwrap();
            let reply = next_request(&mut queue).await;
            sleep(Duration::from_millis(patience)).await;
            drop(client);
            sleep(Duration::from_millis(end - patience)).await;
            assert_eq!(
                Arc::strong_count(&connection),
                1,
                "{} more bytes, after {patience} ms",
                more.len()
            );
            reply.send(Err(Error::Superseded)).unwrap();
            sleep(Duration::from_secs(1)).await;
            assert!(queue.try_recv().is_err(), "the write or a further one is submitted");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_superseded_write_is_submitted_again_only_if_its_client_is_known_to_wait() {
    let (_client, mut queue, reply) = begin_write("").await;
    reply.send(Err(Error::Superseded)).unwrap();
    let Some(ToAgent::Request { order: WriteOrder::Any, .. }) = queue.recv().await else {
        panic!("the write is not submitted again");
    };

    let (mut client, _queue, reply) = begin_write("").await;
    client.shutdown().await.unwrap();
    sleep(Duration::from_millis(1)).await;
    reply.send(Err(Error::Superseded)).unwrap();
    let mut answer = String::new();
    client.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 500 ") && answer.contains("not executed"), "{answer}");
}

#[tokio::test(start_paused = true)]
async fn writes_without_a_client_have_a_limit_and_wait_for_the_upgrade_of_the_servers() {
    for (orders_writes, want) in [(true, 3), (false, 0)] {
        let (api, mut queue) = api(&Store::default());
        let api = Arc::new(api);
        api.agent.publish(View { orders_writes, ..View::clone(&api.agent.view()) });
        let room = &api.agent.shared().edge.abandoned_writes;
        room.forget_permits(room.available_permits() - 3 * (CONNECTION_LEN + 100));
        let mut replies = Vec::new();
        for _ in 0..5 {
            let mut client = open(Arc::clone(&api), 8 << 20, ()).0;
            client.write_all(WRITE.as_bytes()).await.unwrap();
            replies.push(next_request(&mut queue).await);
        }
        sleep(Duration::from_secs(1)).await;
        assert_eq!(replies.iter().filter(|it| !it.is_closed()).count(), want);
        drop(replies);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(room.available_permits(), 3 * (CONNECTION_LEN + 100));
    }
}

#[tokio::test(start_paused = true)]
async fn a_half_closed_client_gets_the_whole_response() {
    for (more, millis) in [("", 10), ("", 150), ("", 25_000), ("\n", 150)] {
        let (mut client, _queue, reply) = begin_write(more).await;
        client.shutdown().await.unwrap();
        sleep(Duration::from_millis(millis)).await;
        reply.send(Ok(Response::text(200, "true").into())).unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 200 OK\r\n") && answer.ends_with("true"), "{answer}");
    }
}

#[tokio::test(start_paused = true)]
async fn requests_that_were_read_ahead_are_answered_in_order() {
    let write =
        format!("PUT /v1/kv/b HTTP/1.1\r\nContent-Length: 50000\r\n\r\n{}", "b".repeat(50_000));
    let (mut client, mut queue, mut reply) = begin_write(&write.repeat(9)).await;
    client.shutdown().await.unwrap();
    for n in 0..10 {
        sleep(Duration::from_millis(300)).await;
        reply.send(Ok(Response::text(200, format!("<{n}>")).into())).unwrap();
        reply = loop {
            match queue.recv().await {
                Some(ToAgent::Request { client, .. }) => break client,
                Some(_) => {}
                None => break tokio::sync::oneshot::channel().0,
            }
        };
    }
    let mut answers = String::new();
    client.read_to_string(&mut answers).await.unwrap();
    let answers: Vec<_> = answers.split("HTTP/1.1 200 OK\r\n").skip(1).collect();
    assert_eq!(answers.len(), 10);
    assert!(
        answers.iter().enumerate().all(|(n, it)| it.ends_with(&format!("<{n}>"))),
        "{answers:?}"
    );
}
