//! Three members form a pool. One of them crashes, and the others find that out. Their network is a function call.

#![allow(clippy::print_stdout)]

use std::collections::BTreeMap;
use std::net::SocketAddr;

use tribune_base::id::{NodeId, Uuid};
use tribune_base::time::Instant;
use tribune_gossip::{Config, Identity, Output, Pool, Status, Tags};

type Pools = BTreeMap<SocketAddr, Pool>;

fn main() {
    let address = |n| SocketAddr::from(([10, 0, 0, n], 8301));
    let (mut pools, mut now) = (Pools::new(), Instant::START);
    for n in 1..=3 {
        let (name, id) = (format!("n{n}").into(), NodeId(Uuid(n.into())));
        let identity = Identity { name, id, addr: address(n), tags: Tags::default() };
        let mut pool = Pool::new(Config::lan("dc1"), identity, n.into(), now);
        pool.join(now, (n != 1).then(|| address(1)));
        pools.insert(address(n), pool);
    }
    run_until(&mut pools, &mut now, |it| it.live() == 3);

    println!("n3 crashes");
    pools.remove(&address(3));
    run_until(&mut pools, &mut now, |it| {
        it.member("n3").is_some_and(|it| it.status == Status::Failed)
    });
}

/// Executes outputs and timeouts until all members meet a condition.
fn run_until(pools: &mut Pools, now: &mut Instant, is_met: impl Fn(&Pool) -> bool) {
    loop {
        while let Some((from, output)) =
            pools.iter_mut().find_map(|(at, it)| Some((*at, it.poll_output()?)))
        {
            execute(pools, *now, from, output);
        }
        if pools.values().all(&is_met) {
            return;
        }
        *now = pools.values().filter_map(Pool::poll_timeout).min().expect("no member has left");
        assert!(now.since_start().as_secs() < 120, "the members do not agree");
        pools.values_mut().for_each(|it| it.handle_timeout(*now));
    }
}

fn execute(pools: &mut Pools, now: Instant, from: SocketAddr, output: Output) {
    #[allow(clippy::wildcard_enum_match_arm)]
    // The others are for events and queries, or only inform.
    match output {
        // A real member sends packets over UDP, and exchanges over TCP.
        Output::Packet { to, bytes } if let Some(pool) = pools.get_mut(&to) => {
            pool.handle_packet(now, from, bytes);
        }
        Output::Exchange { id, to, request, .. } => {
            let response =
                pools.get_mut(&to).and_then(|it| it.handle_exchange(now, from, request, |_| false));
            pools.get_mut(&from).expect("the member runs").exchanged(now, id, response);
        }
        Output::Member(event) => {
            let seconds = now.since_start().as_secs_f32();
            println!("at {seconds:.1} s, {from} reports: {} {:?}", event.member.name, event.change);
        }
        _ => {}
    }
}
