//! Tests of questions that need recursors.

use std::sync::{Mutex, PoisonError};

use hickory_proto::rr::Record;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tribune_acl::Caller;
use tribune_api::dns::Recursors;

use super::*;
use crate::edge::dns::recursor::IN_PROGRESS_MAX;
use crate::edge::dns::{Recursion, Settings};

/// An agent that uses recursors.
struct Agent {
    snapshot: Snapshot,
    settings: Settings,
    recursion: Arc<Recursion>,
}

impl Source for Agent {
    fn view(&self, _: bool) -> Option<DnsView> {
        let snapshot = self.snapshot.clone();
        Some(DnsView { view: view_of(snapshot), now_unix: 0, caller: Caller::UNRESTRICTED })
    }

    fn config(&self) -> Arc<Config> {
        self.settings.get()
    }

    fn recursion(&self) -> Option<&Arc<Recursion>> {
        Some(&self.recursion)
    }
}

/// Returns the responses of a recursor to a question.
type Behaviour = fn(&Message) -> Vec<Message>;

/// A recursor that records its questions.
struct Recursor {
    addr: SocketAddr,
    questions: Arc<Mutex<Vec<Message>>>,
    _tasks: JoinSet<()>,
}

impl Recursor {
    async fn start(behaviour: Behaviour) -> Self {
        let (listener, socket) = loop {
            let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            if let Ok(listener) = TcpListener::bind(socket.local_addr().unwrap()).await {
                break (listener, socket);
            }
        };
        let addr = listener.local_addr().unwrap();
        let (questions, mut tasks) = (Arc::new(Mutex::new(Vec::new())), JoinSet::new());
        let answers = move |packet: &[u8], questions: &Mutex<Vec<Message>>| {
            let question = Message::from_vec(packet).unwrap();
            let answers = behaviour(&question).into_iter().map(|it| it.to_vec().unwrap());
            questions.lock().unwrap().push(question);
            answers.collect::<Vec<_>>()
        };
        let log = Arc::clone(&questions);
        tasks.spawn(async move {
            let mut packet = [0; 512];
            loop {
                let (len, from) = socket.recv_from(&mut packet).await.unwrap();
                for answer in answers(&packet[..len], &log) {
                    socket.send_to(&answer, from).await.unwrap();
                }
            }
        });
        let log = Arc::clone(&questions);
        tasks.spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                for answer in answers(&receive(&mut stream).await, &log) {
                    send(&mut stream, &answer).await;
                }
            }
        });
        Self { addr, questions, _tasks: tasks }
    }

    /// Returns the questions since the last call.
    fn take_questions(&self) -> Vec<Message> {
        std::mem::take(&mut self.questions.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

async fn receive(stream: &mut TcpStream) -> Vec<u8> {
    let mut packet = vec![0; stream.read_u16().await.unwrap().into()];
    stream.read_exact(&mut packet).await.unwrap();
    packet
}

async fn send(stream: &mut TcpStream, packet: &[u8]) {
    stream.write_u16(packet.len().try_into().unwrap()).await.unwrap();
    stream.write_all(packet).await.unwrap();
}

/// Answers every question. Names that start with `many.` have a hundred addresses, and other names have one.
fn answering(question: &Message) -> Vec<Message> {
    let mut answer = question.clone();
    answer.metadata.message_type = MessageType::Response;
    let query = &question.queries[0];
    let name = query.name();
    let count = if name.to_ascii().starts_with("many.") { 100 } else { 1 };
    for n in 1..=count {
        let data = if query.query_type() == RecordType::AAAA {
            RData::AAAA("2001:db8::9".parse().unwrap())
        } else {
            RData::A(Ipv4Addr::new(192, 0, 2, n).into())
        };
        answer.add_answer(Record::from_rdata(name.clone(), 30, data));
    }
    vec![answer]
}

fn failing(question: &Message) -> Vec<Message> {
    let mut answer = answering(question).remove(0);
    answer.metadata.response_code = ResponseCode::ServFail;
    vec![answer]
}

fn silent(_: &Message) -> Vec<Message> {
    Vec::new()
}

/// Sends three forged responses, each with one wrong property, and then the correct one.
fn answering_after_forged_responses(question: &Message) -> Vec<Message> {
    let correct = answering(question).remove(0);
    let mut forged = [correct.clone(), correct.clone(), correct.clone()];
    for response in &mut forged {
        response.answers[0].data = RData::A(Ipv4Addr::new(6, 6, 6, 6).into());
    }
    forged[0].metadata.id ^= 1;
    forged[1].queries[0].set_name(Name::from_ascii("evil.example.com.").unwrap());
    forged[2].metadata.message_type = MessageType::Query;
    [forged.to_vec(), vec![correct]].concat()
}

fn catalog() -> Snapshot {
    let mut store = Store::default();
    let records = [("web", "10.0.0.1"), ("ext", "host.example.com"), ("ext", "other.example.com.")];
    for ((service, address), index) in records.into_iter().zip(1..) {
        let service = Service { id: service.into(), name: service.into(), ..Service::default() };
        let registration = Registration {
            node: format!("n{index}"),
            address: address.into(),
            services: vec![service],
            ..Registration::default()
        };
        store.apply(Index(index), &Command::from(registration).into());
    }
    store.snapshot()
}

async fn start_with(settings: &Settings) -> Server {
    let (snapshot, settings) = (catalog(), settings.clone());
    serve(Arc::new(Agent { snapshot, settings, recursion: Arc::default() })).await
}

fn config(recursors: &[&Recursor]) -> Config {
    let addrs = recursors.iter().map(|it| it.addr).collect();
    let recursors = Recursors { addrs, timeout: Duration::from_millis(500), random: false };
    Config { recursors, ..Config::new("dc1") }
}

async fn start(recursors: &[&Recursor]) -> Server {
    start_with(&Settings::new(config(recursors))).await
}

async fn ask_over(server: &Server, question: &Message, transport: Transport) -> (Message, usize) {
    let (packet, addr) = (question.to_vec().unwrap(), server.local_addr());
    let answer = async {
        match transport {
            Transport::Udp => {
                let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
                socket.send_to(&packet, addr).await.unwrap();
                let mut answer = Vec::with_capacity(5_000);
                socket.recv_buf(&mut answer).await.unwrap();
                answer
            }
            Transport::Tcp => {
                let mut stream = TcpStream::connect(addr).await.unwrap();
                send(&mut stream, &packet).await;
                receive(&mut stream).await
            }
        }
    };
    // A loop of recursors takes a second of processor time. The timeouts that tests must not reach are a minute.
    let answer =
        timeout(Duration::from_secs(30), answer).await.expect("the server did not respond");
    (Message::from_vec(&answer).unwrap(), answer.len())
}

async fn ask(server: &Server, name: &str, kind: RecordType) -> Message {
    ask_over(server, &question(name, kind), Transport::Udp).await.0
}

fn records(message: &Message) -> Vec<String> {
    let mut records: Vec<_> = message.all_sections().map(ToString::to_string).collect();
    records.sort();
    records
}

#[tokio::test]
async fn questions_about_other_zones_go_to_recursors() {
    let recursor = Recursor::start(answering).await;
    let server = start(&[&recursor]).await;
    for transport in [Transport::Udp, Transport::Tcp] {
        for name in ["WWW.example.com.", "9.0.0.10.in-addr.arpa."] {
            let question = with_edns(question(name, RecordType::A), 1_232);
            let (answer, _) = ask_over(&server, &question, transport).await;
            assert_eq!((answer.metadata.id, &answer.queries), (0x1234, &question.queries));
            assert_eq!(records(&answer), [format!("{name} 30 IN A 192.0.2.1")]);
            assert!(answer.metadata.recursion_available && !answer.metadata.authoritative);
            let forwarded = recursor.take_questions().remove(0);
            assert_eq!((&forwarded.queries, &forwarded.edns), (&question.queries, &question.edns));
        }
    }
    let mut ids = BTreeSet::new();
    for _ in 0..10 {
        ask(&server, "example.com.", RecordType::A).await;
        ids.insert(recursor.take_questions()[0].metadata.id);
    }
    assert!(5 < ids.len(), "the ids are not random: {ids:?}");
}

#[tokio::test]
async fn questions_about_the_catalog_do_not_go_to_recursors() {
    let recursor = Recursor::start(answering).await;
    let server = start(&[&recursor]).await;
    let cases = [
        ("web.service.consul.", ResponseCode::NoError),
        ("no.service.consul.", ResponseCode::NXDomain),
        ("1.0.0.10.in-addr.arpa.", ResponseCode::NoError),
    ];
    for (name, want) in cases {
        let answer = ask(&server, name, RecordType::A).await;
        assert_eq!(answer.metadata.response_code, want, "{name}");
        assert!(answer.metadata.recursion_available, "{name}: recursion is not available");
    }
    assert_eq!(recursor.take_questions(), []);
}

#[tokio::test]
async fn the_agent_asks_the_next_recursor_when_one_fails() {
    let (failing, silent) = (Recursor::start(failing).await, Recursor::start(silent).await);
    let answering = Recursor::start(answering).await;
    let unreachable =
        Recursor { addr: ([127, 0, 0, 1], 1).into(), ..Recursor::start(self::silent).await };
    let server = start(&[&unreachable, &failing, &silent, &answering]).await;
    for transport in [Transport::Udp, Transport::Tcp] {
        let question = question("example.com.", RecordType::A);
        let (answer, _) = ask_over(&server, &question, transport).await;
        assert_eq!(records(&answer), ["example.com. 30 IN A 192.0.2.1"], "{transport:?}");
        assert_eq!(
            [
                failing.take_questions().len(),
                silent.take_questions().len(),
                answering.take_questions().len()
            ],
            [1; 3]
        );
    }

    let server = start(&[&failing, &silent]).await;
    let answer = ask(&server, "example.com.", RecordType::A).await;
    assert_eq!(answer.metadata.response_code, ResponseCode::ServFail);
    assert!(answer.metadata.recursion_available);
    assert_eq!(answer.queries, question("example.com.", RecordType::A).queries);
}

#[tokio::test]
async fn the_agent_asks_recursors_in_random_order_if_configured() {
    let recursors = [Recursor::start(answering).await, Recursor::start(answering).await];
    let mut config = config(&[&recursors[0], &recursors[1]]);
    config.recursors.random = true;
    let server = start_with(&Settings::new(config)).await;
    for _ in 0..40 {
        ask(&server, "example.com.", RecordType::A).await;
    }
    assert!(recursors.iter().all(|it| !it.take_questions().is_empty()));
}

#[tokio::test]
async fn responses_that_do_not_match_the_question_are_ignored() {
    let recursor = Recursor::start(answering_after_forged_responses).await;
    let server = start(&[&recursor]).await;
    let answer = ask(&server, "example.com.", RecordType::A).await;
    assert_eq!(records(&answer), ["example.com. 30 IN A 192.0.2.1"]);
}

#[tokio::test]
async fn a_long_response_is_truncated_to_the_length_that_the_client_accepts() {
    let recursor = Recursor::start(answering).await;
    let server = start(&[&recursor]).await;
    let plain = question("many.example.com.", RecordType::A);
    let cases = [
        (plain.clone(), Transport::Udp, 0, true),
        (with_edns(plain.clone(), 1_232), Transport::Udp, 0, true),
        (with_edns(plain.clone(), 4_096), Transport::Udp, 100, false),
        (plain, Transport::Tcp, 100, false),
    ];
    for (question, transport, count, truncated) in cases {
        let (answer, _) = ask_over(&server, &question, transport).await;
        assert_eq!((answer.answers.len(), answer.metadata.truncation), (count, truncated));
        assert_eq!(answer.edns, question.edns);
    }
}

#[tokio::test]
async fn names_are_not_compressed_if_compression_is_disabled() {
    let recursor = Recursor::start(answering).await;
    for (disable_compression, want) in [(false, 34 + 100 * 16), (true, 34 + 100 * 32)] {
        let config = Config { disable_compression, ..config(&[&recursor]) };
        let server = start_with(&Settings::new(config)).await;
        let question = question("many.example.com.", RecordType::A);
        let (answer, len) = ask_over(&server, &question, Transport::Tcp).await;
        assert_eq!((answer.answers.len(), len), (100, want));
    }
}

#[tokio::test]
async fn answers_include_the_addresses_of_hosts_in_other_zones() {
    let recursor = Recursor::start(answering).await;
    let server = start(&[&recursor]).await;
    let alias = "n2.node.consul. 0 IN CNAME host.example.com.";
    let answer = ask(&server, "n2.node.consul.", RecordType::A).await;
    assert_eq!(records(&answer), ["host.example.com. 30 IN A 192.0.2.1", alias]);
    assert!(answer.metadata.authoritative && answer.metadata.recursion_available);
    let answer = ask(&server, "n2.node.consul.", RecordType::AAAA).await;
    assert_eq!(records(&answer), ["host.example.com. 30 IN AAAA 2001:db8::9", alias]);
    let answer = ask(&server, "ext.service.consul.", RecordType::SRV).await;
    let want = [
        "ext.service.consul. 0 IN SRV 1 1 0 host.example.com.",
        "ext.service.consul. 0 IN SRV 1 1 0 other.example.com.",
        "host.example.com. 30 IN A 192.0.2.1",
        "other.example.com. 30 IN A 192.0.2.1",
    ];
    assert_eq!(records(&answer), want);

    let silent = Recursor::start(silent).await;
    let answer = ask(&start(&[&silent]).await, "n2.node.consul.", RecordType::A).await;
    assert_eq!(
        (answer.metadata.response_code, records(&answer)),
        (ResponseCode::NoError, vec![alias.to_owned()])
    );
}

#[tokio::test]
async fn an_agent_that_is_its_own_recursor_fails_at_once() {
    let settings = Settings::new(Config::new("dc1"));
    let server = start_with(&settings).await;
    // The client gives up long before this timeout.
    let (addrs, timeout) = (vec![server.local_addr(); 2], Duration::from_secs(600));
    let recursors = Recursors { addrs, timeout, ..Recursors::default() };
    settings.set(Config { recursors, ..Config::new("dc1") });
    for transport in [Transport::Udp, Transport::Tcp] {
        let question = question("example.com.", RecordType::A);
        let (answer, _) = ask_over(&server, &question, transport).await;
        assert_eq!(answer.metadata.response_code, ResponseCode::ServFail);
    }
}

#[tokio::test]
async fn agents_that_are_each_others_recursors_do_not_ask_in_a_loop() {
    let settings = [(); 3].map(|()| Settings::new(Config::new("dc1")));
    let mut servers = Vec::new();
    for settings in &settings {
        servers.push(start_with(settings).await);
    }
    let addrs: Vec<_> = servers.iter().map(Server::local_addr).collect();
    let timeout = Duration::from_secs(60);
    for settings in &settings {
        let recursors = Recursors { addrs: addrs.clone(), timeout, ..Recursors::default() };
        settings.set(Config { recursors, ..Config::new("dc1") });
    }
    let start_time = Instant::now();
    let answer = ask(&servers[0], "example.com.", RecordType::A).await;
    assert_eq!(answer.metadata.response_code, ResponseCode::ServFail);
    assert!(start_time.elapsed() < timeout, "an agent waited for a timeout");
}

#[tokio::test]
async fn other_questions_of_a_connection_do_not_wait_for_a_recursor() {
    let recursor = Recursor::start(silent).await;
    let server = start(&[&recursor]).await;
    let mut stream = TcpStream::connect(server.local_addr()).await.unwrap();
    for (name, id) in [("example.com.", 1), ("web.service.consul.", 2)] {
        let mut question = question(name, RecordType::A);
        question.metadata.id = id;
        send(&mut stream, &question.to_vec().unwrap()).await;
    }
    // A client that closes its sending side still receives the responses.
    stream.shutdown().await.unwrap();
    for (id, want) in [(2, ResponseCode::NoError), (1, ResponseCode::ServFail)] {
        let answer = Message::from_vec(&receive(&mut stream).await).unwrap();
        assert_eq!((answer.metadata.id, answer.metadata.response_code), (id, want));
    }
    assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test]
async fn local_questions_do_not_wait_for_recursors() {
    let recursor = Recursor::start(silent).await;
    let mut config = config(&[&recursor]);
    config.recursors.timeout = Duration::from_secs(60);
    let server = start_with(&Settings::new(config)).await;
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.connect(server.local_addr()).await.unwrap();
    let local = question("web.service.consul.", RecordType::A).to_vec().unwrap();
    // The last questions exceed the limit on questions in progress, and fail at once.
    let (mut answered, mut failed) = (0, 0);
    for count in 1..=IN_PROGRESS_MAX + 9 {
        let foreign = question(&format!("{count}.example.com."), RecordType::A);
        socket.send(&foreign.to_vec().unwrap()).await.unwrap();
        socket.send(&local).await.unwrap();
        while answered < count || failed < count.saturating_sub(IN_PROGRESS_MAX) {
            let mut answer = [0; 512];
            let len = timeout(Duration::from_secs(5), socket.recv(&mut answer)).await;
            match Message::from_vec(&answer[..len.unwrap().unwrap()]).unwrap().answers.len() {
                0 => failed += 1,
                _ => answered += 1,
            }
        }
    }
    assert_eq!((answered, failed), (IN_PROGRESS_MAX + 9, 9));
}

#[tokio::test]
async fn no_question_of_a_burst_fails_while_the_first_of_two_recursors_is_silent() {
    let recursors = [Recursor::start(silent).await, Recursor::start(answering).await];
    let (server, mut lookups) = (Arc::new(start(&recursors.each_ref()).await), JoinSet::new());
    for count in 0..IN_PROGRESS_MAX + 44 {
        let (server, name) = (Arc::clone(&server), format!("{count}.example.com."));
        lookups.spawn(async move { ask(&server, &name, RecordType::A).await });
        // A burst without pauses would overflow the buffers of the sockets.
        if count % 8 == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
    for answer in lookups.join_all().await {
        assert_eq!(answer.metadata.response_code, ResponseCode::NoError);
    }
}
