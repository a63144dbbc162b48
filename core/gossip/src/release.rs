//! Members of releases before 0.4.0 are refused. They speak the same version of gossip, so only their tag `build` tells.
//!
//! The rule concerns one member at a time. A member of 0.4.0 that has admitted such a member stays welcome, and only its
//! news of that member is dropped. Members that have left or failed are listed, in any release.

use crate::identity::Sighting;
use crate::member::{Identity, State, StateVersion};
use crate::output::Refusal;
use crate::pool::Pool;

/// All releases before 0.4.0. Their tag `build` is `RELEASE:REVISION`.
const TOO_OLD: [&str; 3] = ["0.1.0", "0.2.0", "0.3.0"];

/// Refuses a member whose release is too old.
pub(crate) fn refuse_too_old(member: &Identity) -> Option<Refusal> {
    let (release, _revision) = member.tags.get("build")?.split_once(':')?;
    if !TOO_OLD.contains(&release) {
        return None;
    }
    Some(Refusal::Release { name: member.name.clone(), release: release.into() })
}

impl Pool {
    /// A member that is too old has spoken for itself.
    ///
    /// If it has gone back from a later release, it would stay alive with its former tags, because it answers probes.
    pub(crate) fn on_too_old(&mut self, sender: &Identity) {
        if let Some(slot) = self.members.find(&sender.name).filter(|it| *it != self.me) {
            let known = self.members.get(slot);
            if known.state.is_live() && known.member.addr == sender.addr {
                self.mark_dead(slot, StateVersion::new(known.member.incarnation, State::Dead));
            }
        }
        self.sight(Sighting::TooOld(sender.clone()));
    }
}

#[cfg(test)]
mod tests;
