//! Templated policies: built-in rules for common kinds of clients.

use crate::rules::Rules;

/// The text of a policy, which may have the variable `{{.Name}}`.
#[derive(Debug)]
pub struct Template {
    /// The name of the template.
    pub name: &'static str,
    /// Which clients it is for.
    pub description: &'static str,
    lines: &'static [&'static str],
}

impl Template {
    /// All templates.
    pub const ALL: [Self; 6] = [
        Self {
            name: "builtin/api-gateway",
            description: "For an API gateway with the given name",
            lines: &[r#"mesh = "read""#, OWN_SERVICE, NODES, SERVICES],
        },
        Self {
            name: "builtin/dns",
            description: "For DNS: finds all nodes, services and prepared queries",
            lines: &[NODES, SERVICES, r#"query_prefix "" { policy = "read" }"#],
        },
        Self {
            name: "builtin/node",
            description: "For the agent of the node with the given name",
            lines: &[r#"node "{{.Name}}" { policy = "write" }"#, SERVICES],
        },
        Self {
            name: "builtin/nomad-client",
            description: "For a Nomad client",
            lines: &[AGENTS, NODES, ANY_SERVICE, r#"key_prefix "" { policy = "read" }"#],
        },
        Self {
            name: "builtin/nomad-server",
            description: "For a Nomad server",
            lines: &[r#"acl = "write""#, AGENTS, NODES, ANY_SERVICE],
        },
        Self {
            name: "builtin/service",
            description: "For the service with the given name, and its sidecar proxy",
            lines: &[
                OWN_SERVICE,
                r#"service "{{.Name}}-sidecar-proxy" { policy = "write" }"#,
                SERVICES,
                NODES,
            ],
        },
    ];

    /// The template with this name.
    pub fn find(name: &str) -> Option<&'static Self> {
        Self::ALL.iter().find(|it| it.name == name)
    }

    /// Whether the text has the variable.
    pub fn has_variable(&self) -> bool {
        self.lines.iter().any(|it| it.contains(VARIABLE))
    }

    /// The text with its variable.
    pub fn text(&self) -> String {
        self.lines.join("\n")
    }

    /// The text for `name`. `None`: the template needs a name, and this one is empty or could add rules.
    pub fn text_for(&self, name: &str) -> Option<String> {
        let is_plain = !name.is_empty()
            && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it));
        (is_plain || !self.has_variable()).then(|| self.text().replace(VARIABLE, name))
    }

    /// The rules for `name`, if it is valid.
    pub fn rules_for(&self, name: &str) -> Option<Rules> {
        Rules::parse(&self.text_for(name)?).ok()
    }
}

const VARIABLE: &str = "{{.Name}}";
const AGENTS: &str = r#"agent_prefix "" { policy = "read" }"#;
const NODES: &str = r#"node_prefix "" { policy = "read" }"#;
const SERVICES: &str = r#"service_prefix "" { policy = "read" }"#;
const ANY_SERVICE: &str = r#"service_prefix "" { policy = "write" }"#;
const OWN_SERVICE: &str = r#"service "{{.Name}}" { policy = "write" }"#;

#[test]
fn templates_are_valid_and_a_name_cannot_add_rules() {
    assert!(Template::ALL.iter().all(|it| it.rules_for("web").is_some()));
    let service = Template::find("builtin/service").unwrap();
    assert_eq!(service.rules_for("web"), Some(Rules::of_service("web")));
    assert_eq!(service.rules_for(r#"a" { policy = "read" } service "db"#), None);
}
