//! Tests of all kinds of checks, with real programs and with sockets on the loopback interface.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::JoinHandle;
use tribune_local::definition::Tls;

use super::*;
use crate::tls::tests::Authority;

/// Calls [`super::run`] with the system's certificate authorities.
async fn run(spec: &CheckSpec, timeout: Duration) -> CheckOutcome {
    super::run(&Connector::default(), spec, timeout).await
}

/// Starts a server that sends the next of `responses` to each connection. Returns its address, and a task
/// that returns the received requests.
async fn server(responses: Vec<String>) -> (String, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let task = tokio::spawn(async move {
        let mut requests = Vec::new();
        for response in responses {
            let (mut stream, _) = listener.accept().await.unwrap();
            requests.push(read_request(&mut stream).await);
            stream.write_all(response.as_bytes()).await.unwrap();
        }
        requests
    });
    (address, task)
}

/// Starts a server that sends `response` once, and then keeps the connection open. Returns its address.
async fn start_stalling_server(response: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        read_request(&mut stream).await;
        stream.write_all(response.as_bytes()).await.unwrap();
        std::future::pending::<()>().await;
    });
    address
}

/// Reads a complete request.
async fn read_request(stream: &mut TcpStream) -> String {
    let mut request = Vec::new();
    while !is_complete(&request) {
        assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0, "the request is incomplete");
    }
    String::from_utf8(request).unwrap()
}

/// Returns whether `request` has as many bytes as its head announces.
fn is_complete(request: &[u8]) -> bool {
    let text = str::from_utf8(request).unwrap().to_ascii_lowercase();
    let Some((head, body)) = text.split_once("\r\n\r\n") else { return false };
    let len = head.lines().find_map(|it| it.strip_prefix("content-length: "));
    len.map_or(0, |it| it.parse().unwrap()) <= body.len()
}

