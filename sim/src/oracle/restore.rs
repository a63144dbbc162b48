//! RS-1: a restore that has succeeded is committed. One that was refused, or whose backup is damaged, never is.

use std::collections::BTreeMap;

use tribune_base::id::Uuid;

use super::Report;
use crate::time::SimTime;

#[derive(Debug, Default)]
pub(crate) struct Restores {
    uploads: BTreeMap<Uuid, Progress>,
    /// When the first restore was committed.
    pub(crate) first_at: Option<SimTime>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Progress {
    Open,
    Refused,
    Committed,
}

impl Restores {
    pub(super) fn on_upload(&mut self, id: Uuid, is_damaged: bool) {
        self.uploads.insert(id, if is_damaged { Progress::Refused } else { Progress::Open });
    }

    /// Checks an entry that has replaced the rows.
    pub(super) fn on_committed(&mut self, report: &mut Report, id: Uuid) {
        self.first_at.get_or_insert(report.now);
        let before = self.uploads.insert(id, Progress::Committed);
        report.require(before == Some(Progress::Open), "RS-1", || {
            format!("the upload {id} is restored, but was {before:?}")
        });
    }

    /// Checks the response to the operator. The status 500 leaves the outcome open.
    pub(crate) fn on_response(&mut self, report: &mut Report, id: Uuid, status: u16) {
        let Some(progress) = self.uploads.get_mut(&id).filter(|_| status != 500) else { return };
        report.require((status == 200) == (*progress == Progress::Committed), "RS-1", || {
            format!("the upload {id} ends with the status {status}, but is {progress:?}")
        });
        if status != 200 {
            *progress = Progress::Refused;
        }
    }
}
