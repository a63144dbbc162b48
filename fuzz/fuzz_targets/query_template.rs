//! Templates of prepared queries. An accepted template gives JSON or a refusal for any name. The lines of the input
//! are the name of the query, its regular expression, its service, a tag, and the name that a client asks for.
#![cfg_attr(fuzzing, no_main)]

use serde_json::json;
use tribune_api::http::Method::{Get, Post};
use tribune_fuzz::{Api, escaped, fuzz_target, lines};

fuzz_target!(|text: &str| {
    let [name, regexp, service, tag, asked] = lines(text);
    let query = json!({
        "Name": name,
        "Template": { "Type": "name_prefix_match", "Regexp": regexp, "RemoveEmptyTags": true },
        "Service": { "Service": service, "Tags": [tag], "NodeMeta": { "rack": tag } },
    });
    let mut api = Api::with_catalog();
    if api.call(Post, "/v1/query", query.to_string()).0 == 200 {
        for verb in ["explain", "execute"] {
            api.call(Get, &format!("/v1/query/{}/{verb}", escaped(&format!("{name}{asked}"))), "");
        }
    }
});
