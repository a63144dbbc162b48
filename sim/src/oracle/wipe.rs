//! WD-1: a voter that has lost its disk has forgotten its promises. So it grants no vote and confirms no entry
//! until the group has removed it.

use tribune_base::id::ServerId;
use tribune_raft::{Configuration, Message};

use super::{After, Report};

#[derive(Debug, Default)]
pub(crate) struct Wipes {
    /// The member that has lost its disk, and whether it had a vote then.
    open: Option<(ServerId, bool)>,
}

impl Wipes {
    pub(crate) const fn on_wipe(&mut self, id: ServerId, is_voter: bool) {
        self.open = Some((id, is_voter));
    }

    /// Whether the group still counts on a server that has lost its disk.
    pub(crate) const fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// A configuration is committed.
    pub(crate) fn on_group(&mut self, group: &Configuration) {
        self.open.take_if(|it| !group.is_member(it.0));
    }

    pub(crate) fn on_send(&self, report: &mut Report, it: &After<'_>, message: &Message) {
        let promises = matches!(
            message,
            Message::RequestVoteResponse { granted: true, .. }
                | Message::AppendEntriesResponse { .. }
                | Message::HeartbeatResponse { .. }
        );
        report.require(!promises || self.open != Some((it.id(), true)), "WD-1", || {
            format!("{} has lost its disk and still has its vote, but sends {message:?}", it.id())
        });
    }
}
