//! `tribune acl`, `login` and `logout`.
//!
//! Tokens, policies, roles, auth methods and binding rules have the same subcommands. `kind` is the table
//! of their flags and fields, `object` executes the subcommands, `edit` applies flags to an object, and
//! `print` shows one.

mod bootstrap;
mod edit;
mod kind;
pub(super) mod login;
mod object;
mod print;
mod template;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::client::{Client, Reply};
use super::format::Format;
use super::target::Target;
use super::terminal::{Failure, Terminal};
use print::text;

#[derive(Debug, Subcommand)]
pub(crate) enum Acl {
    Bootstrap(bootstrap::Bootstrap),
    Explain(Explain),
    SetAgentToken(SetAgentToken),
    /// Show the built-in templates of policies
    #[command(subcommand)]
    TemplatedPolicy(template::Template),
    #[command(flatten)]
    Object(object::ObjectCommand),
}

/// Show whether a token has a permission such as key:write, and which rule decides. Exits with 2 if it does not
#[derive(Args, Debug)]
pub(crate) struct Explain {
    /// The accessor ID of the token, or a unique prefix. [default: the token of this command]
    #[arg(long, value_name = "id")]
    token_id: Option<String>,
    #[arg(value_names = ["RESOURCE:ACCESS", "NAME"], num_args = 0..)]
    args: Vec<String>,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

/// Give the agent one of its tokens
#[derive(Args, Debug)]
pub(crate) struct SetAgentToken {
    /// `default`, `agent`, `recovery`, `replication`, `dns`, `config_file_service_registration` or `container_registration`, and the
    /// secret. `@file` reads it from a file, `-` from the standard input.
    #[arg(value_names = ["TYPE", "TOKEN"], num_args = 0..)]
    args: Vec<String>,
    #[command(flatten)]
    target: Target,
}

impl Acl {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        match self {
            Self::Bootstrap(command) => command.run(terminal),
            Self::Explain(command) => command.run(terminal),
            Self::SetAgentToken(command) => command.run(terminal),
            Self::TemplatedPolicy(command) => command.run(terminal),
            Self::Object(command) => command.run(terminal),
        }
    }
}

impl Explain {
    fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let permission = self.args.first().filter(|_| self.args.len() <= 2);
        let (resource, access) = permission.and_then(|it| it.split_once(':')).ok_or_else(|| {
            Failure::new("Expected a permission and a name, such as: key:write app/colour")
        })?;
        let name = self.args.get(1);
        let client = connect(&self.target, terminal)?;
        let accessor = self.token_id.as_ref().map(|it| kind::TOKEN.complete_id(&client, it));
        let accessor = accessor.transpose()?;
        let mut query = vec![("resource", resource), ("access", access)];
        query.extend(name.map(|it| ("name", it.as_str())));
        query.extend(accessor.as_deref().map(|it| ("accessor", it)));
        let decision = client.get("/v1/acl/explain", &query).and_then(Reply::json::<Value>);
        let decision =
            decision.map_err(|error| format!("Error explaining the decision: {error}"))?;
        let is_allowed = decision["Allowed"] == true;
        let verdict = if is_allowed { "Allowed" } else { "Denied" };
        let on = name.map(|it| format!(" on {it:?}")).unwrap_or_default();
        let details = print::fields(&decision, kind::DECISION, false);
        let pretty = format!("{verdict}: {resource}:{access}{on}\n{}", details.trim_end());
        print::either(&self.format, terminal, &decision, &pretty);
        if is_allowed { Ok(()) } else { Err(Failure::silent(2)) }
    }
}

impl SetAgentToken {
    fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let (kind, token) = match self.args.as_slice() {
            [] => return Err(Failure::new("Error! Missing TYPE and TOKEN arguments")),
            [_] => return Err(Failure::new("Error! Missing TOKEN argument")),
            [kind, token] => (kind.as_str(), terminal.text(token)?),
            all => {
                return Err(
                    format!("Error! Too many arguments: expected 2, got {}", all.len()).into()
                );
            }
        };
        let prefix = match kind {
            "master" | "recovery" => "agent_",
            "default"
            | "agent"
            | "replication"
            | "dns"
            | "config_file_service_registration"
            | "container_registration" => "",
            _ => return Err(Failure::new("Unknown token type")),
        };
        let path = format!("/v1/agent/token/{prefix}{kind}");
        let body = json!({ "Token": token.trim() }).to_string();
        let reply =
            Client::local(&self.target, terminal)?.put(&path, &[], body).and_then(Reply::ok);
        reply.map_err(|error| format!("Failed to set ACL token {kind:?}: {error}"))?;
        terminal.line(format!("ACL token {kind:?} set successfully"));
        Ok(())
    }
}

fn connect(target: &Target, terminal: &Terminal<'_>) -> Result<Client, String> {
    Client::new(target, terminal)
        .map_err(|error| format!("Error connecting to Consul agent: {error}"))
}

fn missing(flag: &str) -> Failure {
    format!("Missing required '-{flag}' flag").into()
}
