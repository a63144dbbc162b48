//! One token, policy, role, auth method or binding rule, and the test of its access.

use maud::{Html, html};
use tribune_acl::{Access, Resource, Rules, Scope};

use super::AclRow;
use super::acl::AclKind;
use crate::Page;
use crate::action::{Action, edit, menu};
use crate::component::{heading, live, note, section};
use crate::frame::Frame;
use crate::highlight::{Syntax, listing};
use crate::link::segment;
use crate::user::token_slot;

/// One object of access control.
#[derive(Clone, Debug)]
pub struct AclObject<'a> {
    /// The part around the page.
    pub frame: Frame<'a>,
    /// The kind of the object.
    pub kind: AclKind,
    /// The object.
    pub row: AclRow,
    /// The rules of a policy or the settings of an auth method, after their title.
    pub code: Option<(&'static str, String)>,
    /// All rules that it gives in this datacenter, and the access where none applies.
    pub rules: Option<(Rules, Access)>,
    /// The user's test and its result.
    pub test: Option<(&'a AccessTest, Verdict)>,
}

/// The question whether an action is permitted.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct AccessTest {
    /// The kind of object.
    pub resource: Resource,
    /// The name of the object.
    pub name: String,
    /// The access that the action needs.
    pub access: Access,
}

/// The result of an [`AccessTest`].
#[derive(Clone, Debug)]
pub struct Verdict {
    /// Whether the action is permitted.
    pub is_allowed: bool,
    /// The policy or identity that decides.
    pub source: String,
    /// Its rule. Empty: no rule applies.
    pub rule: String,
}

/// The title of each resource, and one of its objects in a sentence. The most common ones come first.
const RESOURCES: [(Resource, &str, &str); Resource::ALL.len()] = [
    (Resource::Key, "Keys", "a key"),
    (Resource::Service, "Services", "a service"),
    (Resource::Node, "Nodes", "a node"),
    (Resource::Session, "Sessions of nodes", "a node's sessions"),
    (Resource::Agent, "Agents", "an agent"),
    (Resource::Event, "Events", "an event"),
    (Resource::Query, "Prepared queries", "a prepared query"),
    (Resource::Intention, "Intentions", "intentions"),
    (Resource::Acl, "Access control", "access control"),
    (Resource::Operator, "Cluster", "the cluster"),
    (Resource::Keyring, "Keyring", "the keyring"),
    (Resource::Mesh, "Service mesh", "the service mesh"),
    (Resource::Peering, "Peering", "peerings"),
];

impl AccessTest {
    /// The test of a permission such as `key:write`.
    pub fn parse(permission: &str, name: &str) -> Option<Self> {
        let (resource, access, _) = choices().find(|it| word(it.0, it.1) == permission)?;
        Some(Self { resource, name: name.to_owned(), access })
    }
}

/// The permissions that the user can test, with their labels.
fn choices() -> impl Iterator<Item = (Resource, Access, String)> {
    let verbs = [(Access::Read, "Read"), (Access::Write, "Write"), (Access::List, "List below")];
    let all = RESOURCES.into_iter().flat_map(move |(resource, _, object)| {
        verbs.map(|(access, verb)| (resource, access, format!("{verb} {object}")))
    });
    all.filter(|it| it.0 == Resource::Key || it.1 != Access::List)
}

fn word(resource: Resource, access: Access) -> String {
    format!("{}:{}", resource.name(), access.name())
}

impl Page for AclObject<'_> {
    fn frame(&self) -> &Frame<'_> {
        &self.frame
    }

    fn title(&self) -> &str {
        &self.row.name
    }

    fn content(&self) -> Html {
        let (word, id) = (self.kind.word(), &self.row.id);
        let flag = if self.kind == AclKind::AuthMethod { "name" } else { "id" };
        let title = html! { (self.row.name) @if self.kind == AclKind::Token { (token_slot(id)) } };
        let actions =
            html! { (live()) @if self.frame.may_write(Resource::Acl, "") { (self.actions()) } };
        let facts = html! { dl.list { @for (label, fact) in &self.row.facts { dt { (label) } dd { (fact) } } } };
        html! {
            (heading(&self.kind.breadcrumbs(&self.frame), &title, &actions))
            (self.frame.result())
            div.cols.even {
                div {
                    @if let Some((title, text)) = &self.code {
                        @let syntax = if text.starts_with('{') { Syntax::Json } else { Syntax::Hcl };
                        (section("code", title, &listing(title, text, syntax)))
                    }
                    (section("details", "Details", &facts))
                }
                @if let Some((rules, default)) = &self.rules {
                    div {
                        @let title = format!("Summary for {}", self.frame.datacenter);
                        (section("summary", &title, &summary(rules, *default)))
                        (section("test", "Test access", &self.test()))
                    }
                }
            }
            (self.frame.terminal(&[
                self.frame.curl(&format!("/v1/acl/{word}/{}", segment(id))),
                self.frame.cli(&format!("acl {word} read"), &[(flag, id)], &[]),
            ]))
        }
    }
}

impl AclObject<'_> {
    fn actions(&self) -> Html {
        let list = self.frame.links.acl_list(self.kind);
        let mut items =
            vec![html! { a href={ (list) "/create?from=" (segment(&self.row.id)) } { "Clone" } }];
        if !self.row.is_built_in {
            items.push(Action::DeleteAcl.button());
        }
        html! {
            @if self.kind == AclKind::Token {
                form method="post" action="?" { button name="do" value="secret" { "Show secret" } }
            }
            (edit("?edit"))
            (menu(&items))
        }
    }

    fn test(&self) -> Html {
        let test = self.test.as_ref().map(|it| it.0);
        html! {
            form.form action="#test" {
                div.row {
                    select name="test" aria-label="Action" {
                        @for (resource, access, label) in choices() {
                            @let is_chosen = test.is_some_and(|it| (it.resource, it.access) == (resource, access));
                            option value=(word(resource, access)) selected[is_chosen] { (label) }
                        }
                    }
                    input name="name" value=[test.map(|it| &it.name)] aria-label="Name" placeholder="Name"
                        autocomplete="off" spellcheck="false";
                    button { "Test" }
                }
            }
            @if let Some((_, Verdict { is_allowed, source, rule })) = &self.test {
                @let (class, result) = if *is_allowed { ("pass", "Allowed") } else { ("crit", "Denied") };
                (note(class, "status", &html! {
                    b { (result) } " by " (source)
                    @if rule.is_empty() { ", because no rule applies." } @else { ": " p { code { (rule) } } }
                }))
            }
        }
    }
}

/// The rules in words.
fn summary(rules: &Rules, default: Access) -> Html {
    html! {
        dl.list {
            @for (resource, title, _) in RESOURCES.into_iter().filter(|it| rules.of(it.0).next().is_some()) {
                dt { (title) }
                dd {
                    @for (n, (name, scope, access)) in rules.of(resource).enumerate() {
                        @if n != 0 { ", " }
                        (access.name())
                        @if scope == Scope::Prefix && name.is_empty() { " all" }
                        @else if resource.is_named() {
                            @if scope == Scope::Prefix { " all that start with" }
                            " " code { (String::from_utf8_lossy(name)) }
                        }
                    }
                }
            }
            dt { "All else" }
            dd { (if default == Access::Deny { "denied" } else { "allowed, except access control" }) }
        }
    }
}
