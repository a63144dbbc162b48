//! The lists of Services, of slices and of nodes, one on each line. The rest is the watch of each kind.
#![cfg_attr(fuzzing, no_main)]

use serde_json::Value;
use tribune_base::time::Instant;
use tribune_fuzz::fuzz_target;
use tribune_kubernetes::{Kind, Lock, Mirror, Selection, Step};

fuzz_target!(|bytes: &[u8]| {
    assert_eq!(transactions(bytes, 3), transactions(bytes, usize::MAX));
});

fn transactions(bytes: &[u8], piece_len: usize) -> Vec<String> {
    let lock = Lock { node: "n".into(), key: "k".into(), session: "s".into() };
    let mut mirror = Mirror::new(lock, Selection::default());
    let mut parts = bytes.splitn(4, |it| *it == b'\n');
    let [lists @ .., events] = [(); 4].map(|()| parts.next().unwrap_or_default());
    let mut written = Vec::new();
    for (kind, body) in Kind::ALL.into_iter().cycle().zip([lists, [events; 3]].concat()) {
        let source = &mut mirror.source;
        source.begin(kind);
        let received = body.chunks(piece_len).try_for_each(|it| source.on_bytes(kind, it));
        _ = received.and_then(|()| source.on_end(kind));
        loop {
            match mirror.poll(Instant::START) {
                Step::Read => mirror.on_rows(b"null", b"[]").unwrap(),
                Step::Write(body) => {
                    assert!(serde_json::from_str::<Vec<Value>>(&body).unwrap().len() <= 128);
                    assert!(written.len() < bytes.len(), "the sync does not come to rest");
                    written.push(body);
                    mirror.on_response(Instant::START, 200, b"{}").unwrap();
                }
                Step::Wait(_) => break,
            }
        }
    }
    written
}
