//! RI-1, election safety: a term has at most one leader in the whole run, including leaders that
//! crashed.

use std::collections::{BTreeMap, BTreeSet};

use tribune_base::id::{ServerId, Term};

use super::Report;

/// The leader of each term so far.
#[derive(Debug, Default)]
pub(crate) struct Election {
    leaders: BTreeMap<Term, ServerId>,
}

impl Election {
    /// Forgets the lost leaders of the terms after `term`.
    pub(crate) fn forget_after(&mut self, term: Term, survivors: &BTreeSet<ServerId>) {
        self.leaders.retain(|it, leader| *it <= term || survivors.contains(leader));
    }

    pub(crate) fn on_leader(&mut self, report: &mut Report, id: ServerId, term: Term) {
        let leader = *self.leaders.entry(term).or_insert(id);
        report.require(leader == id, "RI-1", || {
            format!("both {leader} and {id} are leaders of term {term}")
        });
    }
}

#[test]
fn a_second_leader_of_a_term_is_detected() {
    let (mut election, mut report) = (Election::default(), Report::default());
    election.on_leader(&mut report, ServerId(1), Term(3));
    election.on_leader(&mut report, ServerId(2), Term(4));
    election.on_leader(&mut report, ServerId(1), Term(3));
    assert_eq!(report.first, None);
    election.on_leader(&mut report, ServerId(2), Term(3));
    assert_eq!(report.first.map(|it| it.id), Some("RI-1".into()));
}
