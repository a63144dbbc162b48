//! The forms and the editor of the web interface: fields, highlighting, the checks of JSON, HCL and YAML, and
//! differences. No page has markup from the input. Its lines are a path, a form, and the text of a key.
#![cfg_attr(fuzzing, no_main)]

use tribune_api::http::Method::{Get, Post, Put};
use tribune_api::http::Request;
use tribune_api::ui::Submission;
use tribune_fuzz::{Api, escaped, fuzz_target, lines};

fuzz_target!(|text: &str| {
    let [path, form, value] = lines(text);
    let (mut api, path) = (Api::with_catalog(), format!("/ui/dc1/{path}"));
    let request = Request::new(Post, &path, "", form.to_owned().into());
    if let Some(Ok(submission)) = Submission::parse(&request, &api.context) {
        submission.response();
    }
    let form = format!("{form}&value={}", escaped(&format!("{value}{MARKUP}")));
    api.call(Put, "/v1/kv/a", value);
    for (method, body) in [(Get, ""), (Post, &*form)] {
        let (_, page) = api.call(method, &path, body);
        let page = String::from_utf8_lossy(&page);
        assert!(!(page.starts_with("<!") && page.contains(MARKUP)), "{page}");
    }
});

const MARKUP: &str = "<xmp>";
