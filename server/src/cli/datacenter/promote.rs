//! `tribune datacenter promote`

use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use hyper::Method;
use tribune_api::federation::{Promotion, Report, Status, Step};
use tribune_api::query_pairs;
use tribune_api::traffic::period_text;
use tribune_base::duration;
use tribune_base::time::WallTime;

use super::survey::{Survey, primary, reason};
use crate::cli::client::RequestError;
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};

/// Make a datacenter the primary, in which tokens and shared keys are written
#[derive(Args, Debug)]
pub(crate) struct Promote {
    /// Go on if the primary does not answer, and lose the changes that no other datacenter has copied.
    #[arg(long)]
    force: bool,
    /// How long to wait for the datacenters. Repeat the command to go on.
    #[arg(long, value_name = "duration", default_value = "1m", value_parser = duration::parse)]
    timeout: Duration,
    #[command(flatten)]
    target: Target,
    /// The new primary.
    #[arg(value_name = "NAME")]
    name: String,
}

impl Promote {
    pub(super) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let mut survey = Survey::for_changing(&self.target, terminal)?;
        let mut promotion = Promotion::new(&self.name, self.force);
        let (start, mut said) = (Instant::now(), String::new());
        loop {
            let reports = survey.ask()?;
            let step = promotion.next(&reports);
            let mut state = match &step {
                Step::Done(epoch) => {
                    self.report(*epoch, &reports, terminal);
                    return Ok(());
                }
                Step::Refuse(reason) => return Err(Failure::new(format!("Error! {reason}"))),
                Step::NeedsForce { reason, copy } => {
                    return Err(Failure::new(format!(
                        "Error! {reason}\nWith -force, {}",
                        what_is_lost(copy)
                    )));
                }
                Step::Wait(reason) => format!("Waiting: {reason}"),
                Step::Begin(at) => format!("Creating the record of the federation in {at}"),
                Step::HandOver { from, to, .. } => {
                    format!("{from} hands over to {}", to.datacenter)
                }
                Step::TakeOver { at, .. } => format!("Forcing the promotion: {}", what_is_lost(at)),
            };
            // A wait of a moment is normal.
            let is_news = !matches!(step, Step::Wait(_)) || QUIET_MAX < start.elapsed();
            if is_news && said != state {
                terminal.item(&state);
                said.clone_from(&state);
            }
            match send(&survey, &step) {
                Err(error) if is_final(&error) => {
                    return Err(Failure::new(format!("Error promoting {}: {error}", self.name)));
                }
                // The next reports show whether the step has taken effect.
                Err(error) => {
                    state = reason(error);
                    terminal.note(format!("The step has failed: {state}"));
                    thread::sleep(PAUSE * 10);
                }
                Ok(()) => thread::sleep(PAUSE),
            }
            if self.timeout < start.elapsed() {
                return Err(self.timed_out(&survey.ask().unwrap_or(reports), &state));
            }
        }
    }

    /// A forced promotion may have made another datacenter the primary on its way.
    fn timed_out(&self, reports: &[Report], state: &str) -> Failure {
        let first = reports.iter().find_map(|it| it.status.as_ref().ok());
        let now = first.map_or("unknown", |it| primary(it, reports));
        Failure::new(format!(
            "Error! The promotion of {} has not ended, and the primary datacenter is {now} now. Repeat the command to go \
             on. {state}",
            self.name
        ))
    }

    fn report(&self, epoch: u64, reports: &[Report], terminal: &mut Terminal<'_>) {
        terminal
            .item(format!("Success! {} is the primary datacenter, in epoch {epoch}", self.name));
        for Report { datacenter, status } in reports {
            if status.is_err() {
                terminal.note(format!(
                    "{datacenter} has not answered. When it has returned, run `tribune datacenter lost`."
                ));
            }
        }
    }
}

/// Whether a step that has failed so would fail again after any wait.
fn is_final(error: &RequestError) -> bool {
    matches!(error, RequestError::Status { status, body }
        if (400..500).contains(status) || Step::is_final_refusal(body))
}

fn send(survey: &Survey, step: &Step) -> Result<(), RequestError> {
    let Some((path, query)) = step.request() else { return Ok(()) };
    survey.change(&Method::PUT, &path, &query_pairs(&query).collect::<Vec<_>>(), Bytes::new())
}

/// What a forced promotion loses if it takes this copy.
fn what_is_lost(copy: &Status) -> String {
    let Status { datacenter, primary, .. } = copy;
    let lost = match copy.confirmed.zip(copy.lag_millis) {
        _ if copy.is_primary => "The changes of the other side".to_owned(),
        Some((at, lag)) => {
            format!(
                "The changes in {primary} after {}, {} ago,",
                WallTime(at),
                period_text(lag / 1_000)
            )
        }
        None => format!("All changes in {primary}"),
    };
    format!(
        "the copy of {datacenter} counts. {lost} may be lost, also deletions of tokens. `tribune datacenter lost` lists them when \
         a datacenter that has them returns."
    )
}

const PAUSE: Duration = Duration::from_millis(100);
const QUIET_MAX: Duration = Duration::from_secs(8);
