//! Connections with certificates and gossip keys.

use tribune_core::rpc::Role;

use super::*;
use crate::gossip::{Guard, Key, Keyring, Strictness};
use crate::tls::handshake_tests::{anonymous, issued, node, revoking, subject, valid};
use crate::tls::issue::Subject;
use crate::tls::{AgentTls, Material, Settings};

/// Agent 1, which calls agent 2.
struct Pair {
    pool: Pool<TokioNet>,
    dialer: Rpc,
    results: Results,
    listener: Listener,
}

impl Pair {
    async fn start(dialer: AgentTls, listener: AgentTls) -> Self {
        let limits =
            Limits { silence_max: WAIT_MAX, agent_frame_len_max: 1_000, ..Limits::default() };
        let (pool, rpc, results) = pool(limits);
        let this = Self { pool, dialer: rpc, results, listener: Listener::start(limits).await };
        this.dialer.set_tls(dialer);
        this.listener.rpc.set_tls(listener);
        this
    }

    /// Sends a call. Returns the role in which it arrives, or its error.
    async fn call(&mut self, frame: &Frame) -> Result<Role, RpcError> {
        self.pool.send(&self.listener.address(), frame.channel().unwrap(), frame);
        loop {
            tokio::select! {
                biased;
                received = self.listener.next() => if let Received::Frames { peer, responses, .. } = received {
                    self.listener.responses = Some(responses);
                    return Ok(peer.role);
                },
                (_, result) = result(&mut self.results) => return Err(result.unwrap_err()),
            }
        }
    }
}

/// The settings after a step of the migration to TLS. Step 0 has no certificates.
fn step(n: u8, material: &Material) -> AgentTls {
    let settings = Settings {
        verify_outgoing: 2 <= n,
        verify_server_hostname: 2 <= n,
        verify_incoming: 3 <= n,
        ..Settings::default()
    };
    if n == 0 { AgentTls::default() } else { AgentTls::new(&settings, material, "consul").unwrap() }
}

#[tokio::test]
async fn servers_that_are_one_step_of_the_migration_apart_reach_each_other() {
    let (plain, tls, unsent) = (Ok(Role::Unproven), Ok(Role::Server), Err(RpcError::Unsent));
    let cases = [
        (0, 1, &plain),
        (1, 0, &plain),
        (1, 1, &tls),
        (1, 2, &tls),
        (2, 1, &tls),
        (2, 3, &tls),
        (3, 2, &tls),
        (2, 0, &unsent),
        (0, 3, &unsent),
    ];
    for (from, to, want) in cases {
        let mut pair = Pair::start(step(from, &valid("server")), step(to, &valid("server"))).await;
        assert_eq!(&pair.call(&propose(1, 1)).await, want, "from step {from} to step {to}");
    }
}

#[tokio::test]
async fn a_certificate_decides_the_role_and_must_fit_the_preamble() {
    let cases = [
        (subject("client"), Some(Role::Agent)),
        (subject("*"), Some(Role::Agent)),
        (Subject { node: Some(node(1)), ..subject("server") }, Some(Role::Agent)),
        (Subject { node: Some(node(7)), ..subject("client") }, None),
        (Subject::of_role("server", "dc2", "consul"), None),
    ];
    for (subject, want) in cases {
        let mut pair =
            Pair::start(step(3, &issued(1, &subject, 0)), step(3, &valid("server"))).await;
        assert_eq!(pair.call(&exchange(1, 1)).await.ok(), want, "{subject:?}");
    }
}

#[tokio::test]
async fn an_agent_that_poses_as_a_server_receives_only_gossip() {
    for material in [valid("client"), anonymous()] {
        let mut pair = Pair::start(step(2, &valid("server")), step(2, &material)).await;
        assert!(pair.call(&exchange(1, 1)).await.is_ok());
        assert_eq!(
            pair.call(&request(2, Call::ReadNode("c1".into(), None))).await,
            Err(RpcError::Unsent)
        );
        assert_eq!(pair.call(&propose(3, 1)).await, Err(RpcError::Unsent));
    }
}

