//! Programs that revoke tokens or log in.

use serde_json::json;
use tokio::time::sleep;
use tribune_io::net::Net;

use super::audit::Change;
use super::{Program, successful};
use crate::scenario::report::Kind;

impl<N: Net> Program<N> {
    /// Revokes its tokens one after the other, once the timeline has begun. It repeats a request that fails.
    pub(super) async fn revoke(&self, count: usize) {
        loop {
            let (begin, done) = (self.all.now(), self.edit_changes(|it| it.len()));
            if count <= done {
                return;
            }
            if self.all.origin.get().is_some() {
                let name = accessor(self.number, self.machine, done);
                let path = format!("/v1/acl/token/{name}?");
                let response = self.request("DELETE", &path, None, self.client.timeout).await;
                let error = response.and_then(successful).err();
                if error.is_none() {
                    let change = Change { name, number: None, time: begin..self.all.now() };
                    self.edit_changes(|it| it.push(change));
                }
                self.record(begin, Vec::from_iter(error.map(|it| (Kind::Failed, it))));
            }
            sleep(self.interval().saturating_sub(self.all.now() - begin)).await;
        }
    }

    /// Exchanges the same JWT for one token after the other.
    pub(super) async fn log_in_repeatedly(&self, method: &str) {
        let body = json!({ "AuthMethod": method, "BearerToken": JWT }).to_string();
        loop {
            let (begin, body) = (self.all.now(), Some(body.clone()));
            let response = self.request("POST", "/v1/acl/login?", body, self.client.timeout).await;
            let error = response.and_then(successful).err();
            self.record(begin, Vec::from_iter(error.map(|it| (Kind::Failed, it))));
            sleep(self.interval().saturating_sub(self.all.now() - begin)).await;
        }
    }
}

/// The accessor of a token that a program revokes.
pub(super) fn accessor(client: usize, machine: usize, token: usize) -> String {
    format!("22222222-{client:04}-4222-8{machine:03}-{token:012}")
}

/// The key that each auth method trusts.
pub(super) const ISSUER_KEY: &str = "-----BEGIN PUBLIC KEY-----\n\
    MCowBQYDK2VwAyEANZiAauexcrCSKTBKUpHXk2ptoTrHMXRNXavX16aEJ7M=\n-----END PUBLIC KEY-----";

/// It is signed with that key, and valid until the year 2286.
const JWT: &str = "eyJhbGciOiJFZERTQSJ9.eyJzdWIiOiJ3ZWIiLCJpYXQiOjEsImV4cCI6OTk5OTk5OTk5OX0.\
    eraCuqFMpb4DycIWfMVv_NvOegu9j2oNDg1vmq8RUGXbqLaIZKN4IrHd-RXwr8aAhtCQemMdNRFmQvEMWXMTBQ";
