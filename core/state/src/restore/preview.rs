//! What a restore would change.

use tribune_base::time::WallTime;

use super::{Part, rows, supplement};
use crate::catalog::fold;
use crate::change_log::BeforeAfter;
use crate::difference::pairs;
use crate::kv;
use crate::table::{Effects, Snapshot, Tx};

/// A row that a restore changes.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Difference {
    /// `create`, `update` or `delete`.
    pub action: &'static str,
    /// The kind of row, such as `key`.
    pub kind: &'static str,
    /// The name of the row.
    pub name: String,
}

/// Restores a backup on a copy of the state, and lists the rows that have changed.
pub fn preview(current: &Snapshot, backup: &Snapshot, parts: &[Part]) -> Vec<Difference> {
    let mut restored = Snapshot { index: current.index.next(), ..current.clone() };
    let effects = Effects::new(restored.index);
    rows::write(&mut Tx { state: &mut restored, stamp: WallTime(0), effects }, backup, parts);
    let (old, new, mut list) = (current.all(), restored.all(), Vec::new());

    let [old_keys, new_keys] = [old, new].map(|it| it.kv_list(b"").1.map(|it| it.1));
    let keys = kv::differences(old_keys, new_keys);
    add(&mut list, "key", keys, |it| String::from_utf8_lossy(it.key()).into_owned());
    for nodes in pairs(old.nodes().1, new.nodes().1, |it| fold(&it.name)) {
        add(&mut list, "node", [nodes], |it| it.name.clone());
        let node = nodes[1].or(nodes[0]).expect("a pair has a row");
        let [before, after] = [old, new].map(|it| rows::registration(it, node));
        let services = pairs(&before.services, &after.services, |it| &it.id);
        add(&mut list, "service", services, |it| format!("{}/{}", node.name, it.id));
        let checks = pairs(&before.checks, &after.checks, |it| &it.id);
        add(&mut list, "check", checks, |it| format!("{}/{} ({})", node.name, it.id, it.status));
    }
    let entries = pairs(old.config_entries(), new.config_entries(), |it| it.key());
    add(&mut list, "config", entries, |it| format!("{}/{}", it.kind, it.name));
    let intentions = pairs(old.intentions(), new.intentions(), |it| it.key());
    add(&mut list, "intention", intentions, |it| format!("{} => {}", it.source, it.destination));
    let kept: Vec<_> = supplement::kept_tokens(current, backup, None).collect();
    let acl = pairs(
        old.acl_rows().filter(|it| !kept.contains(it)),
        new.acl_rows().filter(|it| !kept.contains(it)),
        |it| it.key(),
    );
    add(&mut list, "acl", acl, |it| {
        let label = if it.name.is_empty() { &it.description } else { &it.name };
        format!("{} {} {label:?}", it.kind().name(), it.id)
    });
    let evicted = supplement::evictions(current, backup, WallTime(0));
    let evicted = evicted.filter(|_| parts.contains(&Part::Acl)).map(|it| [None, Some(it)]);
    add(&mut list, "eviction", evicted, |it| it.name.clone());
    let sessions = pairs(old.sessions().1, new.sessions().1, |it| it.id);
    add(&mut list, "session", sessions, |it| it.id.to_string());
    let queries = pairs(old.prepared_queries().1, new.prepared_queries().1, |it| it.id);
    add(&mut list, "query", queries, |it| format!("{} {:?}", it.id, it.name));
    add(&mut list, "autopilot", [[old.autopilot().1, new.autopilot().1]], |_| {
        "settings".to_owned()
    });
    list
}

fn add<T: PartialEq>(
    list: &mut Vec<Difference>,
    kind: &'static str,
    rows: impl IntoIterator<Item = BeforeAfter<T>>,
    name: impl Fn(T) -> String,
) {
    for rows in rows {
        let (action, row) = match rows {
            [None, Some(new)] => ("create", new),
            [Some(old), Some(new)] if old != new => ("update", new),
            [Some(old), None] => ("delete", old),
            _ => continue,
        };
        list.push(Difference { action, kind, name: name(row) });
    }
}
