//! Three answers of the API, one on each line: the resolvers, the splitters and routers, and the instances of any
//! service. The rest is the stream of a client.
#![cfg_attr(fuzzing, no_main)]

use std::net::SocketAddr;

use tribune_api::dns::Config;
use tribune_api::http::{ReadMeta, Response};
use tribune_api::plan::Context;
use tribune_base::id::Index;
use tribune_base::time::{Duration, Instant};
use tribune_fuzz::fuzz_target;
use tribune_xds::client::Update;
use tribune_xds::{Discovery, Output, Requests, StreamId};

fuzz_target!(|bytes: &[u8]| {
    let mut parts = bytes.splitn(4, |it| *it == b'\n');
    let [resolvers, splitters, instances, stream] =
        [(); 4].map(|()| parts.next().unwrap_or_default());
    let mut in_pieces = Requests::default();
    let pieces: Result<Vec<_>, _> = stream.chunks(3).map(|it| in_pieces.push(it)).collect();
    let whole = Requests::default().push(stream);
    let pieces = pieces.map(|it| Vec::from_iter(it.into_iter().flatten()));
    assert_eq!(format!("{pieces:?}"), format!("{whole:?}"));

    let (mut machine, id, now) = (Discovery::new(Config::new("dc1")), StreamId(1), Instant::START);
    let meta = Some(ReadMeta {
        index: Index(1),
        known_leader: true,
        last_contact: Duration::ZERO,
        effective: None,
    });
    for request in whole.into_iter().flatten() {
        machine.on_request(now, id, (SocketAddr::from(([127, 0, 0, 1], 1)), None), request);
        while let Some(output) = machine.poll_output() {
            // Only the first query of each feed returns.
            let Output::Ask(query) = output else { continue };
            let body = match query.request() {
                it if !query.pause.is_zero() || it.query.contains("&index=") => continue,
                it if it.path.ends_with("/service-resolver") => resolvers,
                it if it.path.starts_with("/v1/config/") => splitters,
                _ => instances,
            };
            let response = Response { meta, ..Response::json(200, body.to_vec()) };
            machine.on_reading(now, query.read(&response, &Context::new("dc1", "n1")));
        }
        while let Some(update) = machine.poll_update(id) {
            assert!(Update::take(&mut update.to_vec()).is_some());
        }
    }
    assert!(machine.clients().len() <= 1);
    machine.close(now, id);
    assert_eq!(machine.stream_len(id), 0);
});
