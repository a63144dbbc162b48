//! Delays the connections and packets between servers on loopback. It needs neither root nor `netem`.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// The address that the servers advertise. They listen on the same ports of 127.0.0.1.
pub(crate) const IP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// Relays the connections to a server, with this delay in each direction.
pub(crate) fn connections(server: SocketAddr, delay: Duration) {
    let listener = TcpListener::bind((IP, server.port())).unwrap();
    thread::spawn(move || {
        for caller in listener.incoming().flatten() {
            thread::spawn(move || {
                // The handshake of TCP takes a round trip.
                thread::sleep(2 * delay);
                let Ok(callee) = TcpStream::connect(server) else { return };
                copy(&caller, &callee, delay);
                copy(&callee, &caller, delay);
            });
        }
    });
}

fn copy(from: &TcpStream, to: &TcpStream, delay: Duration) {
    let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
    to.set_nodelay(true).unwrap();
    let later = delayed(delay, move |bytes: Vec<u8>| {
        if bytes.is_empty() || to.write_all(&bytes).is_err() {
            _ = to.shutdown(Shutdown::Write);
        }
    });
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            later(buffer[..len].to_vec());
        }
        later(Vec::new());
    });
}

/// Relays the packets between these servers. Each comes from the relay of its sender, so that an answer is delayed too.
pub(crate) fn packets(servers: &[SocketAddr], delay: Duration) {
    let bind = |it: &SocketAddr| (it.port(), UdpSocket::bind((IP, it.port())).unwrap());
    let relays = &*Vec::from_iter(servers.iter().map(bind)).leak();
    for (&server, (_, socket)) in servers.iter().zip(relays) {
        let later = delayed(delay, move |(sender, packet): (SocketAddr, Vec<u8>)| {
            if let Some((_, relay)) = relays.iter().find(|it| it.0 == sender.port()) {
                _ = relay.send_to(&packet, server);
            }
        });
        thread::spawn(move || {
            let mut buffer = vec![0; 1 << 16];
            while let Ok((len, sender)) = socket.recv_from(&mut buffer) {
                later((sender, buffer[..len].to_vec()));
            }
        });
    }
}

/// Returns a function whose arguments reach `deliver` after the delay, in their order.
fn delayed<T: Send + 'static>(
    delay: Duration,
    mut deliver: impl FnMut(T) + Send + 'static,
) -> impl Fn(T) {
    let (sender, receiver) = mpsc::channel::<(Instant, T)>();
    thread::spawn(move || {
        for (due, item) in receiver {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            deliver(item);
        }
    });
    move |item| sender.send((Instant::now() + delay, item)).unwrap()
}
