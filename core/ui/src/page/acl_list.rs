//! The lists of tokens, policies, roles, auth methods and binding rules.

use maud::{Html, html};
use tribune_acl::Resource;

use super::acl::{AclKind, Fact, KINDS};
use crate::Page;
use crate::action::{Action, checkbox};
use crate::component::live;
use crate::frame::Frame;
use crate::link::segment;
use crate::list::List;
use crate::user::token_slot;

/// The objects of one kind.
#[derive(Clone, Debug)]
pub struct AclList<'a> {
    /// The part around the page.
    pub frame: Frame<'a>,
    /// The kind.
    pub kind: AclKind,
    /// The filter and the number of the page.
    pub list: &'a List,
    /// The number of objects that match the filter.
    pub total: usize,
    /// The objects on this page.
    pub rows: Vec<AclRow>,
}

/// An object of access control. It contains no secret.
#[derive(Clone, Debug)]
pub struct AclRow {
    /// What identifies it in URLs.
    pub id: String,
    /// Its name, or else its description or id.
    pub name: String,
    /// Whether each cluster has it, so that it cannot be deleted.
    pub is_built_in: bool,
    /// Its properties with their labels, which depend only on its kind. Narrow lists show only the first.
    pub facts: Vec<(&'static str, Fact)>,
}

impl Page for AclList<'_> {
    fn frame(&self) -> &Frame<'_> {
        &self.frame
    }

    fn title(&self) -> &str {
        self.kind.title()
    }

    fn content(&self) -> Html {
        let (kind, links, plural) = (self.kind, &self.frame.links, self.title().to_lowercase());
        html! {
            div.top {
                h1 { "Access" }
                div.end {
                    (live())
                    @if self.frame.may_write(Resource::Acl, "") {
                        a.button.main href={ (links.acl_list(kind)) "/create" } { "New " (kind.name()) }
                    }
                }
            }
            (self.frame.result())
            nav.tabs aria-label="Access" {
                @for (it, ..) in KINDS {
                    a href=(links.acl_list(it)) aria-current=[(it == kind).then_some("page")] { (it.title()) }
                }
            }
            form.filter role="search" { (self.list.input(&plural, "Name, id or policy")) }
            @if let Some(first) = self.rows.first() { (self.table(first)) }
            @else if *self.list == List::default() { div.empty { h2 { "No " (plural) } p { (purpose(kind)) } } }
            @else { (self.list.no_match(&plural)) }
            @if !self.list.is_filtered() {
                (self.frame.terminal(&[
                    self.frame.curl(&format!("/v1/acl/{}", kind.path())),
                    self.frame.cli(&format!("acl {} list", kind.word()), &[], &[]),
                ]))
            }
        }
    }
}

impl AclList<'_> {
    fn table(&self, first: &AclRow) -> Html {
        html! {
            table {
                thead {
                    tr {
                        th.select { span.vh { "Select" } }
                        th { "Name" }
                        @for (n, (label, _)) in first.facts.iter().enumerate() { th.w2[n != 0] { (label) } }
                    }
                }
                @for row in &self.rows { (self.row(row)) }
            }
            (self.frame.selection(&[Action::DeleteAcl], &[""]))
            @if List::PAGE_LEN < self.total { (self.list.pager(self.total, "row")) }
        }
    }

    fn row(&self, row: &AclRow) -> Html {
        let may_delete = !row.is_built_in && self.frame.may_write(Resource::Acl, "");
        html! {
            tbody id={ "a-" (segment(&row.id)) } {
                tr {
                    td { @if may_delete { (checkbox(&row.id, &row.name)) } }
                    td.fill {
                        a.name href=(self.frame.links.acl(self.kind, &row.id)) { (row.name) }
                        @if self.kind == AclKind::Token { (token_slot(&row.id)) }
                    }
                    @for (n, (_, fact)) in row.facts.iter().enumerate() {
                        td.soft.w2[n != 0].fill[matches!(fact, Fact::Text(_) | Fact::Tags(_))] { (fact) }
                    }
                }
            }
        }
    }
}

const fn purpose(kind: AclKind) -> &'static str {
    match kind {
        AclKind::Token => "A token is a secret with which a client proves its permissions.",
        AclKind::Policy => "A policy is a set of rules that tokens and roles can have.",
        AclKind::Role => "A role gives the same policies and identities to many tokens.",
        AclKind::AuthMethod => {
            "With an auth method, people sign in with OIDC, and programs with a JWT or a Kubernetes credential."
        }
        AclKind::BindingRule => {
            "A binding rule determines the permissions of clients that log in with an auth method."
        }
    }
}
