//! Divides changes into requests, so that no failing instance of a service is healthy between two of them.

use std::collections::BTreeSet;

use super::object::{Id, Kind, Part, text};
use super::plan::Change;

/// The order of the changes of a catalog. Deletions of nodes are early, because they free ids.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
enum Stage {
    DeletedServices,
    DeletedNodes,
    Nodes,
    Services,
    RecoveredNodes,
}

/// Puts the changes of a catalog into a safe order, with each check beside its service or node.
pub(super) fn sort(changes: &mut [Change<'_>]) {
    if changes.iter().any(|it| it.id.kind.part() != Part::Catalog) {
        return;
    }
    let deleted: BTreeSet<_> =
        changes.iter().filter(|it| it.new.is_none()).map(|it| it.id).collect();
    changes.sort_by_cached_key(|&it| {
        let (owner, is_check) = (owner(it), it.id.kind == Kind::Check);
        let stage = match (owner.kind == Kind::Service, deleted.contains(&owner)) {
            (true, true) => Stage::DeletedServices,
            (true, false) => Stage::Services,
            (false, true) => Stage::DeletedNodes,
            (false, false) if is_check && !writes_failure(it) => Stage::RecoveredNodes,
            (false, false) => Stage::Nodes,
        };
        let place = match (is_check, it.new) {
            (false, _) if it.old.is_none() || stage == Stage::Nodes => (0, 0),
            (true, Some(_)) => (1, -severity(it)),
            (true, None) => (2, severity(it)),
            // In Tribune, a new name or tag of a service changes the indexes of its checks.
            (false, _) => (3, 0),
        };
        (stage, owner, place)
    });
}

/// Splits sorted changes into those of one request each.
pub(super) fn all<'a, 'b>(changes: &'a [Change<'b>]) -> Vec<&'a [Change<'b>]> {
    let (mut rest, mut batches) = (changes, Vec::new());
    while let Some(&first) = rest.first() {
        let (of, mut total) = (owner(first), 0);
        let mut fits = |it: &Change<'_>| {
            total += len(*it);
            total <= LEN_MAX
        };
        if of.kind == Kind::Service {
            let rows;
            (rows, rest) = rest.split_at(rest.iter().take_while(|it| owner(**it) == of).count());
            let is_small = rows.len() <= OPERATIONS_MAX && rows.iter().all(fits);
            batches.extend(if is_small { vec![rows] } else { smallest(rows) });
        } else {
            let keys = rest.iter().take(OPERATIONS_MAX);
            let count = keys.take_while(|it| it.id.kind == Kind::Key && fits(it)).count();
            batches.extend(rest.split_off(..count.max(1)));
        }
    }
    batches
}

/// Splits a batch as far as is safe. A failing service begins and ends together with its worst check.
pub(super) fn smallest<'a, 'b>(batch: &'a [Change<'b>]) -> Vec<&'a [Change<'b>]> {
    let are_bound = |a: &Change<'_>, b: &Change<'_>| {
        a.id.kind == Kind::Service && writes_failure(*b)
            || 0 < severity(*a) && b.id.kind == Kind::Service && b.new.is_none()
    };
    batch.chunk_by(are_bound).collect()
}

/// Whether `change` would create a healthy instance, or make one healthy, without the `refused` change.
pub(super) fn needs(change: Change<'_>, refused: Change<'_>) -> bool {
    let was_failing = change.old.is_some_and(|it| it.body["Status"] != "passing");
    let may_heal = change.id.kind == Kind::Service && change.old.is_none()
        || change.id.kind == Kind::Check && was_failing && !writes_failure(change);
    let covers = |a, b: Change<'_>| b.object().parents().contains(&owner(a));
    may_heal && writes_failure(refused) && (covers(refused, change) || covers(change, refused))
}

/// The service or the node of a check. Each other object is its own owner.
fn owner(change: Change<'_>) -> Id {
    let parent = (change.id.kind == Kind::Check).then(|| change.object().parents().pop());
    parent.flatten().unwrap_or_else(|| change.id.clone())
}

