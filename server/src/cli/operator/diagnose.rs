//! `tribune operator diagnose`

use clap::Args;
use serde::Deserialize;
use tribune_client::command::colour::Colour;

use crate::cli::client::Reply;
use crate::cli::counted;
use crate::cli::format::Format;
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};

/// Say what is wrong with the cluster and what to do. Exits with 2 if it finds more than notices
#[derive(Args, Debug)]
pub(crate) struct Diagnose {
    /// Examine the cluster from this agent, and include the problems of its machine.
    #[arg(long, value_name = "name")]
    node: Option<String>,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Diagnosis {
    node: String,
    servers: Vec<String>,
    findings: Vec<Finding>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Finding {
    severity: String,
    kind: String,
    problem: String,
    advice: String,
}

impl Diagnose {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        if let Some(first) = self.args.first() {
            return Err(format!("Unexpected argument {first:?}. Name an agent with -node").into());
        }
        let query = [("pretty", ""), ("agent", self.node.as_deref().unwrap_or_default())];
        let failed = |error| format!("Error requesting the diagnosis: {error}");
        let reply = super::connect(&self.target, terminal)?.get("/v1/operator/diagnose", &query);
        let reply = reply.and_then(Reply::ok).map_err(failed)?;
        let diagnosis: Diagnosis = reply.clone().json().map_err(failed)?;
        if self.format.is_json() {
            terminal.line(String::from_utf8_lossy(&reply.body).trim_end());
        } else {
            diagnosis.print(terminal);
        }
        let is_healthy = diagnosis.findings.iter().all(|it| it.severity == "notice");
        if is_healthy { Ok(()) } else { Err(Failure::silent(2)) }
    }
}

impl Diagnosis {
    fn print(&self, terminal: &mut Terminal<'_>) {
        for Finding { severity, kind, problem, advice } in &self.findings {
            let title = format!("{} {kind}", severity.to_uppercase());
            terminal.coloured_item(Colour::of_health(severity), &title);
            terminal.line(format!("  {problem}\n  {advice}\n"));
        }
        let notices = self.findings.iter().filter(|it| it.severity == "notice").count();
        let mut found = match self.findings.len() - notices {
            0 => "no problems".to_owned(),
            problems => counted(problems, "problem"),
        };
        if notices != 0 {
            found += &format!(", and has {}", counted(notices, "notice"));
        }
        let servers =
            if self.servers.is_empty() { "none".to_owned() } else { self.servers.join(", ") };
        terminal.line(format!("{} found {found}. Servers that answered: {servers}.", self.node));
    }
}
