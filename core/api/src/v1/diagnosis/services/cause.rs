//! The check that most of a service's critical instances fail.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use tribune_state::catalog::SERF_HEALTH;
use tribune_state::history::HealthChange;
use tribune_state::{Check, Reader, Status, aggregate};

/// The likely cause of a service's failure.
#[derive(Debug)]
pub(super) struct Cause<'a> {
    /// One of the checks that fail alike.
    sample: &'a Check,
    /// The number of instances that fail in this way, and that of all instances.
    count: usize,
    total: usize,
    /// Whether the history shows that none of the instances has been healthy.
    is_new: bool,
}

impl<'a> Cause<'a> {
    /// `None`: no instance is critical.
    pub(super) fn find(rows: Reader<'a>, name: &str) -> Option<Self> {
        let instances = rows.health_service(name).1;
        // By the outputs without their digits, in which addresses and times differ. `None`: the agent has failed.
        let mut groups = BTreeMap::<Option<String>, (usize, &Check)>::new();
        for instance in &instances {
            if aggregate(instance.checks.iter().copied()) != Status::Critical {
                continue;
            }
            let failed = instance.checks.iter().filter(|it| it.status == Status::Critical);
            // The other checks of a failed agent are out of date.
            let Some(check) = failed.min_by_key(|it| it.id != SERF_HEALTH) else { continue };
            let pattern = || first_line(check).replace(|it: char| it.is_ascii_digit(), "");
            groups.entry((check.id != SERF_HEALTH).then(pattern)).or_insert((0, check)).0 += 1;
        }
        let (count, sample) = groups.into_values().min_by_key(|it| Reverse(it.0))?;
        let is_new =
            rows.service_history(name).next().is_some() && !has_failed_instance(rows, name);
        Some(Self { sample, count, total: instances.len(), is_new })
    }

    pub(super) fn advice(&self) -> &'static str {
        if self.sample.id == SERF_HEALTH {
            "Check those machines, their agents, and the network between the agents."
        } else if self.is_new && !self.sample.is_of_node() {
            "No instance has passed since its registration. Check the last deployment, and the definition of the check."
        } else {
            "Check whether the instances really fail, or only the check or something that they all depend on."
        }
    }
}

impl fmt::Display for Cause<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { sample, count, total, .. } = self;
        let node = &sample.node;
        if *count == 1 {
            write!(f, "On {node}, ")?;
        } else if count == total {
            write!(f, "All {total} instances fail alike. On {node}, ")?;
        } else {
            write!(f, "{count} of {total} instances fail alike. On {node}, ")?;
        }
        if sample.id == SERF_HEALTH {
            return f.write_str("the agent has failed.");
        }
        let name = shortened(if sample.name.is_empty() { &sample.id } else { &sample.name });
        match first_line(sample) {
            "" => write!(f, "the check {name:?} has no output."),
            output => write!(f, "the check {name:?} says: {}.", output.trim_end_matches('.')),
        }
    }
}

/// Whether the history shows that an instance which is still registered has been healthy before it failed.
pub(super) fn has_failed_instance(rows: Reader<'_>, name: &str) -> bool {
    let mut failed = BTreeSet::new();
    for HealthChange { node, check, service_id, old, new, .. } in rows.service_history(name) {
        if check.is_empty() {
            failed.remove(&(node, service_id));
        } else if *new == Some(Status::Critical) && old.is_some() {
            failed.insert((node, service_id));
        }
    }
    !failed.is_empty()
}

pub(in crate::v1::diagnosis) fn first_line(check: &Check) -> &str {
    shortened(check.output.lines().map(str::trim).find(|it| !it.is_empty()).unwrap_or_default())
}

pub(in crate::v1::diagnosis) fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_LEN_MAX)]
}

const TEXT_LEN_MAX: usize = 200;
