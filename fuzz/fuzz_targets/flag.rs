//! Feature flags. A flag has the same result alone and in its set, and does not disturb its neighbour. The forms of
//! the web interface keep it valid. The lines of the input are a context, a percentage, and the flag.
#![cfg_attr(fuzzing, no_main)]

use serde_json::{Value, json};
use tribune_api::http::Method::{Get, Post, Put};
use tribune_base::json::base64;
use tribune_fuzz::{Api, escaped, fuzz_target, lines};

fuzz_target!(|text: &str| {
    let [context, percent, flag] = lines(text);
    let mut api = Api::default();
    let evaluate = |api: &mut Api, name: &str| {
        let path = format!("/ofrep/v1/evaluate/flags{name}");
        let (_, answer) = api.call(Post, &path, format!("{{\"context\":{context}}}"));
        serde_json::from_slice::<Value>(&answer).expect("each answer is JSON")
    };
    api.call(Put, "/v1/kv/flags/b", "true");
    if api.call(Put, "/v1/kv/flags/a", flag).0 != 200 {
        return;
    }
    let (a, b) = (evaluate(&mut api, "/a"), evaluate(&mut api, "/b"));
    if b["errorCode"] != "INVALID_CONTEXT" {
        assert_eq!(b["value"], true);
        assert_eq!(evaluate(&mut api, ""), json!({ "flags": [a, b] }));
    }
    let (_, page) = api.call(Get, &format!("/ui/dc1/flags/?context={}", escaped(context)), "");
    assert!(!String::from_utf8_lossy(&page).contains("<xmp>"));

    let bytes = escaped(&base64(flag.as_bytes()));
    for action in ["switch", "percentage", "kill-switch", "kill-switch"] {
        let (cas, percent) = (api.store.view().all().kv_get(b"flags/a").0, escaped(percent));
        let form = format!("do={action}&percent={percent}&cas={cas}&bytes={bytes}");
        if api.call(Post, "/ui/dc1/flags/a", form).0 == 303 {
            assert_ne!(evaluate(&mut api, "/a")["errorCode"], "PARSE_ERROR");
        }
    }
});
