//! HTTP requests. Each request has a plan, and each read has a response. The first line of the input is the
//! path, the second one the query, and the rest the body.
#![cfg_attr(fuzzing, no_main)]

use bytes::Bytes;
use tribune_api::http::{Method, Request};
use tribune_api::plan::{self, Context, Plan};
use tribune_fuzz::fuzz_target;
use tribune_state::Store;

fuzz_target!(|text: &str| {
    let mut lines = text.splitn(3, '\n');
    let mut next = || lines.next().unwrap_or_default();
    let (path, query, body) = (next(), next(), Bytes::copy_from_slice(next().as_bytes()));
    let context = Context::new("dc1", "n1");
    for method in [Method::Get, Method::Put, Method::Delete] {
        let request = Request::new(method, path, query, body.clone());
        if let Plan::Read(read) = plan::plan(&request, &plan::Caller::UNRESTRICTED, &context) {
            let evaluation = read.query.evaluate(
                Store::default().view().all(),
                &Default::default(),
                &context,
                read.pretty,
            );
            assert_ne!(evaluation.index.0, 0, "an index is never zero");
        }
    }
});
