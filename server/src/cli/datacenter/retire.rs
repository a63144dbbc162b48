//! `tribune datacenter retire`
//!
//! Without `-force`, it watches a running datacenter for ten seconds. It refuses if there are lost changes or callers
//! from other datacenters, or if either is unknown.

use std::thread;
use std::time::Duration;

use clap::Args;
use tribune_api::diagnosis;
use tribune_api::federation::{Report, Status};
use tribune_api::traffic::{CallerRow, Top};

use super::share::change;
use super::survey::{Survey, own, primary, reason};
use crate::cli::client::Reply;
use crate::cli::counted;
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};

/// Remove a datacenter from the federation, so that the others neither call it, nor answer it, nor wait for it
#[derive(Args, Debug)]
pub(crate) struct Retire {
    /// Go on although it has lost changes or callers, or was the primary and does not answer.
    #[arg(long, conflicts_with = "undo")]
    force: bool,
    /// Let the datacenter take part again.
    #[arg(long)]
    undo: bool,
    #[command(flatten)]
    target: Target,
    /// The datacenter.
    #[arg(value_name = "NAME")]
    name: String,
}

impl Retire {
    pub(super) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let name = &self.name;
        let mut survey = Survey::for_changing(&self.target, terminal)?;
        let reports = survey.ask()?;
        let (own, is_retired) = (own(&reports)?, |it: &Status| it.retired.contains(name));
        if self.undo && !is_retired(own) {
            terminal.note(format!("Warning: {name} is not retired, so nothing was changed"));
            return Ok(());
        }
        if !self.undo && !is_retired(own) {
            let check = self.check(&survey, own, &reports, terminal);
            check.map_err(|it| format!("Error! {it}"))?;
        }
        let path = format!("/v1/federation/retire/{name}");
        let reached = change(&mut survey, &reports, &path, self.undo, is_retired, terminal)?;
        if self.undo {
            terminal.item(format!("Success! {name} is no longer retired for {reached}"));
        } else {
            terminal.item(format!("Success! {name} is retired for {reached}"));
            terminal.item(format!(
                "Stop its servers, and remove them from retry_join_wan. If you no longer trust {name}, also replace the \
                 gossip key of the WAN pool, and the tokens that were used there."
            ));
        }
        Ok(())
    }

    /// Fails if the datacenter cannot be retired, or only with `-force`.
    fn check(
        &self,
        survey: &Survey,
        own: &Status,
        reports: &[Report],
        terminal: &mut Terminal<'_>,
    ) -> Result<(), String> {
        let name = &self.name;
        if !survey.names.contains(name) {
            return Err(format!("There is no datacenter {name}"));
        } else if primary(own, reports) == name {
            return Err(format!("{name} is the primary datacenter. Promote another one first"));
        } else if own.datacenter == *name {
            return Err(format!(
                "The agent is in {name}. Name an agent of a datacenter that stays with -http-addr"
            ));
        }
        let report = reports.iter().chain(&survey.unrelated).find(|it| it.datacenter == *name);
        let problem = match report.map(|it| &it.status) {
            Some(Err(why)) if !survey.runs(name) => return self.check_silent(own, why, terminal),
            _ if self.force => return Ok(()),
            Some(Ok(status)) => {
                lost_changes(own, status).or_else(|| self.callers(survey, terminal))
            }
            Some(Err(why)) => Some(format!("Its lost changes and its callers are unknown: {why}")),
            None => Some("Its lost changes and its callers are unknown".to_owned()),
        };
        let Some(problem) = problem else { return Ok(()) };
        Err(format!("{name} still runs. {problem}. With -force, it is retired anyway"))
    }

    /// The same for a datacenter of which no server answers.
    fn check_silent(
        &self,
        own: &Status,
        why: &str,
        terminal: &mut Terminal<'_>,
    ) -> Result<(), String> {
        let (name, was_primary) = (&self.name, own.relatives.contains(&self.name));
        let mut text = format!(
            "{name} does not answer: {why}. Once it is retired, the changes that only it has are never listed"
        );
        if was_primary {
            text += ". It was the primary, so tokens that it has revoked may go on working";
            if !self.force {
                return Err(format!("{text}. With -force, it is retired anyway"));
            }
        }
        terminal.note(format!("Warning: {text}"));
        Ok(())
    }

    /// The callers that the datacenter has in other ones, or why they are unknown.
    fn callers(&self, survey: &Survey, terminal: &mut Terminal<'_>) -> Option<String> {
        terminal.item(format!("Watching {} for callers in other datacenters", self.name));
        // The requests of this command must not count.
        thread::sleep(CALLERS_PERIOD);
        let top = survey.client.get("/v1/operator/top", &[("dc", &self.name)]);
        let top: Top = match top.and_then(Reply::json) {
            Ok(top) => top,
            Err(error) => return Some(format!("Its callers are unknown: {}", reason(error))),
        };
        let remote = top.callers.iter().filter(|it| it.identity.other_datacenter);
        let remote: Vec<_> = remote.map(describe).collect();
        let command = format!("`tribune top -datacenter={}`", self.name);
        if !remote.is_empty() {
            let callers = diagnosis::list(&remote);
            Some(format!("It has callers in other datacenters, which {command} shows: {callers}"))
        } else if top.has_all_callers() {
            None
        } else {
            Some(format!("Its callers are unknown, because {command} shows only a part of them"))
        }
    }
}

/// The lost changes that a datacenter lists, or why it may have some.
fn lost_changes(own: &Status, status: &Status) -> Option<String> {
    if status.lost != 0 {
        let changes = counted(status.lost, "lost change");
        Some(format!("It has {changes}, which `tribune datacenter lost` applies or discards"))
    } else if status.is_related(own) && !(status.has_epoch_of(own) && status.is_complete) {
        Some("Its lost changes are unknown until it has caught up with the primary".to_owned())
    } else {
        None
    }
}

fn describe(caller: &CallerRow) -> String {
    let mut text = caller.address_text();
    if !caller.node.is_empty() {
        text = format!("{text} at {}", caller.node);
    }
    text.extend(caller.identity.token().map(|it| format!(" with {it}")));
    text
}

/// A request counts in `top` for up to this time.
const CALLERS_PERIOD: Duration = Duration::from_secs(10);
