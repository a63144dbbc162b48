//! Real sockets and threads, with a protocol of one letter for each request. The response names its thread.

use std::io::{Read as _, Write as _};
use std::sync::mpsc;
use std::thread;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio::time::sleep;

use super::*;

struct Agent {
    edge: Runtime,
    /// With one worker, it stands for the agent's thread.
    own: Runtime,
    thread: Arc<AgentThread>,
}

impl Agent {
    fn start() -> Self {
        let runtime = |name: &str| {
            Builder::new_multi_thread().worker_threads(1).thread_name(name).enable_all().build()
        };
        let (edge, own) = (runtime("edge").unwrap(), runtime("agent").unwrap());
        let thread = Arc::new(own.block_on(async { AgentThread::current() }));
        Self { edge, own, thread }
    }

    fn connect(&self) -> std::net::TcpStream {
        let listener = self.edge.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        client.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let thread = Arc::clone(&self.thread);
        self.edge.spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            thread.run(stream, |socket| serve(socket, Arc::clone(&thread))).await;
        });
        client
    }
}

async fn serve(mut socket: Socket, agent: Arc<AgentThread>) {
    while let Ok(request) = socket.read_u8().await {
        if let Some(relay) = agent.begin(|| request != LONG).await {
            if request == SLOW {
                let timer = sleep(Duration::from_millis(300));
                socket.write_all(&thread_letter()).await.unwrap();
                timer.await;
            }
            // A real request waits for its server here.
            tokio::task::yield_now().await;
            relay.finish(request == LONG_RESPONSE).await;
        }
        socket.write_all(&thread_letter()).await.unwrap();
    }
}

fn thread_letter() -> [u8; 1] {
    [thread::current().name().unwrap().as_bytes()[0]]
}

fn receive(client: &mut std::net::TcpStream) -> u8 {
    let mut letter = [0];
    client.read_exact(&mut letter).unwrap();
    letter[0]
}

fn ask(client: &mut std::net::TcpStream, request: u8) -> u8 {
    client.write_all(&[request]).unwrap();
    receive(client)
}

fn connect_to_agent_thread(agent: &Agent) -> std::net::TcpStream {
    let mut client = agent.connect();
    assert_eq!([RELAYED; 3].map(|it| ask(&mut client, it)), [EDGE, EDGE, AGENT]);
    client
}

#[test]
fn a_connection_moves_after_relayed_requests_and_returns_before_long_work() {
    let agent = Agent::start();
    let mut client = connect_to_agent_thread(&agent);
    for long in [LONG, LONG_RESPONSE].repeat(50) {
        let requests = [long, RELAYED, long, RELAYED, RELAYED, RELAYED];
        assert_eq!(requests.map(|it| ask(&mut client, it)), [EDGE, EDGE, EDGE, EDGE, EDGE, AGENT]);
    }
}

#[test]
fn a_moved_connection_needs_no_thread_of_the_edge() {
    let agent = Agent::start();
    let mut client = connect_to_agent_thread(&agent);
    let _blocked = block(&agent.edge);
    assert_eq!([RELAYED; 3].map(|it| ask(&mut client, it)), [AGENT; 3]);
}

#[test]
fn connections_stay_at_the_edge_during_and_just_after_a_load() {
    let agent = Agent::start();
    let mut client = connect_to_agent_thread(&agent);
    let load = [(); RELAYS_MAX].map(|()| agent.edge.block_on(agent.thread.begin(|| true)).unwrap());
    assert_eq!([RELAYED; 4].map(|it| ask(&mut client, it)), [EDGE; 4]);
    drop(load);
    assert_eq!([RELAYED; 4].map(|it| ask(&mut client, it)), [EDGE; 4]);

    thread::sleep(Duration::from_secs(BUSY_SECONDS));
    assert_eq!([RELAYED; 3].map(|it| ask(&mut client, it)), [EDGE, EDGE, AGENT]);
}

#[test]
fn further_connections_stay_at_the_edge_until_one_returns() {
    let agent = Agent::start();
    let _taken = agent.thread.permits.try_acquire_many(CONNECTIONS_MAX as u32 - 1).unwrap();
    let (mut last, mut further) = (connect_to_agent_thread(&agent), agent.connect());
    assert_eq!([RELAYED; 4].map(|it| ask(&mut further, it)), [EDGE; 4]);
    assert_eq!(ask(&mut last, LONG), EDGE);
    // A connection can move when it waits, which may be within a request.
    ask(&mut further, RELAYED);
    assert_eq!(ask(&mut further, RELAYED), AGENT);
}

#[test]
fn a_request_gets_its_response_after_the_agent_has_stopped() {
    let agent = Agent::start();
    let mut client = connect_to_agent_thread(&agent);
    assert_eq!(ask(&mut client, SLOW), AGENT);
    drop(agent.own);
    receive(&mut client);
    assert_eq!([RELAYED; 5].map(|it| ask(&mut client, it)), [EDGE; 5]);
}

#[test]
fn a_connection_returns_from_a_thread_that_hangs() {
    let agent = Agent::start();
    let mut client = connect_to_agent_thread(&agent);
    let blocked = block(&agent.own);
    assert_eq!(ask(&mut client, LONG), EDGE);
    drop(blocked);
    assert_eq!([RELAYED; 3].map(|it| ask(&mut client, it)), [EDGE, EDGE, AGENT]);
}

/// Blocks the only worker of a runtime until the result is dropped.
fn block(runtime: &Runtime) -> mpsc::SyncSender<()> {
    let (sender, receiver) = mpsc::sync_channel(0);
    runtime.spawn(async move { while receiver.recv().is_ok() {} });
    sender.send(()).unwrap();
    sender
}

const RELAYED: u8 = b'r';
const LONG: u8 = b'l';
const LONG_RESPONSE: u8 = b'b';
/// A relayed request that has two responses, with a timer between them.
const SLOW: u8 = b's';

const EDGE: u8 = b'e';
const AGENT: u8 = b'a';
