//! Ends the intervals of the metrics, and sends them to statsd and its variants.

use std::io;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::net::{UdpSocket, UnixDatagram};
use tokio::time::{MissedTickBehavior, timeout};
use tracing::{info, warn};
use tribune_api::agent::{INTERVAL_SECS, statsd_lines};
use tribune_io::clock;
use tribune_io::edge::observation;
use tribune_io::handle::AgentHandle;
use tribune_io::resolver::resolve;
use tribune_io::tls::Connector;

use crate::config::MetricsSink;

/// Runs as long as the future is polled. A sink that cannot be reached misses the interval.
pub(super) async fn run(agent: AgentHandle, sinks: Vec<MetricsSink>) {
    let mut interval = tokio::time::interval(Duration::from_secs_f64(INTERVAL_SECS));
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut sinks: Vec<_> = sinks.into_iter().map(|it| (it, false)).collect();
    loop {
        interval.tick().await;
        agent.meter().end_interval(clock::wall());
        for (sink, has_failed) in &mut sinks {
            let Ok((stats, process)) = observation::numbers(&agent).await else { break };
            let lines = statsd_lines(&stats, &process, sink.tags.as_deref());
            let sent =
                timeout(SEND_MAX, send(sink, &lines)).await.unwrap_or_else(|it| Err(it.into()));
            match (std::mem::replace(has_failed, sent.is_err()), sent) {
                (false, Err(error)) => warn!(address = sink.address, %error, "cannot send metrics"),
                (true, Ok(())) => info!(address = sink.address, "metrics are sent again"),
                _ => {}
            }
        }
    }
}

/// Resolves the address each time, because the sink may move.
async fn send(sink: &MetricsSink, lines: &[String]) -> io::Result<()> {
    if sink.is_tcp {
        let connected = Connector::default().connect(&sink.address, None).await;
        return connected.map_err(io::Error::other)?.0.write_all(lines.concat().as_bytes()).await;
    }
    if let Some(path) = sink.address.strip_prefix("unix://") {
        let socket = UnixDatagram::unbound()?;
        socket.connect(path)?;
        for packet in packets(lines) {
            socket.send(packet.as_bytes()).await?;
        }
        return Ok(());
    }
    // Most sinks at `localhost` listen only for IPv4.
    let to = resolve(&sink.address).await?.into_iter().min_by_key(std::net::SocketAddr::is_ipv6);
    let to = to.ok_or(io::ErrorKind::NotFound)?;
    let socket = UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await?;
    socket.connect(to).await?;
    for packet in packets(lines) {
        socket.send(packet.as_bytes()).await?;
        // A burst could overflow the buffer of the sink.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    socket.take_error()?.map_or(Ok(()), Err)
}

fn packets(lines: &[String]) -> Vec<String> {
    let mut packets = Vec::<String>::new();
    for line in lines {
        match packets.last_mut() {
            Some(last) if last.len() + line.len() <= PACKET_LEN_MAX => *last += line,
            _ => packets.push(line.clone()),
        }
    }
    packets
}

/// Such a packet fits into an Ethernet frame.
const PACKET_LEN_MAX: usize = 1_400;

/// Three sinks together take less than an interval.
const SEND_MAX: Duration = Duration::from_secs(3);

#[test]
fn packets_contain_whole_lines() {
    let packets = packets(&[700, 700, 1, 2_000].map(|it| "a".repeat(it)));
    assert_eq!(packets.iter().map(String::len).collect::<Vec<_>>(), [1_400, 1, 2_000]);
}
