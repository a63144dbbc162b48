//! What an import has done, and what it has left to the operator.

use std::collections::BTreeMap;

use tribune_client::command::table;
use tribune_client::command::terminal::{Failure, Terminal};

use super::object::{Id, Kind, Objects, Omission, Part};
use super::plan::Plan;

#[derive(Default)]
pub(super) struct Report {
    /// The number of objects in the source, at the last pass.
    found: BTreeMap<Kind, usize>,
    /// The number of changes by their verb, in all passes.
    changes: BTreeMap<(Kind, &'static str), usize>,
    /// At the last pass.
    omitted: BTreeMap<Id, Omission>,
    /// Whether the source has hidden some objects of a part, at the last pass.
    pub(super) partial: BTreeMap<Part, bool>,
}

impl Report {
    /// Adds a pass that has compared the objects for which `covers` holds. Returns a line about it, unless nothing
    /// is new.
    pub(super) fn add(
        &mut self,
        part: Part,
        source: &Objects,
        plan: &Plan<'_>,
        covers: impl Fn(&Id) -> bool,
    ) -> Option<String> {
        self.found.iter_mut().filter(|it| it.0.part() == part).for_each(|it| *it.1 = 0);
        source.keys().for_each(|it| *self.found.entry(it.kind).or_default() += 1);
        for change in &plan.changes {
            self.found.entry(change.id.kind).or_default();
            *self.changes.entry((change.id.kind, change.verb())).or_default() += 1;
        }
        let failed: Vec<_> = plan.omitted.iter().filter(|it| it.1.is_failure()).collect();
        let has_news =
            !plan.changes.is_empty() || failed.iter().any(|it| !self.omitted.contains_key(it.0));
        self.omitted.retain(|id, _| !covers(id));
        self.omitted.extend(plan.omitted.iter().map(|(id, it)| ((*id).clone(), it.clone())));
        has_news.then(|| format!("{part}: {} changed, {} failed", plan.changes.len(), failed.len()))
    }

    pub(super) fn print(&self, is_verbose: bool, terminal: &mut Terminal<'_>) {
        let rows = self.found.iter().map(|(kind, found)| {
            let changes = |verb| self.changes.get(&(*kind, verb)).copied().unwrap_or(0);
            let omitted = |failed| {
                self.omitted
                    .iter()
                    .filter(|it| it.0.kind == *kind && it.1.is_failure() == failed)
                    .count()
            };
            let counts = [
                *found,
                changes("create"),
                changes("update"),
                changes("delete"),
                omitted(false),
                omitted(true),
            ];
            [kind.name().to_owned()].into_iter().chain(counts.map(|it| it.to_string())).collect()
        });
        terminal.line(table::titled(
            &["Kind", "Source", "Created", "Updated", "Deleted", "Skipped", "Failed"],
            rows,
        ));
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        self.omitted.iter().for_each(|(id, it)| groups.entry(it).or_default().push(id));
        for (omission, ids) in groups {
            terminal.line(match omission {
                Omission::Failed(reason) => format!("\nFailed, because {reason}:"),
                Omission::Skipped(reason) => format!("\nSkipped, because {reason}:"),
            });
            let shown = if is_verbose { ids.len() } else { EXAMPLES_MAX };
            ids.iter().take(shown).for_each(|it| terminal.line(format!("  {it}")));
            if shown < ids.len() {
                terminal.line(format!("  and {} more, which -verbose lists", ids.len() - shown));
            }
        }
    }

    /// Prints the last line, and fails unless the copy is complete.
    pub(super) fn conclude(
        &self,
        is_dry_run: bool,
        terminal: &mut Terminal<'_>,
    ) -> Result<(), Failure> {
        if self.found.is_empty() {
            return Err(Failure::new(
                "The source shows no data. Check -source-token, -source-prefix and -only",
            ));
        }
        let mut has_failed = self.omitted.values().any(Omission::is_failure);
        for (part, _) in self.partial.iter().filter(|it| *it.1) {
            terminal.line(format!(
                "\nThe source hides some of {part} from -source-token. Nothing of it was deleted."
            ));
            has_failed = true;
        }
        terminal.line(match (is_dry_run, has_failed) {
            (true, _) => "\nThis was a dry run. Nothing was written.",
            (false, true) => "\nThe import is incomplete. Resolve the failures and run it again.",
            (false, false) => "\nThe import is complete.",
        });
        if has_failed { Err(Failure::silent(2)) } else { Ok(()) }
    }
}

const EXAMPLES_MAX: usize = 5;
