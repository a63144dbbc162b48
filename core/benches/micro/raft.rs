//! The work of three Raft nodes together, with a network and disks that take no time.

use bytes::Bytes;
use divan::Bencher;
use tribune_base::id::{Index, ServerId};
use tribune_base::time::Instant;
use tribune_raft::{Config, Configuration, Node, Output, ReadId, Restored};

#[divan::bench(args = [1, 64])]
fn commit_batch(bencher: Bencher<'_, '_>, len: usize) {
    let (mut group, payload) = (Group::elected(), Bytes::from(vec![0; 128]));
    bencher.counter(len).bench_local(|| {
        let mut last = Index(0);
        for _ in 0..len {
            last = group.nodes[0].propose(group.now, payload.clone()).unwrap().index;
        }
        group.settle();
        assert_eq!(group.nodes[0].commit(), last);
    });
}

#[divan::bench]
fn confirm_read(bencher: Bencher<'_, '_>) {
    let mut group = Group::elected();
    bencher.bench_local(|| {
        let id = ReadId(group.confirmed.0 + 1);
        group.nodes[0].read_index(group.now, id);
        group.settle();
        assert_eq!(group.confirmed, id);
    });
}

/// The first node leads.
struct Group {
    nodes: [Node; 3],
    now: Instant,
    confirmed: ReadId,
}

impl Group {
    fn elected() -> Self {
        let voters = IDS.map(|it| (it, it.to_string())).into();
        let configuration = Configuration { voters, ..Configuration::default() };
        let nodes = IDS.map(|id| {
            let mut node = Node::new(id, Config::lan(1), Restored::default(), 1, Instant::START);
            node.bootstrap(Instant::START, configuration.clone()).unwrap();
            node
        });
        let mut group = Self { nodes, now: Instant::START, confirmed: ReadId(0) };
        group.settle();
        while group.nodes[0].leader().is_none() {
            group.now = group.nodes[0].poll_timeout();
            group.nodes[0].handle_timeout(group.now);
            group.settle();
        }
        group
    }

    /// Executes outputs until no node has one.
    fn settle(&mut self) {
        while let Some((from, output)) =
            (0..3).find_map(|it| Some((it, self.nodes[it].poll_output()?)))
        {
            if let Output::Send { to, message } = output {
                let to = IDS.iter().position(|it| *it == to).unwrap();
                self.nodes[to].step(self.now, IDS[from], message);
            } else if let Output::Persist(batch) = output {
                self.nodes[from].persisted(self.now, batch.seq);
            } else if let Output::ReadReady { id, .. } = output {
                self.confirmed = id;
            }
        }
    }
}

const IDS: [ServerId; 3] = [ServerId(1), ServerId(2), ServerId(3)];
