//! The parsers of single values: durations, ids, digests, networks, gossip keys, base64, byte order marks, and
//! tokens in queries. A value that is written again reads back.
#![cfg_attr(fuzzing, no_main)]

use tribune_api::acl::split_token;
use tribune_api::admission::Network;
use tribune_base::id::{ClusterId, Uuid};
use tribune_base::secret::Digest;
use tribune_base::{duration, json, text};
use tribune_fuzz::fuzz_target;
use tribune_io::gossip::Key;

fuzz_target!(|bytes: &[u8]| {
    assert_eq!(json::base64_decode(&json::base64(bytes)).as_deref(), Ok(bytes));
    let Ok(text) = text::decode(bytes) else { return };
    reads_back(&text, |it| duration::parse(it).ok(), |it| duration::format(*it));
    reads_back(&text, |it| it.parse::<Uuid>().ok(), Uuid::to_string);
    reads_back(&text, |it| it.parse::<ClusterId>().ok(), ClusterId::to_string);
    reads_back(&text, Digest::parse, Digest::to_string);
    reads_back(&text, |it| Key::parse(it).ok(), Key::to_base64);
    reads_back(&text, |it| json::base64_decode(it).ok(), |it| json::base64(it));
    if let Some(network) = Network::parse(&text) {
        for address in ["10.0.0.1", "::1"] {
            network.contains(address.parse().unwrap());
        }
    }
    assert!(split_token(&split_token(&text).0).1.is_none(), "a token stays in the query");
});

fn reads_back<T: PartialEq>(text: &str, read: fn(&str) -> Option<T>, write: fn(&T) -> String) {
    if let Some(value) = read(text) {
        let written = write(&value);
        assert!(read(&written) == Some(value), "{text} is written as {written}");
    }
}
