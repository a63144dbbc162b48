//! Locks and the sessions that hold them.

use maud::{Markup, html};
use tribune_base::time::WallTime;

use crate::Page;
use crate::component::{confirmation, copy, live_every, terminal, time};
use crate::frame::{Frame, Section};
use crate::list::List;

/// The locks and sessions of a datacenter.
#[derive(Clone, Debug)]
pub struct Locks<'a> {
    /// The part around the page.
    pub frame: Frame<'a>,
    /// Locked keys.
    pub locks: Vec<Lock<'a>>,
    /// Keys whose last holder has ended, and that no session can lock yet.
    pub delayed: Vec<&'a [u8]>,
    /// The number of the page of sessions.
    pub list: &'a List,
    /// The number of all sessions.
    pub session_count: usize,
    /// The sessions on this page.
    pub sessions: Vec<Session<'a>>,
}

/// A locked key.
#[derive(Clone, Debug)]
pub struct Lock<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The name of the session, or else its id.
    pub holder: String,
    /// The node of the session.
    pub node: &'a str,
    /// When the session got the lock.
    pub since: Option<WallTime>,
    /// The fencing token: it grows with each holder.
    pub token: u64,
}

/// A session.
#[derive(Clone, Debug)]
pub struct Session<'a> {
    /// The id.
    pub id: String,
    /// The name; empty if it has none.
    pub name: &'a str,
    /// The node.
    pub node: &'a str,
    /// Whether the end of the session deletes its keys.
    pub deletes_keys: bool,
    /// The time without a renewal after which it ends; empty if it needs none.
    pub ttl: &'a str,
    /// The keys that it has locked.
    pub keys: Vec<&'a [u8]>,
}

impl Page for Locks<'_> {
    fn frame(&self) -> &Frame<'_> {
        &self.frame
    }

    fn title(&self) -> &str {
        "Locks"
    }

    fn content(&self) -> Markup {
        html! {
            div.top { h1 { "Locks" } div.end { (live_every(2)) } }
            @for key in &self.delayed {
                p.note.warn {
                    span.s.warn aria-hidden="true" {}
                    span {
                        b { (text(key)) } " cannot be locked yet. Its last holder has ended, and may not know "
                        "it. The lock delay passes first."
                    }
                }
            }
            @if self.locks.is_empty() && self.session_count == 0 {
                div.empty {
                    h2 { "No locks" }
                    p { "A lock makes sure that one program at a time does something, also if others fail." }
                    pre.block tabindex="0" { code { "tribune lock jobs/report ./report.sh" } }
                }
            } @else {
                (self.locks())
                (self.sessions())
            }
            (terminal(&[("API", "curl localhost:8500/v1/session/list".to_owned())]))
        }
    }
}

impl Locks<'_> {
    fn locks(&self) -> Markup {
        let links = &self.frame.links;
        html! {
            @if self.locks.is_empty() { p.soft { "No key is locked." } } @else {
                table {
                    thead {
                        tr {
                            th { "Key" }
                            th { "Held by" }
                            th.w2 { "Node" }
                            th.w2.r { "Fencing token" }
                            th.r { "Held for" }
                        }
                    }
                    @for lock in &self.locks {
                        tbody {
                            tr {
                                td.fill { a.name href=(links.key(lock.key)) { (text(lock.key)) } }
                                td.fill { (lock.holder) }
                                td.w2 { a href=(links.node(lock.node)) { (lock.node) } }
                                td.w2.r.num { (lock.token) }
                                td.r.soft { (time(lock.since)) }
                            }
                        }
                    }
                }
            }
        }
    }

    fn sessions(&self) -> Markup {
        html! {
            section aria-labelledby="sessions" {
                h2 #sessions { "Sessions" }
                @if self.sessions.is_empty() { p.soft { "There are no sessions." } } @else {
                    table {
                        thead {
                            tr {
                                th { "Session" }
                                th.w2 { "Id" }
                                th { "Node" }
                                th.w2 { "Ends if" }
                                th.w2 { "Locks" }
                                th.r { span.vh { "Actions" } }
                            }
                        }
                        @for session in &self.sessions { (self.session(session)) }
                    }
                    (self.list.pager(self.session_count, "session"))
                }
            }
        }
    }

    fn session(&self, session: &Session<'_>) -> Markup {
        let links = &self.frame.links;
        let name = if session.name.is_empty() { "unnamed" } else { session.name };
        let keys: Vec<_> = session.keys.iter().map(|it| text(it)).collect();
        let effect = match keys.len() {
            0 => "It holds no lock.".to_owned(),
            _ if session.deletes_keys => format!("These keys are deleted: {}.", keys.join(", ")),
            _ => format!("These keys are unlocked: {}.", keys.join(", ")),
        };
        let (dialog, title) = (format!("end-{}", session.id), format!("End the session {name}?"));
        html! {
            tbody {
                tr {
                    td.fill { (name) }
                    td.w2 { code { (session.id[..8]) } " " (copy(&session.id, "id")) }
                    td { a href=(links.node(session.node)) { (session.node) } }
                    td.w2.soft {
                        @if !session.ttl.is_empty() { "not renewed for " (session.ttl) ", or " }
                        (session.node) " fails"
                    }
                    td.w2.soft {
                        @if keys.is_empty() { "none" } @else { (keys.len()) }
                        @if session.deletes_keys { ", deletes its keys" }
                    }
                    td.r {
                        button.plain.danger type="button" popovertarget=(dialog) { "End…" }
                        (confirmation(&dialog, &title, &effect, &html! {
                            form method="post" action=(links.section(Section::Locks)) {
                                input type="hidden" name="session" value=(session.id);
                                button.danger name="do" value="end" { "End" }
                            }
                        }))
                    }
                }
            }
        }
    }
}

fn text(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}
