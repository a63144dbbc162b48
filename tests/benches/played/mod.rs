//! Three real servers that require TLS, and client agents that the benchmark plays.
//!
//! Each played agent has a loopback address of its own, so the benchmark listens on all addresses of the machine.

use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;
use std::thread;

use bytes::Bytes;
use tribune_base::cbor;
use tribune_base::id::{NodeId, Uuid};
use tribune_gossip::message::{Alive, Message};
use tribune_gossip::{Identity, Tags, codec};
use tribune_io::tls::{AgentTls, Files, Settings};
use tribune_tests::agent::binary;
use tribune_tests::child::clean_command;
use tribune_tests::cluster::Cluster;

pub(crate) const AGENTS: u32 = 10_000;

/// The management token, if the flags of the servers set one.
pub(crate) const MANAGEMENT: &str = "5d3e2a1c-7b64-4f0e-9a8d-0c1b2e3f4a5b";

pub(crate) fn start_servers(dir: &Path, flags: &[&str]) -> Cluster {
    for line in ["ca create", "cert create -server", "cert create -client"] {
        let output =
            clean_command(binary()).arg("tls").args(line.split(' ')).current_dir(dir).output();
        assert!(output.unwrap().status.success(), "{line}");
    }
    let Files { ca_file: Some(ca), cert_file: Some(cert), key_file: Some(key), .. } =
        files(dir, "server")
    else {
        unreachable!("all three are set")
    };
    let tls = format!(
        "-hcl=tls {{ internal_rpc {{ ca_file = {ca:?} cert_file = {cert:?} key_file = {key:?} \
         verify_incoming = true verify_outgoing = true verify_server_hostname = true }} }}"
    );
    let mut cluster = Cluster { servers: Vec::new() };
    for _ in 0..3 {
        let position = cluster.prepare(&[&["-bootstrap-expect=3", &tls], flags].concat());
        cluster.servers[position].token = Some(MANAGEMENT.to_owned());
        cluster.servers[position].spawn();
    }
    cluster.wait_until_ready();
    cluster.wait_for_voters(3);
    cluster
}

/// The TLS of the played agents. `dir` is that of [`start_servers`].
pub(crate) fn client_tls(dir: &Path) -> AgentTls {
    let settings = Settings {
        files: files(dir, "client"),
        verify_incoming: true,
        verify_outgoing: true,
        ..Settings::default()
    };
    AgentTls::new(&settings, &settings.read().unwrap(), "consul").unwrap()
}

fn files(dir: &Path, role: &str) -> Files {
    Files {
        ca_file: Some(dir.join("consul-agent-ca.pem")),
        ca_path: None,
        cert_file: Some(dir.join(format!("dc1-{role}-consul-0.pem"))),
        key_file: Some(dir.join(format!("dc1-{role}-consul-0-key.pem"))),
    }
}

pub(crate) fn identity(number: u32, port: u16) -> Identity {
    let id = NodeId(Uuid::from_entropy(u128::from(number) + 1));
    let tags = [("dc", "dc1"), ("role", "node"), ("id", &id.to_string())];
    let tags: Tags = tags.into_iter().map(|(name, it)| (name.into(), it.into())).collect();
    let addr = (Ipv4Addr::from(0x7f10_0000 + number), port).into();
    Identity::new(format!("agent-{number}"), id, addr, tags)
}

pub(crate) fn alive(number: u32, port: u16) -> Message {
    let Identity { name, id, addr, tags } = identity(number, port);
    Message::Alive(Alive {
        incarnation: 1,
        name: (*name).into(),
        id,
        addr,
        tags: cbor::encode(&tags),
    })
}

pub(crate) fn packet(messages: &[Message]) -> Vec<u8> {
    let mut packet = Vec::new();
    cbor::encode_to(&mut packet, &codec::VERSION);
    cbor::encode_to(&mut packet, &"dc1");
    for message in messages {
        cbor::encode_to(&mut packet, message);
    }
    packet
}

/// Answers the pings of all played agents on another thread. Returns their socket.
pub(crate) fn answer_probes(port: u16) -> UdpSocket {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).unwrap();
    let probed = socket.try_clone().unwrap();
    thread::spawn(move || {
        let mut buffer = vec![0; 65_536];
        while let Ok((len, from)) = probed.recv_from(&mut buffer) {
            let messages = codec::open(Bytes::copy_from_slice(&buffer[..len]), None).unwrap();
            for received in messages.flatten() {
                if let Message::Ping { seq, .. } = received.message {
                    _ = probed.send_to(&packet(&[Message::Ack { seq, coordinate: None }]), from);
                }
            }
        }
    });
    socket
}
