//! JSON. Repairing keeps the meaning of a valid document, a written text reads back, and an indented answer has the
//! content of the compact one.
#![cfg_attr(fuzzing, no_main)]

use serde_json::{Value, json};
use tribune_api::http::Method::{Get, Put};
use tribune_base::json;
use tribune_fuzz::{Api, fuzz_target};

fuzz_target!(|bytes: &[u8]| {
    let read = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).ok();
    let repaired = json::repair(bytes);
    let mut written = Vec::new();
    json::string_into(&repaired, &mut written);
    assert_eq!(read(&written), Some(repaired.as_str().into()));
    let value = read(repaired.as_bytes());
    assert!(read(bytes).is_none() || read(bytes) == value);

    let Some(value) = value else { return };
    let entry = json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "a": value } });
    let mut api = Api::default();
    if api.call(Put, "/v1/config", entry.to_string()).0 == 200 {
        let [compact, indented] = ["", "?pretty"]
            .map(|it| api.call(Get, &format!("/v1/config/proxy-defaults/global{it}"), ""));
        assert_eq!((compact.0, indented.0), (200, 200));
        assert_eq!(read(&compact.1), read(&indented.1));
    }
});
