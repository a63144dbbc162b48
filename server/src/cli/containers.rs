//! `tribune containers`

use clap::Args;
use serde::{Deserialize, Serialize};

use super::client::Client;
use super::format::Format;
use super::target::Target;
use super::terminal::{Failure, Terminal};
use crate::text::one_line;

/// List the containers of the agent's machine, with their services or the reasons for having none
#[derive(Args, Debug)]
pub(crate) struct Containers {
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct List {
    enabled: bool,
    engine_error: String,
    containers: Vec<Container>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Container {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    state: String,
    services: Vec<Service>,
    problems: Vec<String>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Service {
    service: String,
    address: String,
    port: u16,
    status: String,
}

impl Containers {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let client = Client::local(&self.target, terminal)?;
        let list = client.get("/v1/agent/containers", &[]).and_then(|it| it.json());
        let list: List = list.map_err(|error| format!("Error retrieving containers: {error}"))?;
        if !list.enabled {
            return Err(Failure::new(
                "This agent registers no containers. Restart it with -containers, or with containers.enabled in its configuration.",
            ));
        }
        self.format.print(terminal, list.containers, |containers, terminal| {
            let titles = ["Container", "State", "Service", "Address", "Status"];
            terminal.table(&titles, containers.iter().flat_map(Container::rows));
            for container in &containers {
                for problem in &container.problems {
                    terminal.item(format!("{}: {problem}", container.name()));
                }
            }
        });
        if list.engine_error.is_empty() {
            Ok(())
        } else {
            Err(Failure::new(one_line(&list.engine_error)))
        }
    }
}

impl Container {
    fn name(&self) -> &str {
        if self.name.is_empty() { self.id.get(..12).unwrap_or(&self.id) } else { &self.name }
    }

    fn rows(&self) -> Vec<Vec<String>> {
        let row = |cells: [&str; 3]| {
            [self.name(), &self.state].into_iter().chain(cells).map(str::to_owned).collect()
        };
        if self.services.is_empty() {
            let why = match (self.state.as_str(), self.problems.is_empty()) {
                (_, false) => "see below",
                ("unknown", true) => "not inspected yet",
                ("crashed" | "restarting" | "created", true) => "does not run",
                (_, true) => "not labelled, or ignored",
            };
            return vec![row(["-", "-", why])];
        }
        let rows = self.services.iter().map(|Service { service, address, port, status }| {
            let host = if address.contains(':') { format!("[{address}]") } else { address.clone() };
            // The status is that of the checks. The servers may have refused the service all the same.
            let hint = if self.problems.is_empty() { "" } else { ", but see below" };
            row([service, &format!("{host}:{port}"), &format!("{status}{hint}")])
        });
        rows.collect()
    }
}

#[test]
fn the_status_of_a_service_points_to_the_problems_of_its_container() {
    let status = |problems: &str| {
        let service = r#"{"Service":"web","Address":"::1","Port":80,"Status":"passing"}"#;
        let container = format!(
            r#"{{"ID":"1","Name":"a","State":"running","Services":[{service}],"Problems":[{problems}]}}"#
        );
        serde_json::from_str::<Container>(&container).unwrap().rows().remove(0).remove(4)
    };
    assert_eq!(["", r#""refused""#].map(status), ["passing", "passing, but see below"]);
}
