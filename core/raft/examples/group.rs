//! Three servers elect a leader and commit a command. Their network is a queue, and their disks keep nothing.

#![allow(clippy::print_stdout)]

use std::collections::VecDeque;

use tribune_base::id::ServerId;
use tribune_base::time::Instant;
use tribune_raft::{Config, Configuration, Node, Output, Payload, Restored, Role};

fn main() {
    let (ids, mut now) = ([0, 1, 2].map(ServerId), Instant::START);
    let mut nodes =
        ids.map(|id| Node::new(id, Config::lan(1), Restored::default(), id.0 as u64, now));
    let voters = Configuration::of_voters(ids.map(|id| (id, format!("server-{}", id.0))));
    nodes[0].bootstrap(now, voters).expect("the server is new");

    let (mut network, mut applied) = (VecDeque::new(), 0);
    while applied < nodes.len() {
        for (id, node) in ids.into_iter().zip(&mut nodes) {
            while let Some(output) = node.poll_output() {
                #[allow(clippy::wildcard_enum_match_arm)]
                // The others are for snapshots, reads and probes.
                match output {
                    // A real server writes and flushes the batch first.
                    Output::Persist(batch) => node.persisted(now, batch.seq),
                    Output::Send { to, message } => network.push_back((id, to, message)),
                    Output::RoleChanged { role: Role::Leader, .. } => {
                        println!("server {} leads", id.0);
                        node.propose(now, "hello".into()).expect("the server leads");
                    }
                    Output::Commit(entries) => {
                        for entry in entries {
                            let Payload::Command(command) = entry.payload else { continue };
                            println!("server {} applies {command:?}", id.0);
                            applied += 1;
                        }
                    }
                    _ => {}
                }
            }
        }
        // Time passes only while no message is on its way.
        if let Some((from, to, message)) = network.pop_front() {
            nodes[to.0 as usize].step(now, from, message);
        } else {
            now = nodes.iter().map(Node::poll_timeout).min().expect("there are servers");
            assert!(now.since_start().as_secs() < 60, "the group makes no progress");
            nodes.iter_mut().for_each(|it| it.handle_timeout(now));
        }
    }
}
