//! What the pages about access control share, and the form for its objects.

use maud::{Html, Output, ToHtml, html};
use tribune_base::time::WallTime;

use super::Field;
use crate::Page;
use crate::component::{ago, copy, heading, note};
use crate::frame::{Frame, Section};

/// A kind of object of access control.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[allow(missing_docs)] // See the names below.
pub enum AclKind {
    Token,
    Policy,
    Role,
    AuthMethod,
    BindingRule,
}

/// The path, the title and the singular of each kind, in the order of the variants.
pub(super) const KINDS: [(AclKind, &str, &str, &str); 5] = [
    (AclKind::Token, "tokens", "Tokens", "token"),
    (AclKind::Policy, "policies", "Policies", "policy"),
    (AclKind::Role, "roles", "Roles", "role"),
    (AclKind::AuthMethod, "auth-methods", "Auth methods", "auth method"),
    (AclKind::BindingRule, "binding-rules", "Binding rules", "binding rule"),
];

/// A property of an object, in its list or on its page.
#[derive(Clone, Debug)]
pub enum Fact {
    /// Any text.
    Text(String),
    /// An id, of which the beginning is shown.
    Id(String),
    /// A time in the past or in the future.
    Time(WallTime),
    /// Names, each with the URL of its page if it has one.
    Tags(Vec<(String, Option<String>)>),
}

/// The form that creates or changes an object.
#[derive(Clone, Debug)]
pub struct AclEditor<'a> {
    /// The part around the page.
    pub frame: Frame<'a>,
    /// The kind of the object.
    pub kind: AclKind,
    /// The heading.
    pub title: String,
    /// The fields.
    pub fields: Vec<Field>,
    /// Why the servers have refused these fields.
    pub error: Option<&'a str>,
    /// Where "Cancel" leads.
    pub back: String,
}

/// The page that replaces all others of the section while access control is off.
#[derive(Clone, Debug)]
pub struct AclOff<'a> {
    /// The part around the page.
    pub frame: Frame<'a>,
}

impl AclKind {
    /// The kind whose list has this path.
    pub fn parse(path: &str) -> Option<Self> {
        KINDS.iter().find(|it| it.1 == path).map(|it| it.0)
    }

    /// The path of the list, in the web interface and in the API.
    pub const fn path(self) -> &'static str {
        KINDS[self as usize].1
    }

    pub(super) const fn title(self) -> &'static str {
        KINDS[self as usize].2
    }

    /// The name of one object.
    pub const fn name(self) -> &'static str {
        KINDS[self as usize].3
    }

    /// The word for one object in commands and in the API.
    pub fn word(self) -> String {
        self.name().replace(' ', "-")
    }

    pub(super) fn breadcrumbs(self, frame: &Frame<'_>) -> Html {
        html! {
            a href=(frame.links.section(Section::Access)) { "Access" } " / "
            a href=(frame.links.acl_list(self)) { (self.title()) } " / "
        }
    }
}

impl ToHtml for Fact {
    fn append_html_to(&self, output: &mut Output) {
        output.push(html! {
            @match self {
                Self::Text(text) => (text),
                Self::Id(id) => { code title=(id) { (id.split('-').next().unwrap_or(id)) } " " (copy(id, "id")) }
                Self::Time(at) => (ago(*at)),
                Self::Tags(tags) => span.tags {
                    @if tags.is_empty() { "none" }
                    @for (name, link) in tags {
                        @if let Some(link) = link { a.tag href=(link) { (name) } } @else { span.tag { (name) } }
                    }
                },
            }
        });
    }
}

impl Page for AclEditor<'_> {
    fn frame(&self) -> &Frame<'_> {
        &self.frame
    }

    fn title(&self) -> &str {
        &self.title
    }

    fn content(&self) -> Html {
        let focused = self.fields.iter().position(|it| matches!(it, Field::Text { .. }));
        html! {
            (heading(&self.kind.breadcrumbs(&self.frame), &html! { (self.title) }, &html! {}))
            @if let Some(text) = self.error { (note("crit", "alert", &html! { b { "Not saved. " } (text) })) }
            form.form method="post" action="?" {
                @for (n, field) in self.fields.iter().enumerate() { (field.content(focused == Some(n))) }
                div.row {
                    button.main name="do" value="save" disabled[self.frame.is_unconfirmed] { "Save" }
                    a.button href=(self.back) { "Cancel" }
                }
            }
        }
    }
}

impl Page for AclOff<'_> {
    fn frame(&self) -> &Frame<'_> {
        &self.frame
    }

    fn title(&self) -> &str {
        "Access"
    }

    fn content(&self) -> Html {
        html! {
            div.top { h1 { "Access" } }
            div.empty {
                h2 { "Access control is off" }
                p { "Each client that reaches an agent may do everything. These steps lock no program out:" }
                ol.steps {
                    li { "Turn on TLS, or tokens will cross the network in plain text." }
                    li {
                        "Add this to the configuration of all servers, and run " code { "tribune reload" } " on each."
                        pre.block tabindex="0" { code { (PERMISSIVE) } }
                    }
                    li {
                        "Run " code { "tribune acl bootstrap" } ", and give each program a token. "
                        "The agents log which permissions are still missing."
                    }
                    li { "When the logs are quiet, remove " code { "mode" } " and reload again." }
                }
            }
        }
    }
}

const PERMISSIVE: &str = r#"acl {
  enabled        = true
  default_policy = "deny"
  mode           = "permissive"
}"#;