fn response(head: &str, body: &str) -> String {
    format!("HTTP/1.1 {head}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

fn http(url: &str) -> CheckSpec {
    CheckSpec::Http {
        url: url.to_owned(),
        method: "GET".into(),
        headers: Vec::new(),
        body: String::new(),
        follow_redirects: true,
        tls: Tls::default(),
        output_max: 64,
    }
}

fn script(args: &[&str]) -> CheckSpec {
    CheckSpec::Script { args: args.iter().map(|it| (*it).to_owned()).collect(), output_max: 64 }
}

/// The timeout of checks that should end earlier.
const TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test]
async fn the_status_of_a_response_determines_the_status_of_the_check() {
    let cases = [
        ("200 OK", Status::Passing),
        ("299 Custom", Status::Passing),
        ("429 Too Many Requests", Status::Warning),
        ("404 Not Found", Status::Critical),
        ("500 Internal Server Error", Status::Critical),
    ];
    for (head, status) in cases {
        let (address, task) = server(vec![response(head, "hi")]).await;
        let url = format!("http://{address}/health?x=1");
        let outcome = run(&http(&url), TIMEOUT).await;
        let output = format!("HTTP GET {url}: {head} Output: hi");
        assert_eq!(outcome, CheckOutcome { status, output });
        let request = task.await.unwrap().remove(0);
        assert!(request.starts_with("GET /health?x=1 HTTP/1.1\r\n"), "{request}");
        for field in [
            &format!("Host: {address}"),
            "User-Agent: Consul Health Check",
            "Accept: text/plain, text/*, */*",
            "Connection: close",
        ] {
            assert!(request.contains(&format!("{field}\r\n")), "{field} in {request}");
        }
    }
}

#[tokio::test]
async fn a_request_has_the_method_headers_and_body_of_the_check() {
    let (address, task) = server(vec![response("200 OK", "")]).await;
    let mut spec = http(&format!("http://user:word@{address}/"));
    let CheckSpec::Http { method, headers, body, .. } = &mut spec else { unreachable!() };
    *method = "PUT".into();
    *body = "ping".into();
    let pairs = [("X-A", "1"), ("X-A", "Zürich"), ("Host", "web"), ("User-Agent", "mine")];
    *headers = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
    assert_eq!(run(&spec, TIMEOUT).await.status, Status::Passing);

    let request = task.await.unwrap().remove(0);
    assert!(
        request.starts_with("PUT / HTTP/1.1\r\n") && request.ends_with("\r\n\r\nping"),
        "{request}"
    );
    for field in ["Host: web", "User-Agent: mine", "X-A: 1", "X-A: Zürich", "Content-Length: 4"] {
        assert!(request.contains(&format!("{field}\r\n")), "{field} in {request}");
    }
    assert!(request.contains("Authorization: Basic dXNlcjp3b3Jk\r\n"), "{request}");
}

#[tokio::test]
async fn a_long_response_body_is_truncated() {
    let (address, task) = server(vec![response("200 OK", &"x".repeat(100_000))]).await;
    let outcome = run(&http(&format!("http://{address}/")), TIMEOUT).await;
    assert!(outcome.output.ends_with(&format!("Output: {}", "x".repeat(64))), "{}", outcome.output);
    task.abort();
}

#[tokio::test]
async fn redirections_are_followed_unless_disabled() {
    let redirect =
        "HTTP/1.1 302 Found\r\nLocation: /target\r\nContent-Length: 0\r\n\r\n".to_owned();
    let (address, task) = server(vec![redirect.clone(), response("200 OK", "found")]).await;
    let url = format!("http://{address}/here");
    let outcome = run(&http(&url), TIMEOUT).await;
    assert_eq!(outcome.output, format!("HTTP GET {url}: 200 OK Output: found"));
    assert!(task.await.unwrap()[1].starts_with("GET /target "));

    let (address, _task) = server(vec![redirect.clone()]).await;
    let mut spec = http(&format!("http://{address}/here"));
    let CheckSpec::Http { follow_redirects, .. } = &mut spec else { unreachable!() };
    *follow_redirects = false;
    assert_eq!(run(&spec, TIMEOUT).await.status, Status::Critical);

    let (address, _task) = server(vec![redirect; 10]).await;
    let outcome = run(&http(&format!("http://{address}/here")), TIMEOUT).await;
    assert_eq!(outcome.output, r#"Get "/target": stopped after 10 redirects"#);
}

#[tokio::test]
async fn a_redirection_to_another_host_does_not_forward_secrets() {
    let (target, task) = server(vec![response("200 OK", "")]).await;
    let redirect =
        format!("HTTP/1.1 307 X\r\nLocation: http://{target}/\r\nContent-Length: 0\r\n\r\n");
    let (here, _task) = server(vec![redirect]).await;
    let mut spec = http(&format!("http://user:word@{here}/"));
    let CheckSpec::Http { headers, method, body, .. } = &mut spec else { unreachable!() };
    *headers = vec![("Cookie".into(), "secret".into()), ("X-A".into(), "1".into())];
    *method = "POST".into();
    *body = "ping".into();
    assert_eq!(run(&spec, TIMEOUT).await.status, Status::Passing);
    let request = task.await.unwrap().remove(0);
    assert!(request.starts_with("POST / ") && request.ends_with("ping"), "{request}");
    assert!(
        request.contains("X-A: 1\r\n") && request.contains(&format!("Host: {target}\r\n")),
        "{request}"
    );
    assert!(!request.contains("Cookie") && !request.contains("Authorization"), "{request}");
}

#[tokio::test]
async fn an_https_check_uses_its_own_tls_settings() {
    let authority = Authority::new("check");
    let address = authority.serve("web.local", "HTTP/1.1 200 OK\r\n\r\nhi", false).await;
    let url = format!("https://{address}/");
    let check = |tls: Tls| {
        let mut spec = http(&url);
        let CheckSpec::Http { tls: wanted, .. } = &mut spec else { unreachable!() };
        *wanted = tls;
        spec
    };
    let unknown = format!("Get \"{url}\": x509: certificate signed by unknown authority");
    assert_eq!(run(&check(Tls::default()), TIMEOUT).await, critical(unknown));
    let passed = passing(format!("HTTP GET {url}: 200 OK Output: hi"));
    let skip = Tls { skip_verify: true, ..Tls::default() };
    assert_eq!(run(&check(skip.clone()), TIMEOUT).await, passed);
    let connector = Connector::new(&authority.files(None)).unwrap();
    let named = Tls { server_name: "web.local".into(), ..Tls::default() };
    assert_eq!(super::run(&connector, &check(named), TIMEOUT).await, passed);

    let tcp = |tls| CheckSpec::Tcp { address: address.clone(), tls };
    assert_eq!(run(&tcp(Some(skip)), TIMEOUT).await.status, Status::Passing);
    assert_eq!(run(&tcp(Some(Tls::default())), TIMEOUT).await.status, Status::Critical);
}

/// Returns an address without a listener. Other processes may use its port later.
async fn unused_address() -> String {
    TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().to_string()
}

#[tokio::test]
async fn a_check_that_cannot_connect_is_critical_and_gives_the_reason() {
    let unused = unused_address().await;
    let refused = format!("dial tcp {unused}: connect: connection refused");
    let cases = [
        (format!("http://{unused}/"), format!("Get \"http://{unused}/\": {refused}")),
        ("nope".into(), r#"Get "nope": unsupported protocol scheme """#.into()),
        ("zz://a/".into(), r#"Get "zz://a/": unsupported protocol scheme "zz""#.into()),
    ];
    for (url, output) in cases {
        assert_eq!(run(&http(&url), TIMEOUT).await, critical(output));
    }
}

#[tokio::test]
async fn an_http_check_without_a_response_is_critical() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let outcome = run(&http(&url), Duration::from_millis(50)).await;
    assert_eq!(outcome.status, Status::Critical);
    assert!(outcome.output.contains("deadline exceeded"), "{}", outcome.output);
}

#[tokio::test]
async fn an_http_check_with_a_malformed_response_is_critical() {
    for broken in ["", "nonsense\r\n\r\n", "HTTP/1.1 abc\r\n\r\n"] {
        let (address, _task) = server(vec![broken.to_owned()]).await;
        let outcome = run(&http(&format!("http://{address}/")), TIMEOUT).await;
        assert_eq!(outcome.status, Status::Critical, "{broken:?}");
    }
    // The status is valid, so the check passes although the body is incomplete.
    let cut = "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\ncut".to_owned();
    let (address, _task) = server(vec![cut]).await;
    let outcome = run(&http(&format!("http://{address}/")), TIMEOUT).await;
    assert!(outcome.output.ends_with("200 OK Output: cut"), "{}", outcome.output);
}

#[tokio::test]
async fn a_careless_response_passes() {
    let many: String = (0..120).map(|it| format!("X-{it}: a\r\n")).collect();
    for headers in ["X-A: a\r\n b\r\n", "X-A : a\r\n", "X A: a\r\n", &many] {
        for status in ["200 OK", " 200 OK", "200"] {
            let (address, _task) =
                server(vec![format!("HTTP/1.1 {status}\r\n{headers}\r\n ok")]).await;
            let outcome = run(&http(&format!("http://{address}/")), TIMEOUT).await;
            assert!(
                outcome.status == Status::Passing && outcome.output.ends_with(":  ok"),
                "{outcome:?}"
            );
        }
    }
}

#[tokio::test]
async fn a_server_may_answer_before_it_reads() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            _ = std::io::Write::write_all(&mut stream.unwrap(), response("200 OK", "").as_bytes());
        }
    });
    for _ in 0..200 {
        let outcome = run(&http(&format!("http://:{port}/")), TIMEOUT).await;
        assert_eq!(outcome.status, Status::Passing, "{outcome:?}");
    }
    let tcp = CheckSpec::Tcp { address: format!(":{port}"), tls: None };
    assert_eq!(run(&tcp, TIMEOUT).await.status, Status::Passing);
}

