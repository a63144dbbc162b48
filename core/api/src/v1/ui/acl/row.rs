//! The rows of access control as pages show them.

use tribune_base::duration;
use tribune_state::acl::{ANONYMOUS, Body, Kind, MANAGEMENT, READ_ONLY, Row, RowKey};
use tribune_ui::Links;
use tribune_ui::page::{AclKind, AclRow, Fact};

use super::editor::identities;
use crate::evaluate::QueryContext;

pub(super) const fn stored_kind(kind: AclKind) -> Kind {
    match kind {
        AclKind::Token => Kind::Token,
        AclKind::Policy => Kind::Policy,
        AclKind::Role => Kind::Role,
        AclKind::AuthMethod => Kind::AuthMethod,
        AclKind::BindingRule => Kind::BindingRule,
    }
}

pub(super) const fn shown_kind(kind: Kind) -> AclKind {
    match kind {
        Kind::Token => AclKind::Token,
        Kind::Policy => AclKind::Policy,
        Kind::Role => AclKind::Role,
        Kind::AuthMethod => AclKind::AuthMethod,
        Kind::BindingRule => AclKind::BindingRule,
    }
}

/// The row with this [`id`].
pub(super) fn find<'a>(kind: AclKind, id: &str, cx: &QueryContext<'a>) -> Option<&'a Row> {
    if kind == AclKind::AuthMethod {
        return cx.snapshot.acl_row_named(Kind::AuthMethod, id);
    }
    cx.snapshot.acl_row((stored_kind(kind), id.parse().ok()?))
}

/// What identifies a row in URLs.
pub(super) fn id(row: &Row) -> String {
    if row.kind() == Kind::AuthMethod { row.name.clone() } else { row.id.to_string() }
}

pub(super) fn name(row: &Row) -> String {
    let text = [&row.name, &row.description].into_iter().find(|it| !it.trim().is_empty());
    text.cloned().unwrap_or_else(|| id(row))
}

pub(in crate::v1::ui) fn link(row: &Row, links: &Links) -> String {
    links.acl(shown_kind(row.kind()), &id(row))
}

pub(super) fn shown(row: &Row, links: &Links, cx: &QueryContext<'_>) -> AclRow {
    let text =
        |text: &str, empty: &str| Fact::Text(if text.is_empty() { empty } else { text }.to_owned());
    let (description, own_id) = (("Description", text(&row.description, "–")), Fact::Id(id(row)));
    let tags = linked(row, cx).map(|it| {
        let is_obvious = it.kind() == Kind::Policy || row.kind() == Kind::BindingRule;
        let name = if is_obvious { name(it) } else { format!("{} {}", it.kind().name(), it.name) };
        (name, Some(link(it, links)))
    });
    let tags = Fact::Tags(
        tags.chain(identities(row).map(|(kind, it)| (format!("{kind} {it}"), None))).collect(),
    );
    let scope =
        |is_local| ("Scope", text(if is_local { &cx.context.datacenter } else { "" }, "global"));
    let facts = match &row.body {
        Body::Token(it) => vec![
            ("Policies", tags),
            ("Accessor", own_id),
            scope(it.is_local),
            ("Expires", it.expires.map_or_else(|| text("", "never"), Fact::Time)),
            ("Created", Fact::Time(it.created)),
        ],
        Body::Policy(it) => vec![
            description,
            ("Id", own_id),
            ("Datacenters", text(&it.datacenters.join(", "), "all")),
        ],
        Body::Role(_) => vec![("Policies", tags), description, ("Id", own_id)],
        Body::AuthMethod(it) => {
            let lifetime = (!it.token_ttl.is_zero()).then(|| duration::format(it.token_ttl));
            let lifetime = ("Lifetime of tokens", text(&lifetime.unwrap_or_default(), "unlimited"));
            let mut facts = vec![
                ("Type", text(&it.kind, "")),
                description,
                scope(it.token_locality != "global"),
                lifetime,
            ];
            facts.extend(it.global.map(|_| ("Datacenters", text("all", ""))));
            facts
        }
        Body::BindingRule(it) => vec![
            ("Auth method", tags),
            ("Selector", text(&it.selector, "all clients")),
            (
                "Gives",
                Fact::Text(format!("{} {} {}", it.bind_type, it.bind_name, it.bind_variable)),
            ),
        ],
    };
    let is_built_in =
        matches!(row.key(), (Kind::Policy, MANAGEMENT | READ_ONLY) | (Kind::Token, ANONYMOUS));
    AclRow { id: id(row), name: name(row), is_built_in, facts }
}

/// Whether the row, with those that it links to, contains all words of `filter`, which is in lower case.
pub(super) fn matches(row: &Row, filter: &str, cx: &QueryContext<'_>) -> bool {
    let mut text = format!("{} {} {}", row.id, row.name, row.description);
    text.extend(linked(row, cx).map(|it| format!(" uses:{} {}", it.id, it.name)));
    text.extend(identities(row).map(|it| format!(" {}", it.1)));
    let text = text.to_lowercase();
    filter.split_whitespace().all(|it| text.contains(it))
}

/// Links to the lists of the rows that use this one. `None`: no row can.
pub(super) fn used_by(row: &Row, links: &Links, cx: &QueryContext<'_>) -> Option<Fact> {
    let link = |kind| format!("{}?filter=uses:{}", links.acl_list(shown_kind(kind)), row.id);
    Some(Fact::Tags(
        users(row, cx)?.into_iter().map(|(kind, text)| (text, Some(link(kind)))).collect(),
    ))
}

/// Describes a row and what its deletion affects.
pub(super) fn with_users(row: &Row, cx: &QueryContext<'_>) -> String {
    let users: Vec<_> = users(row, cx).into_iter().flatten().map(|it| it.1).collect();
    let relation = if users.is_empty() {
        ""
    } else if row.kind() == Kind::AuthMethod {
        " with its "
    } else {
        ", used by "
    };
    format!("The {} {}{relation}{}", row.kind().name(), name(row), users.join(" and "))
}

/// How many rows of each kind link to this one: `2 tokens`.
fn users(row: &Row, cx: &QueryContext<'_>) -> Option<Vec<(Kind, String)>> {
    let count = |kind: Kind| {
        let uses = |user: &&Row| {
            granted(user).any(|it| it == row.key())
                || row.kind() == Kind::AuthMethod
                    && user.auth_method().eq_ignore_ascii_case(&row.name)
        };
        let count = cx.snapshot.acl_rows_of(kind).filter(uses).count();
        let plural = if count == 1 { "" } else { "s" };
        (count != 0).then(|| (kind, format!("{count} {}{plural}", kind.name())))
    };
    (!row.name.is_empty()).then(|| {
        [Kind::Token, Kind::Role, Kind::BindingRule].into_iter().filter_map(count).collect()
    })
}

/// The policies, the roles and the auth method of a row.
pub(super) fn linked<'a>(row: &Row, cx: &QueryContext<'a>) -> impl Iterator<Item = &'a Row> {
    let method = cx.snapshot.acl_row_named(Kind::AuthMethod, row.auth_method());
    granted(row).filter_map(|it| cx.snapshot.acl_row(it)).chain(method)
}

fn granted(row: &Row) -> impl Iterator<Item = RowKey> {
    let lists = row
        .grants()
        .into_iter()
        .flat_map(|it| [(Kind::Policy, &it.policies), (Kind::Role, &it.roles)]);
    lists.flat_map(|(kind, links)| links.iter().map(move |it| (kind, it.id)))
}