pub(super) fn writes_failure(change: Change<'_>) -> bool {
    change.new.is_some() && 0 < severity(change)
}

fn severity(change: Change<'_>) -> i8 {
    match text(&change.object().body, "Status") {
        _ if change.id.kind != Kind::Check => 0,
        "passing" => 0,
        "warning" => 1,
        _ => 2,
    }
}

pub(super) fn len(change: Change<'_>) -> usize {
    if change.id.kind != Kind::Key {
        return change.object().body.to_string().len();
    }
    change.id.name.len() + change.new.map_or(0, |it| text(&it.body, "Value").len())
}

const OPERATIONS_MAX: usize = 128;
/// Half of the default limit of a transaction.
pub(super) const LEN_MAX: usize = 256 << 10;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;
    use tribune_base::rng::Rng;
    use tribune_golden::depth::seeds;

    use super::super::journal::Journal;
    use super::super::object::{Object, Objects, from_rows};
    use super::super::plan::{Permissions, Plan};
    use super::*;

    fn catalog(rng: &mut Rng) -> Objects {
        let mut rows = Vec::new();
        for id in ["", "db", "web"] {
            if rng.chance(1, 4) {
                continue;
            }
            rows.push(if id.is_empty() {
                (Kind::Node, json!({ "Node": "n" }))
            } else {
                (
                    Kind::Service,
                    json!({ "Node": "n", "ID": id, "Service": id, "Port": rng.below(2) }),
                )
            });
            for n in 0..3 {
                let status = ["passing", "passing", "warning", "critical"][rng.below(4) as usize];
                let check = json!({ "Node": "n", "CheckID": format!("{id}{n}"), "ServiceID": id, "Status": status });
                rows.extend(rng.chance(1, 2).then_some((Kind::Check, check)));
            }
        }
        from_rows(rows)
    }

    fn is_healthy(rows: &BTreeMap<&Id, &Object>, id: &str) -> bool {
        let checks = rows.values().map(|it| &it.body).filter(|it| it["CheckID"].is_string());
        let mut checks = checks.filter(|it| ["", id].contains(&text(it, "ServiceID")));
        rows.values().any(|it| it.body["ID"] == id) && checks.all(|it| it["Status"] == "passing")
    }

    #[test]
    fn an_instance_is_healthy_during_an_import_only_if_it_is_before_or_after() {
        for seed in 0..seeds(5_000) {
            let mut rng = Rng::new(seed);
            let (source, target) = (catalog(&mut rng), catalog(&mut rng));
            let mut journal = Journal::default();
            journal
                .record(target.iter().map(|(id, it)| (id, vec![it.fingerprint])).collect())
                .unwrap();
            let may =
                Permissions { overwrite: true, prune: true, follow: false, has_others: false };
            let mut changes = Plan::new(&source, &target, &journal, may).changes;
            sort(&mut changes);
            let ends = [&target, &source].map(BTreeMap::from_iter);
            let (mut rows, mut refused) = (ends[0].clone(), Vec::new());
            for batch in all(&changes).into_iter().flat_map(smallest) {
                if batch.iter().any(|it| writes_failure(*it) && rng.chance(1, 5))
                    || refused.iter().any(|it| needs(batch[0], *it))
                {
                    refused.extend(batch);
                    continue;
                }
                for Change { id, new, .. } in batch {
                    rows.remove(id);
                    rows.extend(new.map(|it| (*id, it)));
                }
                for id in ["db", "web"].into_iter().filter(|it| is_healthy(&rows, it)) {
                    assert!(ends.iter().any(|it| is_healthy(it, id)), "{id} with seed {seed}");
                }
                let mut parents = rows.values().flat_map(|it| it.parents());
                assert!(
                    !refused.is_empty() || parents.all(|it| rows.contains_key(&it)),
                    "seed {seed}"
                );
            }
            assert!(!refused.is_empty() || rows.keys().eq(ends[1].keys()), "seed {seed}");
        }
    }
}