#[tokio::test]
async fn a_post_without_a_body_has_a_length_and_a_location_is_encoded() {
    let moved = "HTTP/1.1 307 X\r\nLocation: ../my é\r\nContent-Length: 0\r\n\r\n".to_owned();
    let (address, task) = server(vec![moved, response("200 OK", "")]).await;
    let mut spec = http(&format!("http://{address}/a/b/x"));
    let CheckSpec::Http { method, .. } = &mut spec else { unreachable!() };
    *method = "POST".into();
    assert_eq!(run(&spec, TIMEOUT).await.status, Status::Passing);
    let request = task.await.unwrap().remove(1);
    assert!(
        request.starts_with("POST /a/my%20%C3%A9 ") && request.contains("Content-Length: 0\r\n"),
        "{request}"
    );
}

#[tokio::test]
async fn a_body_that_exceeds_the_timeout_does_not_change_the_status() {
    let cases = [
        ("Content-Length: 9\r\n\r\ndata", "200 OK", Status::Passing, "data"),
        ("Transfer-Encoding: chunked\r\n\r\n4\r\ndata\r\n", "429 T", Status::Warning, "data"),
        ("Content-Length: 9\r\n\r\n", "500 No", Status::Critical, ""),
    ];
    let [a, b, c] = cases.map(|(rest, head, status, body)| async move {
        let url = format!(
            "http://{}/",
            start_stalling_server(format!("HTTP/1.1 {head}\r\n{rest}")).await
        );
        let output = format!("HTTP GET {url}: {head} Output: {body}");
        let outcome = run(&http(&url), Duration::from_secs(1)).await;
        assert_eq!(outcome, CheckOutcome { status, output });
    });
    tokio::join!(a, b, c);
}

