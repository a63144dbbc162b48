//! Locks and the sessions that hold them.

use maud::{Html, html};
use tribune_acl::Resource;
use tribune_base::time::{Duration, WallTime};

use crate::Page;
use crate::action::{Action, checkbox};
use crate::component::{copy, live_every, note, period, section, time};
use crate::frame::Frame;
use crate::list::List;

/// The locks and sessions of a datacenter.
#[derive(Clone, Debug)]
pub struct Locks<'a> {
    /// The part around the page.
    pub frame: Frame<'a>,
    /// The first locked keys that match the filter.
    pub locks: Vec<Lock<'a>>,
    /// The number of all locked keys that match the filter.
    pub lock_count: usize,
    /// Keys whose last holder has ended, and the time until another session can lock them.
    pub delayed: Vec<(&'a [u8], Option<Duration>)>,
    /// The filter, and the number of the page of sessions.
    pub list: &'a List,
    /// The number of all sessions that match the filter.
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
    /// How long the session lives without a renewal: from now on, and after a renewal.
    pub lifetime: Option<(Duration, Duration)>,
    /// The number of sessions that wait for the lock.
    pub waiting: usize,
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
    /// The node and the checks whose failure ends it.
    pub checks: Vec<&'a str>,
    /// The number of keys that it has locked.
    pub lock_count: usize,
}

impl Page for Locks<'_> {
    fn frame(&self) -> &Frame<'_> {
        &self.frame
    }

    fn title(&self) -> &str {
        "Locks"
    }

    fn content(&self) -> Html {
        html! {
            div.top { h1 { "Locks" } div.end { (live_every(2)) } }
            (self.frame.result())
            @for (key, left) in &self.delayed { (delay(key, *left)) }
            @if self.session_count == 0 && self.list.filter.is_empty() {
                div.empty {
                    h2 { "No locks" }
                    p { "A lock makes sure that one program at a time does something, also if others fail." }
                    p { "Try it on a machine of " (self.frame.datacenter) ":" }
                    pre.block tabindex="0" { code { "tribune lock jobs/report ./report.sh" } }
                }
            } @else {
                form.filter #filter role="search" { (self.list.input("locks", "Key, session or node")) }
                div #locks { (self.locks()) }
                div.later #all-sessions { (section("sessions", "Sessions", &self.sessions())) }
            }
            @if !self.list.is_filtered() { (self.frame.terminal(&[self.frame.curl("/v1/session/list")])) }
        }
    }
}

impl Locks<'_> {
    fn locks(&self) -> Html {
        html! {
            @if self.locks.is_empty() { p.page { "No locks" } } @else {
                table {
                    thead {
                        tr {
                            th { "Key" }
                            th { "Held by" }
                            th.w2 { "Node" }
                            th.w2 { "Held for" }
                            th.w2 { "Expires in" }
                            th.w2.r { "Fencing token" }
                            th.r { "Waiting" }
                        }
                    }
                    @for lock in &self.locks { (self.lock(lock)) }
                }
            }
            @if self.locks.len() < self.lock_count {
                p.page { (self.locks.len()) " of " (self.lock_count) " locks. The filter finds the others." }
            }
        }
    }

    fn lock(&self, lock: &Lock<'_>) -> Html {
        let links = &self.frame.links;
        html! {
            tbody {
                tr {
                    td.fill { a.name href=(links.key(lock.key)) { (text(lock.key)) } }
                    td.fill { (lock.holder) }
                    td.w2 { a href=(links.node(lock.node)) { (lock.node) } }
                    td.w2.soft { (time(lock.since)) }
                    td.w2 {
                        @if let Some((left, all)) = lock.lifetime {
                            meter aria-label="Time left" max=(all.as_secs()) optimum=(all.as_secs())
                                low=(all.as_secs() / 5) value=(left.as_secs()) {}
                            (period(left))
                        } @else { span.soft { "no TTL" } }
                    }
                    td.w2.r { (lock.token) }
                    td.r.soft[lock.waiting == 0] { (lock.waiting) }
                }
            }
        }
    }

    fn sessions(&self) -> Html {
        html! {
            @if self.sessions.is_empty() { (self.list.no_match("sessions")) } @else {
                table {
                    thead {
                        tr {
                            th.select { span.vh { "Select" } }
                            th { "Session" }
                            th.w2 { "Id" }
                            th { "Node" }
                            th.w2 { "Behaviour" }
                            th.w2 { "Ends if" }
                            th.r { "Locks" }
                        }
                    }
                    @for session in &self.sessions { (self.session(session)) }
                }
                @let nodes = Vec::from_iter(self.sessions.iter().map(|it| it.node));
                (self.frame.selection(&[Action::EndSessions], &nodes))
                (self.list.pager(self.session_count, "session"))
                p.page { "By default, a session expires twice its TTL after its last renewal." }
            }
        }
    }

    fn session(&self, session: &Session<'_>) -> Html {
        let name = if session.name.is_empty() { "unnamed" } else { session.name };
        html! {
            tbody id=(session.id) {
                tr {
                    td { @if self.frame.may_write(Resource::Session, session.node) { (checkbox(&session.id, name)) } }
                    td.fill { (name) }
                    td.w2 { code { (session.id[..8]) } " " (copy(&session.id, "id")) }
                    td { a href=(self.frame.links.node(session.node)) { (session.node) } }
                    td.w2 { (if session.deletes_keys { "delete" } else { "release" }) }
                    td.w2.soft.fill {
                        @if !session.ttl.is_empty() { "not renewed (TTL " (session.ttl) "), or " }
                        @if session.checks.is_empty() { (session.node) " is removed" }
                        @else { (session.checks.join(" or ")) " fails" }
                    }
                    td.r { (session.lock_count) }
                }
            }
        }
    }
}

fn delay(key: &[u8], left: Option<Duration>) -> Html {
    let text = html! {
        b { (text(key)) } " can be locked again "
        @if let Some(left) = left { "in " (left.as_secs()) " s" } @else { "after its lock delay" }
        ". The session of its last holder has ended, and the holder may not know it yet."
    };
    note("warn", "note", &text)
}

fn text(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}
