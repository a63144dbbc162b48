//! What a restore would change, and what has changed in a backup since an index.

use tribune_base::id::Index;
use tribune_base::time::WallTime;

use super::{Attempt, DeletedTokens, Part, rows, supplement};
use crate::catalog::fold;
use crate::change_log::BeforeAfter;
use crate::difference::pairs;
use crate::table::{Effects, Snapshot, Tx};
use crate::{acl, kv};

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
    preview_with(current, backup, parts, None)
}

impl Attempt<'_> {
    /// Like [`preview`], with this treatment of the deleted tokens.
    pub fn preview(&self, deleted: DeletedTokens) -> Vec<Difference> {
        preview_with(self.state, self.backup, self.parts, self.removal(deleted))
    }
}

fn preview_with(
    current: &Snapshot,
    backup: &Snapshot,
    parts: &[Part],
    removal: Option<acl::Command>,
) -> Vec<Difference> {
    let mut restored = Snapshot { index: current.index.next(), ..current.clone() };
    let effects = Effects::new(restored.index);
    let mut tx = Tx { state: &mut restored, stamp: WallTime(0), effects };
    rows::write(&mut tx, backup, parts);
    if let Some(removal) = removal {
        _ = Snapshot::apply(&mut tx, &removal.into());
    }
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
    add(&mut list, "acl", acl, acl_name);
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

/// Lists the rows that were written after an index, except for checks. Of deleted rows, only recent keys leave a trace.
pub fn written_after(state: &Snapshot, index: Index) -> Vec<Difference> {
    let (rows, mut list) = (state.all(), Vec::new());
    let mut add = |kind, [create, modify]: [Index; 2], name: &dyn Fn() -> String| {
        if index < modify {
            let action = if index < create { "create" } else { "update" };
            list.push(Difference { action, kind, name: name() });
        }
    };
    let text = |key: &[u8]| String::from_utf8_lossy(key).into_owned();
    for (key, it) in rows.kv_list(b"").1 {
        add("key", [it.create(), it.modify()], &|| text(key));
    }
    for node in rows.nodes().1 {
        add("node", [node.create, node.modify], &|| node.name.clone());
        for it in rows.node_services(&node.name).1.into_iter().flat_map(|it| it.services) {
            add("service", [it.create, it.modify], &|| format!("{}/{}", node.name, it.id));
        }
    }
    for it in rows.config_entries() {
        add("config", [it.create, it.modify], &|| format!("{}/{}", it.kind, it.name));
    }
    for it in rows.intentions() {
        add("intention", [it.create, it.modify], &|| {
            format!("{} => {}", it.source, it.destination)
        });
    }
    for it in rows.acl_rows() {
        add("acl", [it.create, it.modify], &|| acl_name(it));
    }
    for it in rows.sessions().1 {
        add("session", [it.create; 2], &|| it.id.to_string());
    }
    for it in rows.prepared_queries().1 {
        add("query", [it.create, it.modify], &|| format!("{} {:?}", it.id, it.name));
    }
    if let Some(it) = rows.autopilot().1 {
        add("autopilot", [it.create, it.modify], &|| "settings".to_owned());
    }
    for (kind, keys) in ["key", "prefix"].into_iter().zip(state.deleted_after(index)) {
        list.extend(keys.map(|it| Difference { action: "delete", kind, name: text(it) }));
    }
    list
}

fn acl_name(row: &acl::Row) -> String {
    let label = if row.name.is_empty() { &row.description } else { &row.name };
    format!("{} {} {label:?}", row.kind().name(), row.id)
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