#[tokio::test]
async fn an_endless_body_is_read_only_up_to_the_output_limit() {
    let endless = format!("HTTP/1.1 200 OK\r\n\r\n{}", "x".repeat(65));
    let url = format!("http://{}/", start_stalling_server(endless).await);
    let outcome = tokio::time::timeout(TIMEOUT, run(&http(&url), TIMEOUT * 10)).await;
    assert_eq!(outcome.expect("the check waited for the rest of the body").status, Status::Passing);
}

#[tokio::test]
async fn a_check_does_not_wait_for_the_body_of_a_redirection() {
    let (target, _task) = server(vec![response("200 OK", "found")]).await;
    let redirect =
        format!("HTTP/1.1 302 X\r\nLocation: http://{target}/\r\nContent-Length: 9\r\n\r\n");
    let url = format!("http://{}/", start_stalling_server(redirect).await);
    let outcome = tokio::time::timeout(TIMEOUT, run(&http(&url), TIMEOUT * 10)).await;
    assert_eq!(
        outcome.expect("the check waited for the body of the redirection").output,
        format!("HTTP GET {url}: 200 OK Output: found")
    );
}

#[tokio::test]
async fn a_tcp_check_passes_if_it_can_connect() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let tcp = |address: &str| CheckSpec::Tcp { address: address.to_owned(), tls: None };
    let outcome = run(&tcp(&address), TIMEOUT).await;
    assert_eq!(outcome, passing(format!("TCP connect {address}: Success")));

    let name = format!("localhost:{}", listener.local_addr().unwrap().port());
    assert_eq!(run(&tcp(&name), TIMEOUT).await.status, Status::Passing);

    let unused = unused_address().await;
    let refused = format!("dial tcp {unused}: connect: connection refused");
    assert_eq!(run(&tcp(&unused), TIMEOUT).await, critical(refused));
    let missing = "dial tcp: address 127.0.0.1: missing port in address";
    assert_eq!(run(&tcp("127.0.0.1"), TIMEOUT).await, critical(missing.into()));
}

#[tokio::test]
async fn a_udp_check_passes_unless_the_packet_is_refused() {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap().to_string();
    let udp = |address: &str| CheckSpec::Udp { address: address.to_owned() };
    let outcome = run(&udp(&address), Duration::from_millis(50)).await;
    assert_eq!(outcome.status, Status::Passing);
    drop(socket);
    assert_eq!(run(&udp(&address), TIMEOUT).await.status, Status::Critical);
}

#[tokio::test]
async fn the_exit_code_of_a_program_determines_the_status() {
    let cases = [
        ("echo hi; echo err >&2", Status::Passing, "hi\nerr\n"),
        ("echo hi; exit 1", Status::Warning, "hi\n"),
        ("exit 2", Status::Critical, ""),
        ("kill -9 $$", Status::Critical, ""),
    ];
    for (line, status, output) in cases {
        let outcome = run(&script(&["sh", "-c", line]), TIMEOUT).await;
        assert_eq!(outcome, CheckOutcome { status, output: output.into() }, "{line}");
    }
}

