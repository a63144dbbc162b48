//! The steps that make another datacenter the primary. The command and the simulators take the same ones.
//!
//! Each step follows from what the datacenters report, and is one entry in one log. So a promotion can be interrupted and
//! repeated. A forced one promotes the datacenter with the newest copy, which then hands over like any primary.

use tribune_base::bug;
use tribune_state::federation::retired_text;

use super::{Status, rebuilt_text};

/// How a primary with empty servers gets the tokens again. Without them, it trusts no other datacenter.
pub const REBUILT_REMEDY: &str = "Restore its backup, and then run `tribune datacenter promote -force` for it. Without a \
                                  backup, promote another datacenter with -force, and then name that one as \
                                  primary_datacenter on the rebuilt servers";

/// Such a primary also lacks the authorities of the others.
const OWN_KEYS_REMEDY: &str = "If the datacenters have their own cluster keys, promote another one with -force, and add this \
                               one with a token from `tribune join-token create -new-datacenter`";

/// A promotion in progress.
#[derive(Clone, Debug)]
pub struct Promotion {
    target: String,
    may_force: bool,
    /// The epoch that it has tried to force. It forces no later one, even if that primary is silent for a moment.
    forced: Option<u64>,
}

/// What one datacenter has answered.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Report {
    /// Its name.
    pub datacenter: String,
    /// Its status, or why it has none.
    pub status: Result<Status, String>,
}

/// What to do next. After each step but the last two, ask all datacenters again.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Step {
    /// Create the record in this datacenter, which is the configured primary.
    Begin(String),
    /// The primary gives the next epoch to the target.
    HandOver {
        /// The primary.
        from: String,
        /// The status of the target.
        to: Box<Status>,
        /// The next epoch.
        epoch: u64,
    },
    /// A datacenter takes the next epoch. The changes after [`Status::confirmed`] may be lost.
    TakeOver {
        /// Its status.
        at: Box<Status>,
        /// The next epoch.
        epoch: u64,
    },
    /// Wait, for this reason.
    Wait(String),
    /// Only a forced promotion is possible.
    NeedsForce {
        /// Why.
        reason: String,
        /// The status of the datacenter whose copy it would take.
        copy: Box<Status>,
    },
    /// The promotion is impossible, for this reason.
    Refuse(String),
    /// The target accepts global writes in this epoch.
    Done(u64),
}

impl Step {
    /// Whether a datacenter that has refused a step with this text will go on doing so, until an operator acts.
    pub fn is_final_refusal(text: &str) -> bool {
        let parts = ["does not support the format", "has never copied the tokens", "is retired"];
        parts.iter().any(|it| text.contains(it))
    }

    /// The path and the parameters of the `PUT` that takes the step, if it is a request.
    pub fn request(&self) -> Option<(String, String)> {
        let (path, query) = match self {
            Self::Begin(at) => ("begin".to_owned(), format!("dc={at}")),
            Self::HandOver { from, to, epoch } => (
                format!("hand-over/{}", to.datacenter),
                format!("dc={from}&epoch={epoch}&founded={}", to.founded),
            ),
            Self::TakeOver { at, epoch } => {
                ("take-over".to_owned(), format!("dc={}&epoch={epoch}", at.datacenter))
            }
            Self::Wait(_) | Self::NeedsForce { .. } | Self::Refuse(_) | Self::Done(_) => {
                return None;
            }
        };
        Some((format!("/v1/federation/{path}"), query))
    }
}

impl Promotion {
    /// With `may_force`, it goes on without a primary that does not answer.
    pub fn new(target: impl Into<String>, may_force: bool) -> Self {
        Self { target: target.into(), may_force, forced: None }
    }

