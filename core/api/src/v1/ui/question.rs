//! The questions before actions on instances, nodes and sessions.

use std::collections::BTreeSet;

use tribune_ui::page::{Field, Question};
use tribune_ui::{Action, Section};

use super::frame::{document, frame};
use super::{Place, locks, service};
use crate::ask::Ask;
use crate::evaluate::QueryContext;
use crate::wire::error::Error;

/// The objects that a question is about.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Subject {
    /// The selected instances of a service. `None`: all.
    Instances(String, Option<BTreeSet<String>>),
    Nodes(BTreeSet<String>),
    Sessions(BTreeSet<String>),
}

/// The descriptions of the objects, and the fields of the form.
pub(super) type Content = (Vec<String>, Vec<Field>);

/// The action that the URL asks about, which must be one of the page's `actions`.
pub(super) fn action(ask: &Ask<'_>, actions: &[Action]) -> Result<Action, Error> {
    let action = ask.param("ask").and_then(Action::parse).filter(|it| actions.contains(it));
    action.ok_or_else(|| Error::not_found("This page has no such action"))
}

impl Subject {
    /// The subject and the action of a question on the page `section/name`.
    pub(super) fn parse(
        ask: &Ask<'_>,
        section: &str,
        name: String,
    ) -> Result<(Self, Action), Error> {
        use Action::{Deregister, EndSessions, MaintenanceOff, MaintenanceOn, RemoveNode};
        let selected = ask.params("object").map(ToOwned::to_owned).collect();
        let (subject, actions): (_, &[_]) = match section {
            "services" => {
                let selected = (!ask.has("all")).then_some(selected);
                (Self::Instances(name, selected), &[MaintenanceOn, MaintenanceOff, Deregister])
            }
            "nodes" => {
                let names = if name.is_empty() { selected } else { BTreeSet::from([name]) };
                (Self::Nodes(names), &[MaintenanceOn, MaintenanceOff, RemoveNode])
            }
            _ => (Self::Sessions(selected), &[EndSessions]),
        };
        Ok((subject, action(ask, actions)?))
    }

    pub(super) fn render(&self, place: Place, action: Action, cx: &QueryContext<'_>) -> String {
        let (section, (objects, mut fields)) = match self {
            Self::Instances(name, selected) => {
                (Section::Services, instances(name, selected.as_ref(), cx))
            }
            Self::Nodes(names) => (Section::Nodes, nodes(names, cx)),
            Self::Sessions(ids) => (Section::Locks, sessions(ids, cx)),
        };
        if action == Action::MaintenanceOn {
            fields.push(Field::text("reason", "Reason", ""));
        }
        render(place, section, action, (objects, fields), cx)
    }
}

pub(super) fn render(
    place: Place,
    section: Section,
    action: Action,
    (objects, fields): Content,
    cx: &QueryContext<'_>,
) -> String {
    let frame = frame(place, section, cx);
    document(&Question { frame, action, objects, fields }, cx)
}

fn instances(name: &str, selected: Option<&BTreeSet<String>>, cx: &QueryContext<'_>) -> Content {
    let instances = cx.snapshot.service(name).1.into_iter().filter_map(|it| {
        let (node, id) = (&it.node.name, &it.service.id);
        let object = service::object(node, id);
        let is_selected = selected.is_none_or(|it| it.contains(&object));
        is_selected.then(|| (format!("{id} on {node}"), Field::hidden("object", object)))
    });
    instances.unzip()
}

fn nodes(names: &BTreeSet<String>, cx: &QueryContext<'_>) -> Content {
    let nodes = names.iter().filter_map(|it| cx.snapshot.node_services(it).1).map(|it| {
        let (name, count) = (&it.node.name, it.services.len());
        let plural = if count == 1 { "" } else { "s" };
        (format!("{name} with {count} service{plural}"), Field::hidden("object", name))
    });
    let (objects, mut fields): Content = nodes.unzip();
    // A member of this datacenter's pool has to remove the nodes from it.
    fields.push(Field::hidden("server", cx.server_name(&cx.context.node).unwrap_or_default()));
    (objects, fields)
}

fn sessions(ids: &BTreeSet<String>, cx: &QueryContext<'_>) -> Content {
    let sessions = ids.iter().filter_map(|id| {
        let session = cx.snapshot.session(crate::v1::session::parse_id(id).ok()?).1?;
        let keys = cx.locks().filter(|it| it.0 == session.id);
        let keys: Vec<_> = keys.map(|it| String::from_utf8_lossy(it.1.key())).collect();
        let effect = match (keys.is_empty(), session.delete_keys) {
            (true, _) if cx.snapshot.permissions().is_total() => "holds no lock",
            (true, _) => "holds no lock that you may see",
            (false, true) => "deletes ",
            (false, false) => "releases ",
        };
        let text = format!("{}: {effect}{}", locks::holder(session), keys.join(", "));
        Some((text, Field::hidden("object", id)))
    });
    sessions.unzip()
}
