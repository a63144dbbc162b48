//! Decides what to write. All rules that protect the target's own data are here.
//!
//! If the source shows no keys or no nodes at all, their copies are deleted only with `-overwrite`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::journal::Journal;
use super::object::{Fingerprint, Id, Kind, Object, Objects, Omission, Part, lacks};

/// What the operator has permitted, by the flags with these names.
#[derive(Clone, Copy)]
pub(super) struct Permissions {
    pub(super) overwrite: bool,
    pub(super) prune: bool,
    /// With it, `overwrite` was given in advance, and confirms no loss of the source's data.
    pub(super) follow: bool,
    /// The source has objects outside of this plan, so it does not look empty.
    pub(super) has_others: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Change<'a> {
    pub(super) id: &'a Id,
    pub(super) old: Option<&'a Object>,
    pub(super) new: Option<&'a Object>,
}

#[derive(Default)]
pub(super) struct Plan<'a> {
    /// Deletions are first, because they free names. `batch` refines the order for a catalog.
    pub(super) changes: Vec<Change<'a>>,
    /// Copies that need only a line in the journal.
    pub(super) settled: Vec<Change<'a>>,
    pub(super) omitted: BTreeMap<&'a Id, Omission>,
}

impl<'a> Plan<'a> {
    pub(super) fn new(
        source: &'a Objects,
        target: &'a Objects,
        journal: &Journal,
        may: Permissions,
    ) -> Self {
        let mut plan = Self::default();
        for (id, new) in source {
            let change = Change { id, old: target.get(id), new: Some(new) };
            let expected = journal.expected(id);
            if let Some(omission) = &new.omission {
                plan.omitted.insert(id, omission.clone());
            } else if change
                .old
                .is_some_and(|it| !(it.is_held && id.kind == Kind::Node) && it.equals(new))
            {
                if expected != [new.fingerprint] && (may.overwrite || !expected.is_empty()) {
                    plan.settled.push(change);
                }
            } else {
                plan.add(change, plan.obstacle(change, expected, may));
            }
        }
        let writes = plan.changes.len();
        plan.add_deletions(source, target, journal, may);
        plan.changes.rotate_left(writes);
        plan.omit_duplicates(target);
        plan
    }

    fn add(&mut self, change: Change<'a>, obstacle: Option<Omission>) {
        match obstacle {
            Some(omission) => _ = self.omitted.insert(change.id, omission),
            None => self.changes.push(change),
        }
    }

    pub(super) fn lacks_parent(&self, change: Change<'_>) -> bool {
        change
            .added_parents()
            .iter()
            .any(|it| self.omitted.get(it).is_some_and(Omission::is_failure))
    }

    fn obstacle(
        &self,
        change: Change<'_>,
        expected: &[Fingerprint],
        may: Permissions,
    ) -> Option<Omission> {
        let [found, _] = change.fingerprints();
        Some(Omission::failed(if change.old.is_some_and(|it| it.is_held) {
            "a session or an agent holds it in the target"
        } else if self.lacks_parent(change) {
            LACKS_PARENT
        } else if may.overwrite
            || expected.contains(&found)
            || expected.is_empty() && found.is_none()
        {
            return None;
        } else if expected.is_empty() {
            "the target has another one of its own. -overwrite replaces that"
        } else {
            "its copy was changed or deleted in the target. -overwrite undoes that"
        }))
    }