    /// The next step, by the reports of all datacenters.
    pub fn next(&mut self, reports: &[Report]) -> Step {
        let name = &self.target;
        let target = reports.iter().find(|it| it.datacenter == *name).map(|it| &it.status);
        let mut members: Vec<_> = reports.iter().filter_map(|it| it.status.as_ref().ok()).collect();
        if let Some(Ok(target)) = target {
            let is_retired =
                |it: &Status| it.datacenter != *name && target.retired.contains(&it.datacenter);
            members.retain(|it| it.is_related(target) && !is_retired(it));
        }
        let retired: Vec<_> = members.iter().copied().flat_map(|it| &it.retired).collect();
        // A retired datacenter may know that only from the refusals of the others.
        let text = retired_text(name);
        let is_refused = |it: &Report| it.status.as_ref().is_err_and(|it| it.contains(&text));
        let target = match target {
            _ if retired.contains(&name) || reports.iter().any(is_refused) => {
                return Step::Refuse(format!(
                    "{text}. First run `tribune datacenter retire -undo {name}`"
                ));
            }
            Some(Ok(status)) => status,
            Some(Err(error)) => return Step::Wait(format!("{name} does not answer: {error}")),
            None => {
                return Step::Refuse(format!("There is no datacenter {name} in this federation"));
            }
        };
        members.retain(|it| !retired.contains(&&it.datacenter));
        if !target.has_acl && members.iter().any(|it| it.has_acl) {
            return Step::Refuse(format!(
                "{name} has no access control, unlike the other datacenters"
            ));
        }
        let epoch = members.iter().map(|it| it.epoch).max().unwrap_or(0);
        let newest: Vec<_> = members.into_iter().filter(|it| it.epoch == epoch).collect();
        // If the newest epochs differ, the target's side wins.
        let side = if target.epoch == epoch { target } else { newest[0] };
        let (side, others): (Vec<&Status>, Vec<_>) =
            newest.into_iter().partition(|it| it.has_epoch_of(side));
        if let Some(other) = others.first() {
            let (a, b) = (&side[0].primary, &other.primary);
            return self.force(&side, format!("{a} and {b} both have the epoch {epoch}"));
        }
        let designated = if epoch == 0 { target } else { side[0] };
        // It could not follow the datacenter that would be promoted in its place.
        if designated.has_rebuilt_primary(target) && target.epoch == 0 && target.has_acl {
            let text = rebuilt_text(name);
            return Step::Refuse(format!(
                "{text}, and follows no other datacenter. {REBUILT_REMEDY}"
            ));
        }
        let primary = side.iter().find(|it| {
            it.datacenter == designated.primary && (epoch == 0 || it.founded == it.primary_founded)
        });
        match primary {
            // It would begin a second federation.
            Some(_) if self.may_force && epoch == 0 && reports.len() == 1 => Step::Refuse(format!(
                "{name} has no record of a federation and reaches no other datacenter, so there is nothing to force. If it \
                 was rebuilt, let it join the WAN pool first. {OWN_KEYS_REMEDY}"
            )),
            Some(primary) if primary.is_primary => plan(primary, target),
            _ if let Some(reason) = handover_in_progress(&side, reports) => Step::Wait(reason),
            _ => self.force(&side, why_no_primary(designated, reports)),
        }
    }

    /// Promotes the datacenter with the newest copy among those of one epoch.
    fn force(&mut self, side: &[&Status], reason: String) -> Step {
        let rank =
            |it: &&&Status| (it.has_acl, it.is_primary, it.copied, it.datacenter == self.target);
        let best =
            *side.iter().max_by_key(rank).expect("the side has the datacenter that defines it");
        // The configured primary has the epoch 1, also before it has a record.
        let epoch = best.epoch.max(1) + 1;
        if !self.may_force {
            Step::NeedsForce { reason, copy: best.clone().into() }
        } else if *self.forced.get_or_insert(epoch) == epoch {
            Step::TakeOver { at: best.clone().into(), epoch }
        } else {
            Step::Wait(reason)
        }
    }
}

/// The next step while the primary answers. Global writes pause until the target has their last change, so it must be close.
fn plan(primary: &Status, target: &Status) -> Step {
    if primary.epoch == 0 {
        return Step::Begin(primary.datacenter.clone());
    }
    if primary.datacenter == target.datacenter {
        return Step::Done(primary.epoch);
    }
    let is_recent = target.lag_millis.is_some_and(|it| it <= LAG_MAX_MILLIS);
    let is_close = target.has_epoch_of(primary) && primary.fork <= target.copied;
    if is_close && target.is_complete && is_recent && target.error.is_none() {
        let (from, epoch) = (primary.datacenter.clone(), primary.epoch + 1);
        if bug!(F10) {
            return Step::TakeOver { at: target.clone().into(), epoch };
        }
        return Step::HandOver { from, to: target.clone().into(), epoch };
    }
    let error = target.error.as_ref().map(|it| format!(": {it}")).unwrap_or_default();
    Step::Wait(format!(
        "{} has not caught up with {}{error}",
        target.datacenter, primary.datacenter
    ))
}

/// The cluster of the newest epoch answers, and another one has the changes that it lacks.
fn handover_in_progress(side: &[&Status], reports: &[Report]) -> Option<String> {
    let source = side.iter().find(|it| it.epoch != 0 && it.is_complete && it.fork <= it.copied)?;
    let mut answers = reports.iter().filter_map(|it| it.status.as_ref().ok());
    let next = answers
        .find(|it| (&it.datacenter, it.founded) == (&source.primary, source.primary_founded))?;
    let error = next.error.as_ref().map(|it| format!(": {it}")).unwrap_or_default();
    Some(format!("{} is copying the last changes{error}", next.datacenter))
}

fn why_no_primary(status: &Status, reports: &[Report]) -> String {
    let name = &status.primary;
    match reports.iter().find(|it| it.datacenter == *name).map(|it| &it.status) {
        Some(Err(error)) => format!("The primary datacenter {name} does not answer: {error}"),
        None => format!("The primary datacenter {name} is not in the WAN pool"),
        Some(Ok(it)) if status.epoch == 0 => format!("{name} follows {} itself", it.primary),
        Some(Ok(it)) if status.has_rebuilt_primary(it) => rebuilt_text(name),
        Some(Ok(_)) => format!("{name} lacks changes that no datacenter can give it"),
    }
}

/// A primary without changes confirms a copy every five seconds.
const LAG_MAX_MILLIS: u64 = 15_000;
