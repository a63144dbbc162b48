//! Tells a list that is empty from one that the token may not see. The API answers both with success.
//!
//! Without a token, agents do not say whether they have omitted anything. So only an empty list gets a hint, and an
//! export needs `-partial` if access control denies by default.

use std::collections::BTreeSet;

use bytes::Bytes;
use hyper::Method;
use serde_json::{Value, json};

use crate::{ApiClient, Reply, RequestError, kv};

/// What a request has listed.
#[derive(Clone, Copy, Debug)]
pub enum Listed<'a> {
    /// The keys with this prefix.
    Keys(&'a str),
    /// The instances or checks of this service.
    Service(&'a str),
    Services,
    Nodes,
}

/// Whether access rules have removed rows from an answer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Hidden {
    No,
    /// A request without a token is not told.
    Perhaps,
    Yes,
}

/// The keys that a prefix had when it was last read.
#[derive(Clone, Debug, Default)]
pub struct KnownKeys(BTreeSet<String>);

impl KnownKeys {
    /// Takes the keys of the next answer. Fails like a refused request if one is gone that the token may no longer read.
    pub async fn replace(
        &mut self,
        api: &ApiClient,
        keys: BTreeSet<String>,
        may_hide: bool,
    ) -> Result<(), RequestError> {
        let gone: Vec<_> = self.0.difference(&keys).take_while(|_| may_hide).collect();
        // Consul allows no more operations. A transaction has no row for a forbidden key.
        for gone in gone.chunks(64) {
            let body: Value = gone
                .iter()
                .map(|it| json!({ "KV": { "Verb": "get-or-empty", "Key": it } }))
                .collect();
            let reply: Value =
                api.request(&Method::PUT, "/v1/txn", &[], body.to_string().into()).await?.json()?;
            if let Some((_, key)) =
                gone.iter().enumerate().find(|(n, key)| reply["Results"][n]["KV"]["Key"] != ***key)
            {
                let body = format!(
                    "the token may no longer read {key:?}. To go on without that key, restart"
                );
                return Err(RequestError::Status { status: 403, body });
            }
        }
        self.0 = keys;
        Ok(())
    }
}

impl ApiClient {
    pub fn hidden_in(&self, reply: &Reply) -> Hidden {
        match reply.is_filtered {
            true => Hidden::Yes,
            false if reply.has_access_control && self.token().is_none() => Hidden::Perhaps,
            false => Hidden::No,
        }
    }

    /// Fails like a refused request if an answer is empty only because of access rules.
    pub async fn refuse_hidden(
        &self,
        reply: &Reply,
        listed: Listed<'_>,
    ) -> Result<(), RequestError> {
        let hidden = if reply.lists_nothing() { self.hidden_in(reply) } else { Hidden::No };
        let reason = self.why_hidden(hidden, listed).await?;
        reason.map_or(Ok(()), |it| Err(RequestError::Status { status: 403, body: it.to_owned() }))
    }

    /// Why a list without rows is not known to be empty.
    pub async fn why_hidden(
        &self,
        hidden: Hidden,
        listed: Listed<'_>,
    ) -> Result<Option<&'static str>, RequestError> {
        let reason = match (hidden, listed) {
            (Hidden::No, _) => None,
            (Hidden::Perhaps, _) => self.is_forbidden(listed).await?.then_some("it needs a token"),
            (Hidden::Yes, Listed::Keys(_) | Listed::Nodes) => {
                Some("the access rules of the token hide all of it")
            }
            (Hidden::Yes, Listed::Service(_) | Listed::Services) => Some(
                "the access rules of the token hide all of it. Instances also need node:read on their nodes",
            ),
        };
        Ok(reason.inspect(|it| self.on_hidden(it)))
    }

    /// Finds out by requests whose refusal shows. A catalog always has the servers, as nodes and as a service.
    pub async fn is_forbidden(&self, listed: Listed<'_>) -> Result<bool, RequestError> {
        let get = async |path: String| self.request(&Method::GET, &path, &[], Bytes::new()).await;
        let sample = match listed {
            Listed::Keys(prefix) => {
                kv::path(format!("{}/-", prefix.trim_end_matches('/')).trim_start_matches('/'))
            }
            // The agent's own endpoints know only the rules of its datacenter.
            Listed::Service(name) if self.shared.iter().all(|it| it.0 != "dc") => {
                if get(format!("/v1/agent/health/service/name/{name}")).await?.status == 403 {
                    return Ok(true);
                }
                "/v1/catalog/nodes".to_owned()
            }
            Listed::Service(_) | Listed::Services => "/v1/catalog/services".to_owned(),
            Listed::Nodes => "/v1/catalog/nodes".to_owned(),
        };
        let reply = get(sample).await?;
        Ok(reply.status == 403 || reply.status != 404 && reply.ok()?.lists_nothing())
    }
}

impl Reply {
    pub fn lists_nothing(&self) -> bool {
        self.status == 404 || matches!(self.body.trim_ascii(), b"[]" | b"{}" | b"null")
    }
}