    fn add_deletions(
        &mut self,
        source: &Objects,
        target: &'a Objects,
        journal: &Journal,
        may: Permissions,
    ) {
        let rewritten: BTreeSet<_> = self.changes.iter().map(|it| it.id).collect();
        let mut needed = BTreeSet::new();
        for (id, old) in target.iter().rev() {
            let expected = journal.expected(id);
            if lacks(source, id) && expected.iter().any(Option::is_some) {
                self.omitted.remove(id);
                let change = Change { id, old: Some(old), new: None };
                let can_be_hidden = matches!(id.kind.part(), Part::Acl | Part::Kv | Part::Catalog);
                let obstacle = if !may.prune {
                    Some(Omission::Skipped(
                        "the source does not show it. -prune deletes the copy, unless the source hides objects",
                    ))
                } else if is_below_hidden(id, source) {
                    Some(Omission::failed("the source hides the tree that it was in"))
                } else if journal.is_stranded(id) && (may.follow || !may.overwrite) {
                    Some(Omission::failed(
                        "the source looks rebuilt, and lacks it. -prune -overwrite without -follow deletes the copy",
                    ))
                } else if source.is_empty() && can_be_hidden && !may.overwrite && !may.has_others {
                    Some(Omission::failed(
                        "the source looks empty. If it really is, -overwrite deletes the copy",
                    ))
                } else if needed.contains(id) {
                    Some(Omission::failed(
                        "the source no longer has it, but objects of the target refer to it",
                    ))
                } else {
                    self.obstacle(change, expected, may)
                };
                self.add(change, obstacle);
                if !self.omitted.contains_key(id) {
                    continue;
                }
            }
            // The rows of the bridge have no fingerprint, and end with their node or service.
            if id.kind != Kind::Key && old.fingerprint.is_some() && !rewritten.contains(id) {
                needed.extend(old.parents());
            }
        }
    }

    /// Omits tokens whose secret, and nodes whose id, another object has. The target would rename that node.
    fn omit_duplicates(&mut self, target: &Objects) {
        let mut taken: BTreeMap<_, _> =
            target.iter().filter_map(|(id, it)| Some((unique(id, it)?, id))).collect();
        for change in std::mem::take(&mut self.changes) {
            let (id, mut obstacle) = (change.id, None);
            match unique(id, change.object()) {
                Some(value) if change.new.is_none() => _ = taken.remove(value),
                Some(value) if taken.get(value).is_some_and(|it| *it != id) => {
                    obstacle = Some(if id.kind == Kind::Token {
                        Omission::Skipped("another token of the target has its secret")
                    } else {
                        Omission::failed("another node of the target has its id")
                    });
                }
                _ if self.lacks_parent(change) => obstacle = Some(Omission::failed(LACKS_PARENT)),
                Some(_) | None => {}
            }
            self.add(change, obstacle);
        }
    }
}

fn is_below_hidden(id: &Id, source: &Objects) -> bool {
    let mut parents = id.name.match_indices('/').map(|it| id.name[..it.0].to_owned());
    parents.any(|name| source.get(&Id { kind: id.kind, name }).is_some_and(|it| it.hides_children))
}

/// The value that no other object of the kind may have, apart from the name.
fn unique<'a>(id: &Id, object: &'a Object) -> Option<&'a str> {
    if id.kind == Kind::Node {
        return object.body["ID"].as_str();
    }
    (id.kind == Kind::Token).then(|| object.secret())?
}

impl<'a> Change<'a> {
    /// The object that is written or deleted.
    pub(super) fn object(self) -> &'a Object {
        self.new.or(self.old).expect("a change has an object")
    }

    /// The objects that it begins to refer to. If one was not copied, its name may mean other permissions or
    /// another address.
    fn added_parents(self) -> Vec<Id> {
        let body = &self.object().body;
        // A row of the bridge counts as missing, and a service that loses its address gets that of its node.
        let loses_address =
            |it: &Object| it.body["Address"].is_string() && body["Address"].is_null();
        let old = self.old.filter(|it| it.fingerprint.is_some() && !loses_address(it));
        let [old, mut new] = [old, self.new].map(|it| it.map(Object::parents).unwrap_or_default());
        new.retain(|it| !old.contains(it));
        if let (None, Some(name)) = (self.old, body["BindName"].as_str()) {
            let kind =
                [Kind::Policy, Kind::Role].into_iter().find(|it| body["BindType"] == it.name());
            new.extend(kind.map(|kind| Id { kind, name: name.to_lowercase() }));
        }
        new
    }

    /// Before and after the change.
    pub(super) fn fingerprints(self) -> [Fingerprint; 2] {
        [self.old, self.new].map(|it| it?.fingerprint)
    }

    pub(super) const fn verb(self) -> &'static str {
        match (self.old, self.new) {
            (None, _) => "create",
            (_, None) => "delete",
            _ => "update",
        }
    }
}

