//! Separates lasting problems from those of a moment, such as a restart.

use super::Finding;

/// The findings that two periodic diagnoses in a row have had.
#[derive(Clone, Debug, Default)]
pub struct Lasting {
    previous: Vec<Finding>,
    lasting: Vec<Finding>,
}

impl Lasting {
    /// Takes the findings of the next diagnosis. Returns the problems that have begun to last or have changed
    /// their severity, and those that have ended.
    pub fn update(&mut self, findings: Vec<Finding>) -> (Vec<Finding>, Vec<Finding>) {
        let has = |all: &[Finding], one: &Finding| all.iter().any(|it| it.is_same(one));
        let lasting = findings.iter().filter(|it| has(&self.previous, it)).cloned().collect();
        let mut before = std::mem::replace(&mut self.lasting, lasting);
        let mut begun = self.lasting.clone();
        begun.retain(|new| !before.iter().any(|it| it.is_same(new) && it.severity == new.severity));
        // An outage replaces the findings about single servers, but does not end their problems.
        before.retain(|it| !has(&findings, it) && !findings.iter().any(Finding::is_outage));
        self.previous = findings;
        (begun, before)
    }

    /// The problems that last.
    pub fn findings(&self) -> &[Finding] {
        &self.lasting
    }
}

#[test]
fn a_problem_begins_with_its_second_finding_and_is_reported_once_for_each_severity() {
    use super::Severity::{Critical, Warning};
    let (mut lasting, warning) = (Lasting::default(), Some(Warning));
    let counts = [warning, None, warning, warning, warning, Some(Critical), None].map(|severity| {
        let finding = severity.map(|it| it.finding("a", "", String::new(), ""));
        let (begun, ended) = lasting.update(Vec::from_iter(finding));
        (begun.len(), ended.len())
    });
    assert_eq!(counts, [(0, 0), (0, 0), (0, 0), (1, 0), (0, 0), (1, 0), (0, 1)]);
}

#[test]
fn a_stopped_server_does_not_count_as_back_when_the_quorum_is_lost() {
    let mut lasting = Lasting::default();
    for kind in ["server_down", "server_down", "no_quorum"] {
        let finding = super::Severity::Warning.finding(kind, "", String::new(), "");
        assert_eq!(lasting.update(vec![finding]).1, []);
    }
}
