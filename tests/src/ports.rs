//! Reserves ports for the agents of tests, which run concurrently in several processes.
//!
//! The ports are below the ephemeral range of Linux (32,768 and above). Therefore no outgoing connection
//! takes one of them between its reservation and the start of the agent.

use std::cell::RefCell;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};

/// The number of ports per agent.
const COUNT: u16 = 5;

/// The number of ports in a block: one that marks the reservation, and those of the agent.
const BLOCK: u16 = COUNT + 1;

const FIRST: u16 = 10_000;
const BLOCKS: u16 = (32_768 - FIRST) / BLOCK;

thread_local! {
    /// Keeps the reservations of a test until its end. Its agents still call a member that has gone, and would
    /// otherwise reach an agent of another test.
    static RESERVED: RefCell<Vec<TcpListener>> = const { RefCell::new(Vec::new()) };
}

/// Ports that no other test uses while this value or the reserving thread exists.
#[derive(Debug)]
pub struct Ports {
    /// The listener on the first port of the block. It reserves the whole block.
    listener: TcpListener,
}

impl Ports {
    /// Reserves five unused ports.
    pub fn reserve() -> Self {
        // Start at a different block in each process, which makes the search shorter.
        let start = (std::process::id() % u32::from(BLOCKS)) as u16;
        let blocks = (start..BLOCKS).chain(0..start).map(|it| FIRST + it * BLOCK);
        let listeners = blocks.filter_map(|it| TcpListener::bind(loopback(it)).ok());
        let ports = listeners
            .map(|listener| Self { listener })
            .find(|it| it.list().into_iter().all(is_free))
            .expect("there are enough ports for the tests");
        let listener = ports.listener.try_clone().expect("the socket can be cloned");
        RESERVED.with_borrow_mut(|it| it.push(listener));
        ports
    }

    /// Returns the ports in ascending order.
    pub fn list(&self) -> [u16; COUNT as usize] {
        let first = self.listener.local_addr().expect("the socket is bound").port() + 1;
        std::array::from_fn(|n| first + n as u16)
    }
}

fn is_free(port: u16) -> bool {
    TcpListener::bind(loopback(port)).is_ok() && UdpSocket::bind(loopback(port)).is_ok()
}

fn loopback(port: u16) -> (Ipv4Addr, u16) {
    (Ipv4Addr::LOCALHOST, port)
}