impl fmt::Display for Change<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.verb(), self.id)
    }
}

pub(super) const LACKS_PARENT: &str = "it refers to an object that was not copied";

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::object::from_rows;
    use super::*;

    /// The changes if the target has `copies` and its `own` rows, and all flags are set.
    fn changes(
        source: &[&(Kind, Value)],
        copies: &[&(Kind, Value)],
        own: &[&(Kind, Value)],
    ) -> Vec<String> {
        let [source, target, copies] = [source, &[copies, own].concat(), copies]
            .map(|it| from_rows(it.iter().copied().cloned().collect()));
        let mut journal = Journal::default();
        journal.record(copies.iter().map(|(id, it)| (id, vec![it.fingerprint])).collect()).unwrap();
        let plan = Plan::new(
            &source,
            &target,
            &journal,
            Permissions { overwrite: true, prune: true, follow: false, has_others: false },
        );
        plan.changes.iter().map(|it| format!("{} {}", it.verb(), it.id.name)).collect()
    }

    #[test]
    fn the_targets_own_nodes_and_services_survive_all_flags() {
        let node = &(Kind::Node, json!({ "Node": "a", "ID": "1" }));
        let renamed = &(Kind::Node, json!({ "Node": "b", "ID": "1" }));
        let service = &(Kind::Service, json!({ "Node": "A", "ID": "db", "Service": "db" }));
        let agent = &(Kind::Check, json!({ "Node": "a", "CheckID": "serfHealth" }));
        assert_eq!(
            changes(&[renamed], &[node, service], &[]),
            ["delete a/db", "delete a", "create b"]
        );
        assert!(changes(&[], &[node], &[service]).is_empty());
        assert!(changes(&[renamed], &[], &[node]).is_empty());
        assert!(changes(&[node, service], &[], &[node, agent]).is_empty());
        let namesake = &(Kind::Node, json!({ "Node": "a" }));
        assert!(changes(&[node, service], &[], &[namesake, renamed]).is_empty());
    }

    #[test]
    fn a_key_is_written_only_if_the_journal_explains_its_value() {
        // Each letter is a value, and a dash a missing key: the source, the target, the journal.
        let cases = [
            ("a", "-", "", Some("create")),
            ("a", "b", "", None),
            ("a", "b", "b", Some("update")),
            ("a", "c", "b", None),
            ("a", "-", "a", None),
            // After a crash, before and after the write has arrived.
            ("a", "-", "-b", Some("create")),
            ("a", "b", "-b", Some("update")),
            // The source is empty.
            ("-", "a", "a", None),
        ];
        let id = Id { kind: Kind::Key, name: "k".to_owned() };
        let key = |it: &str| (it != "-").then(|| Object::key(it, 0));
        for case @ (source, target, expected, want) in cases {
            let [source, target] =
                [source, target].map(|it| Objects::from_iter(key(it).map(|it| (id.clone(), it))));
            let expected = expected.chars().map(|it| key(&it.to_string())?.fingerprint).collect();
            let mut journal = Journal::default();
            journal.record(vec![(&id, expected)]).unwrap();
            let plan = Plan::new(
                &source,
                &target,
                &journal,
                Permissions { overwrite: false, prune: true, follow: false, has_others: false },
            );
            assert_eq!(plan.changes.first().map(|it| it.verb()), want, "{case:?}");
        }
    }
}
