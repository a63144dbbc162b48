//! The first bytes of a connection to an agent that requires TLS. No input gets past the handshake. The first byte
//! of the input selects the length of the pieces in which the rest arrives.
#![cfg_attr(fuzzing, no_main)]

use std::sync::LazyLock;

use tokio::io::{self, AsyncWriteExt as _};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc;
use tribune_acl::ClusterKey;
use tribune_base::id::ServerId;
use tribune_fuzz::fuzz_target;
use tribune_io::clock;
use tribune_io::rpc::{Limits, Preamble, Rpc, Server};
use tribune_io::tls::issue::{Authority, Key, Subject};
use tribune_io::tls::{AgentTls, Material, Settings};
use tribune_state::trust::LIFETIME;

fuzz_target!(|bytes: &[u8]| {
    let Some((piece_len, bytes)) = bytes.split_first() else { return };
    let (sender, received) = mpsc::channel(bytes.len() + 1);
    let server = Server::new(RPC.clone(), sender);
    let (mut dialer, listener) = io::duplex(1 + 32 * usize::from(*piece_len));
    let send = async move { _ = dialer.write_all(bytes).await };
    let serve = server.serve(io::join(listener, io::sink()), [127, 0, 0, 1].into());
    RUNTIME.block_on(async { tokio::join!(send, serve) });
    assert!(received.is_empty());
});

static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_current_thread().enable_time().build().unwrap());

static RPC: LazyLock<Rpc> = LazyLock::new(|| {
    let (authority, key) = (Authority::derive(&ClusterKey([1; 32])), Key::generate());
    let subject = Subject::of_role("server", "dc1", "consul");
    let issued = authority.issue(&subject, &key.public, (clock::wall(), LIFETIME)).unwrap();
    let material = Material::from_pem(&authority.certificate, Some((&issued, &key.private.0)));
    let settings = Settings { verify_incoming: true, ..Settings::default() };
    let rpc = Rpc::new(Preamble::new(ServerId(1), "dc1"), Limits::default());
    rpc.set_tls(AgentTls::new(&settings, &material.unwrap(), "consul").unwrap());
    rpc
});