#[tokio::test]
async fn a_script_check_without_its_program_is_critical() {
    let cases = [
        ("/no/such", "fork/exec /no/such: no such file or directory"),
        ("no-such-program", r#"exec: "no-such-program": executable file not found in $PATH"#),
    ];
    for (program, output) in cases {
        assert_eq!(run(&script(&[program]), TIMEOUT).await, critical(output.into()));
    }
    assert_eq!(run(&script(&[]), TIMEOUT).await.status, Status::Critical);
}

#[tokio::test]
async fn a_script_check_keeps_the_end_of_a_long_output() {
    let outcome = run(&script(&["sh", "-c", "seq 1000"]), TIMEOUT).await;
    assert_eq!(outcome.status, Status::Passing);
    assert!(outcome.output.starts_with("Captured 64 of 3893 bytes\n...\n"), "{}", outcome.output);
    assert!(outcome.output.ends_with("\n999\n1000\n"), "{}", outcome.output);
}

#[tokio::test]
async fn a_program_is_killed_with_its_children_after_the_timeout() {
    // The child process of the shell keeps the writer of the pipe open until it ends.
    let (reader, writer) = std::io::pipe().unwrap();
    let fd = std::os::fd::OwnedFd::from(writer);
    let path = format!("/proc/{}/fd/{}", std::process::id(), std::os::fd::AsRawFd::as_raw_fd(&fd));
    let line = format!("sleep 1000 9>{path} & echo started; wait");
    let outcome = run(&script(&["sh", "-c", &line]), Duration::from_secs(1)).await;
    assert_eq!(outcome, critical("Timed out (1s) running check\n\nstarted\n".into()));
    drop(fd);
    let mut reader = tokio::net::unix::pipe::Receiver::from_owned_fd(reader.into()).unwrap();
    let end = tokio::time::timeout(TIMEOUT, reader.read_u8())
        .await
        .expect("the child process of the shell still runs");
    assert_eq!(end.unwrap_err().kind(), std::io::ErrorKind::UnexpectedEof);
}

#[tokio::test]
async fn a_check_does_not_wait_for_a_daemon_that_its_program_started() {
    let line = "sleep 1000 & echo $!";
    let outcome = run(&script(&["sh", "-c", line]), TIMEOUT).await;
    assert_eq!(outcome.status, Status::Passing);
    let daemon = outcome.output.trim();
    // The check has not killed the daemon, so this `kill` succeeds.
    let killed = run(&script(&["sh", "-c", &format!("kill {daemon}")]), TIMEOUT).await;
    assert_eq!(killed.status, Status::Passing, "{killed:?}");
}

/// Starts an HTTP/2 server for one connection. It answers a gRPC call about `db` with these statuses.
async fn grpc_server(call_status: u16, serving_status: u8) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        let mut connection =
            h2::server::handshake(listener.accept().await.unwrap().0).await.unwrap();
        let Some(Ok((mut request, mut respond))) = connection.accept().await else { return };
        tokio::spawn(async move { connection.accept().await });
        assert_eq!(request.uri().path(), "/grpc.health.v1.Health/Check");
        assert_eq!(request.body_mut().data().await.unwrap().unwrap(), "\0\0\0\0\x04\n\x02db");
        let mut stream = respond.send_response(Default::default(), false).unwrap();
        stream.send_data(vec![0, 0, 0, 0, 2, 8, serving_status].into(), false).unwrap();
        let mut trailers = hyper::HeaderMap::new();
        trailers.insert("grpc-status", call_status.into());
        stream.send_trailers(trailers).unwrap();
    });
    address
}

#[tokio::test]
async fn a_grpc_check_passes_only_if_the_call_succeeds_and_the_service_serves() {
    let cases = [
        (0, 1, Status::Passing, "success"),
        (0, 2, Status::Critical, "serving status: NOT_SERVING"),
        (5, 1, Status::Critical, "the server does not know this service"),
    ];
    for (call_status, serving_status, status, text) in cases {
        let target = grpc_server(call_status, serving_status).await + "/db";
        let want = CheckOutcome { status, output: format!("gRPC check {target}: {text}") };
        assert_eq!(run(&CheckSpec::Grpc { target, tls: None }, TIMEOUT).await, want);
    }
}

#[tokio::test]
async fn an_http2_ping_needs_an_acknowledgement() {
    let ping = |address| CheckSpec::H2Ping { address, tls: None };
    assert_eq!(run(&ping(grpc_server(0, 1).await), TIMEOUT).await.status, Status::Passing);
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let ping = ping(silent.local_addr().unwrap().to_string());
    assert_eq!(run(&ping, Duration::from_millis(50)).await.status, Status::Critical);
}

#[tokio::test]
async fn the_name_of_an_os_service_is_never_an_option() {
    let spec = CheckSpec::OsService { name: "--version".into() };
    assert_eq!(run(&spec, TIMEOUT).await.status, Status::Critical);
}
