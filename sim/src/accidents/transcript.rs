//! The requests of a transcript, as the tests of the HTTP API write them.
//!
//! A stanza is comments, a method and a target, a body, and after `----` a response. Only the ids in that response count
//! here: later requests use them, and get those that the cluster has chosen in their place.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::{Captures, Regex};
use tribune_api::http::{Method, OwnedRequest};
use tribune_state::Snapshot;

use super::requests::request;

/// A request with its recorded response.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stanza<'a> {
    pub(super) method: Method,
    /// The path and the query.
    pub(super) target: &'a str,
    body: &'a str,
    response: &'a str,
}

/// The requests of a transcript, without its other commands.
pub(super) fn stanzas(transcript: &str) -> Vec<Stanza<'_>> {
    transcript.split("\n\n").filter_map(stanza).collect()
}

fn stanza(text: &str) -> Option<Stanza<'_>> {
    let (mut head, response) = text.split_once("\n----").unwrap_or((text, ""));
    while head.starts_with('#') {
        head = head.split_once('\n')?.1;
    }
    let (line, body) = head.split_once('\n').unwrap_or((head, ""));
    let (name, target) = line.split_once(' ')?;
    let methods = [Method::Get, Method::Put, Method::Post, Method::Delete];
    let method = methods.into_iter().find(|it| it.name() == name)?;
    Some(Stanza { method, target, body, response })
}

/// The cluster's id for each id of a transcript.
#[derive(Debug, Default)]
pub(super) struct Ids(BTreeMap<String, String>);

impl Ids {
    /// Learns the id of a row from the response to the request that has created it.
    pub(super) fn learn(&mut self, stanza: &Stanza<'_>, response: &str) {
        if let (Some(recorded), Some(real)) = (ID.find(stanza.response), ID.find(response)) {
            self.0.entry(recorded.as_str().into()).or_insert_with(|| real.as_str().into());
        }
    }

    /// The request of a stanza. `{modify KEY}` stands for the `ModifyIndex` of that key in `state`.
    pub(super) fn request(&self, stanza: &Stanza<'_>, state: &Snapshot) -> OwnedRequest {
        let fill_in = |text: &str| {
            let text = ID.replace_all(text, |id: &Captures<'_>| {
                self.0.get(&id[0]).cloned().unwrap_or_else(|| id[0].to_owned())
            });
            let modify = |key: &Captures<'_>| {
                let entry = state.all().kv_get(key[1].as_bytes()).1;
                entry.map_or(0, |it| it.modify().0).to_string()
            };
            MODIFY.replace_all(&text, modify).into_owned()
        };
        request(stanza.method, &fill_in(stanza.target), fill_in(stanza.body).into())
    }
}

static ID: LazyLock<Regex> = LazyLock::new(|| pattern("[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"));
static MODIFY: LazyLock<Regex> = LazyLock::new(|| pattern(r"\{modify ([^}]*)\}"));

pub(super) fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("the pattern is valid")
}
