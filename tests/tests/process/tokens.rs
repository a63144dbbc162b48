//! Tokens that end or lack a permission, in a secure datacenter.

mod ageing;
mod commands;
mod dns;
mod ended;
mod forbidden;
mod old_values;
mod secrets;

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::dns::{answer_count, question};

/// A token with a policy of its own.
pub(crate) struct Token {
    pub(crate) secret: String,
    accessor: String,
    policy: Value,
}

impl Token {
    pub(crate) fn new(agent: &Agent, rules: &str) -> Self {
        Self::with(agent, rules, json!({}))
    }

    fn with(agent: &Agent, rules: &str, mut fields: Value) -> Self {
        let name = format!("p{}", agent.get("/v1/acl/policies").index());
        let policy =
            agent.put("/v1/acl/policy", json!({ "Name": name, "Rules": rules }).to_string()).json();
        fields["Policies"] = json!([{ "Name": name }]);
        let token = agent.put("/v1/acl/token", fields.to_string()).json();
        let [secret, accessor] =
            ["SecretID", "AccessorID"].map(|it| token[it].as_str().unwrap().to_owned());
        Self { secret, accessor, policy }
    }

    fn set_rules(&self, agent: &Agent, rules: &str) {
        let path = format!("/v1/acl/policy/{}", self.policy["ID"].as_str().unwrap());
        assert_eq!(
            agent
                .put(&path, json!({ "Name": self.policy["Name"], "Rules": rules }).to_string())
                .status,
            200
        );
    }

    fn delete(&self, agent: &Agent) {
        agent.run(&["acl", "token", "delete", "-id", &self.accessor]);
    }

    /// Registers a service with this token.
    fn register(&self, agent: &Agent, service: &Value) {
        let response = agent
            .put(&format!("/v1/agent/service/register?token={}", self.secret), service.to_string());
        assert_eq!(response.status, 200, "{}", response.text());
    }
}

/// The number of instances of a service in DNS.
fn in_dns(agent: &Agent, service: &str) -> u16 {
    answer_count(&agent.dns(&question(&format!("{service}.service.consul"))))
}

/// Waits until the diagnosis has no finding about tokens, registrations or replicas. A busy machine causes others.
#[track_caller]
fn expect_no_refusal(agent: &Agent) {
    eventually("the diagnosis has no refusal", || {
        let diagnosis = agent.get("/v1/operator/diagnose");
        let kinds = ["registration_refused", "token_refused", "client_problems", "replication_"];
        diagnosis.status == 200 && kinds.iter().all(|it| !diagnosis.text().contains(it))
    });
}

const SERVICES: &str = r#"service_prefix "" { policy = "write" } node_prefix "" { policy = "read" } query_prefix "" { policy = "read" }"#;
const REPLICATION: &str = r#"acl = "read" key_prefix "config/" { policy = "read" }"#;