#[tokio::test]
async fn only_servers_may_send_long_frames() {
    for (role, want) in [("server", Ok(Role::Server)), ("client", Err(RpcError::ConnectionLost))] {
        let mut pair = Pair::start(step(3, &valid(role)), step(3, &valid("server"))).await;
        assert_eq!(pair.call(&exchange(1, 16 << 20)).await, want);
    }
}

#[tokio::test]
async fn a_pending_call_survives_the_change_of_its_connection_to_tls() {
    let mut pair = Pair::start(AgentTls::default(), step(1, &valid("server"))).await;
    assert_eq!(pair.call(&propose(1, 1)).await, Ok(Role::Unproven));
    let plain = pair.listener.responses.take().unwrap();
    pair.dialer.set_tls(step(2, &valid("server")));
    assert_eq!(pair.call(&propose(2, 1)).await, Ok(Role::Server));
    plain.send(CallId(1), reply(1));
    assert_eq!(result(&mut pair.results).await, (CallId(1), reply(1)));
    assert!(matches!(pair.listener.next().await, Received::Closed { connection: 0 }));
}

#[tokio::test]
async fn a_client_agent_keeps_its_connection_when_the_listener_begins_to_verify_roles() {
    let mut pair = Pair::start(step(1, &valid("client")), step(1, &valid("server"))).await;
    assert_eq!(pair.call(&exchange(1, 1)).await, Ok(Role::Unproven));
    pair.listener.rpc.set_tls(step(2, &valid("server")));
    assert_eq!(pair.call(&exchange(2, 1)).await, Ok(Role::Agent));
    pair.listener.respond(1, reply(1));
    assert_eq!(result(&mut pair.results).await, (CallId(1), reply(1)));
}

#[tokio::test]
async fn a_connection_ends_when_its_dialer_is_no_longer_accepted() {
    let own = valid("server");
    for (cause, from) in [("verify_incoming", 0), ("revocation", 3), ("eviction", 3)] {
        let mut pair = Pair::start(step(from, &own), step(2, &valid("server"))).await;
        assert!(pair.call(&propose(1, 1)).await.is_ok());
        match cause {
            "eviction" => pair.listener.rpc.follow_evictions(&Arc::new([ServerId(1)].into())),
            _ => pair.listener.rpc.set_tls(step(3, &revoking(&own))),
        }
        assert_eq!(result(&mut pair.results).await.1, Err(RpcError::ConnectionLost), "{cause}");
        assert!(pair.call(&propose(2, 1)).await.is_err(), "{cause}");
    }
}

fn set_key(rpc: &Rpc, key: Option<(u8, bool)>) {
    let guard = key.map(|(n, incoming)| {
        let keyring = Keyring::new(Key::new(&[n; 32]).unwrap());
        Guard::new(
            keyring,
            None,
            "dc1",
            Strictness { incoming, outgoing: true },
            crate::entropy::draw().unwrap(),
        )
    });
    rpc.attach(&guard.unwrap_or_default(), None, tokio::runtime::Handle::current());
}

#[tokio::test]
async fn without_certificates_both_sides_prove_the_gossip_key() {
    let (strict, lenient) = (Some((1, true)), Some((1, false)));
    let cases = [
        (strict, strict, true),
        (strict, lenient, true),
        (None, lenient, true),
        (None, strict, false),
        (Some((2, false)), strict, false),
    ];
    let across = request(1, Call::Keyring { pool: PoolKind::Wan, query: 1 });
    for (one, other, want) in cases {
        for (from, to, frame) in
            [(one, other, &propose(1, 1)), (other, one, &propose(1, 1)), (one, other, &across)]
        {
            let mut pair = Pair::start(AgentTls::default(), AgentTls::default()).await;
            set_key(&pair.dialer, from);
            set_key(&pair.listener.rpc, to);
            assert_eq!(pair.call(frame).await.is_ok(), want, "from {from:?} to {to:?}");
        }
    }
}
