//! The notes about halted rollouts, which stand above each page.

use maud::{Html, html};
use tribune_acl::Resource;
use tribune_base::id::Index;

use crate::component::{hidden, note, shortened};
use crate::frame::Frame;

/// An application whose instances do not take the current keys, because one has failed with them.
#[derive(Clone, Debug)]
pub struct HaltedRollout {
    /// The name after `-report`.
    pub application: String,
    /// The instance that has failed last.
    pub instance: String,
    /// Why it has failed.
    pub reason: String,
    /// Whether an instance runs. Otherwise the application may have been shut down.
    pub is_running: bool,
    /// A folder that the instances read.
    pub folder: String,
    /// The keys whose deletion resumes the rollout, in order, each with its index.
    pub records: Vec<(String, Index)>,
}

impl HaltedRollout {
    /// The value of the field `do` in the form that resumes a rollout. Any page takes that form.
    pub const RESUME: &'static str = "resume-rollout";

    fn note(&self, frame: &Frame<'_>) -> Html {
        let may_resume = self.records.iter().all(|it| frame.may_write(Resource::Key, &it.0));
        let text = html! {
            b { "The rollout of " (self.application) " is halted. " }
            (self.instance) " has failed with the current keys: " code { (shortened(&self.reason, 4)) } ". "
            @if !self.is_running { "No instance runs now. " }
            a href=(frame.links.key(self.folder.as_bytes())) { "Correct the keys" }
            ", or resume if the cause lay elsewhere."
            @if may_resume {
                form method="post" action="?" {
                    (hidden("folder", &self.folder))
                    @for (key, index) in &self.records { (hidden("object", format!("{index}/{key}"))) }
                    button name="do" value=(Self::RESUME) aria-label={ "Resume the rollout of " (self.application) } {
                        "Resume"
                    }
                }
            }
        };
        note(if self.is_running { "crit" } else { "warn" }, "status", &text)
    }
}

pub(crate) fn notes(rollouts: &[HaltedRollout], frame: &Frame<'_>) -> Html {
    let (shown, others) = rollouts.split_at(rollouts.len().min(NOTES_MAX));
    html! {
        @for rollout in shown { (rollout.note(frame)) }
        @if !others.is_empty() {
            details.note.crit[others.iter().any(|it| it.is_running)] {
                summary { "More halted rollouts: " (others.len()) }
                @for rollout in others { (rollout.note(frame)) }
            }
        }
    }
}

/// Further notes are folded, so that they do not displace the page.
const NOTES_MAX: usize = 2;
