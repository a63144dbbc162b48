//! The part around each page: navigation, datacenter menu and footer.

use std::net::SocketAddr;

use maud::{DOCTYPE, Html, html};
use tribune_acl::Permissions;
use tribune_base::time::{Duration, WallTime};

use crate::action::Done;
use crate::asset::{SCRIPT, STYLE, THEME};
use crate::component::{ago, milliseconds};
use crate::health::Health;
use crate::link::Links;
use crate::user::controls_slot;

/// The part around each page.
#[derive(Clone, Debug)]
pub struct Frame<'a> {
    /// The URLs of other pages.
    pub links: Links,
    /// The section of the page.
    pub section: Section,
    /// The datacenter of the page.
    pub datacenter: &'a str,
    /// All known datacenters: first that of the server that renders the page, then the others by
    /// distance.
    pub datacenters: Vec<Datacenter<'a>>,
    /// The name of the server that renders the page. Empty: the user may not see it.
    pub server: &'a str,
    /// The number of services that are down.
    pub critical_services: usize,
    /// The number of nodes of which an own check is critical.
    pub critical_nodes: usize,
    /// The services of which most instances have failed together, and whether clients still get those.
    pub mass_failures: Vec<(&'a str, bool)>,
    /// The services that fail open now.
    pub failing_open: Vec<&'a str>,
    /// Whether the leader did not confirm that the page is up to date.
    pub is_unconfirmed: bool,
    /// Without a leader: when the state last changed.
    pub last_change: Option<WallTime>,
    /// Without a leader: the servers that have failed.
    pub failed_servers: Vec<&'a str>,
    /// The result of the form that the user has just sent.
    pub done: Option<Done>,
    /// What the user may do.
    pub permissions: &'a Permissions,
    /// Whether access control is on.
    pub has_acl: bool,
}

/// A datacenter in the menu.
#[derive(Clone, Debug)]
pub struct Datacenter<'a> {
    /// The name.
    pub name: &'a str,
    /// The round-trip time to its nearest server, if it is known.
    pub distance: Option<Duration>,
    /// Its servers, as far as they are known.
    pub servers: Vec<WanServer<'a>>,
}

/// A server of a datacenter.
#[derive(Clone, Copy, Debug)]
pub struct WanServer<'a> {
    /// The name of its node. Empty: the user may not see it, so the server is only counted.
    pub name: &'a str,
    /// Its address in the WAN pool.
    pub address: SocketAddr,
    /// When it failed. `None`: it is alive.
    pub failed: Option<WallTime>,
}

impl Datacenter<'_> {
    /// The number of servers that are alive.
    pub(crate) fn alive(&self) -> usize {
        self.servers.iter().filter(|it| it.failed.is_none()).count()
    }

    /// When the last server failed, if all have.
    pub(crate) fn failed(&self) -> Option<WallTime> {
        self.servers.iter().filter_map(|it| it.failed).max().filter(|_| self.alive() == 0)
    }

    pub(crate) fn health(&self) -> Health {
        match self.alive() {
            alive if alive == self.servers.len() => Health::Passing,
            alive if self.servers.len() < 2 * alive => Health::Warning,
            _ => Health::Critical,
        }
    }
}

/// An entry of the navigation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[allow(missing_docs)] // The names are those of the pages.
pub enum Section {
    Services,
    Nodes,
    Keys,
    Locks,
    Cluster,
    Access,
    Datacenters,
    Flags,
    Status,
}

impl Section {
    /// The sections with objects, in the order of the navigation. [`Status`](Self::Status) precedes them.
    pub const ALL: [Self; 8] = [
        Self::Services,
        Self::Nodes,
        Self::Keys,
        Self::Flags,
        Self::Locks,
        Self::Cluster,
        Self::Access,
        Self::Datacenters,
    ];

    /// The path below the datacenter.
    pub const fn path(self) -> &'static str {
        match self {
            Self::Status => "status",
            Self::Services => "services",
            Self::Nodes => "nodes",
            Self::Keys => "kv/",
            Self::Flags => "flags/",
            Self::Locks => "locks",
            Self::Cluster => "cluster",
            Self::Access => "acls/tokens",
            Self::Datacenters => "datacenters",
        }
    }

    /// The name in the navigation.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Status => "Status",
            Self::Services => "Services",
            Self::Nodes => "Nodes",
            Self::Keys => "Keys",
            Self::Flags => "Flags",
            Self::Locks => "Locks",
            Self::Cluster => "Cluster",
            Self::Access => "Access",
            Self::Datacenters => "Datacenters",
        }
    }

    /// The name of one object in the section.
    pub(crate) const fn object(self) -> &'static str {
        match self {
            Self::Status => "problem",
            Self::Services => "service",
            Self::Nodes => "node",
            Self::Keys => "key",
            Self::Flags => "flag",
            Self::Locks => "lock",
            Self::Cluster => "server",
            Self::Access => "access control",
            Self::Datacenters => "datacenter",
        }
    }

    /// The name of the icon in the stylesheet.
    pub(crate) const fn icon(self) -> &'static str {
        match self {
            Self::Status => "status",
            Self::Services => "services",
            Self::Nodes => "nodes",
            Self::Keys => "keys",
            Self::Flags => "flags",
            Self::Locks => "locks",
            Self::Cluster => "cluster",
            Self::Access => "access",
            Self::Datacenters => "datacenters",
        }
    }
}

impl Frame<'_> {
    /// The document with `content` as its main part.
    pub(crate) fn document(&self, title: &str, content: &Html) -> Html {
        let body = html! {
            body {
                a.skip href="#main" { "Skip to the page" }
                header.side { (self.navigation()) }
                main #main tabindex="-1" {
                    @if self.is_unconfirmed { (self.unconfirmed()) }
                    (self.mass_failure_note())
                    (self.fail_open_note())
                    (content)
                }
            }
        };
        document(&self.links, &format!("{title} · {}", self.datacenter), &body)
    }

    fn navigation(&self) -> Html {
        html! {
            a.brand href=(self.links.section(Section::Status)) aria-label="Tribune" {
                i.icon.i-mark {} span { "Tribune" }
            }
            (self.datacenter_menu())
            a.button.find href=(self.links.search()) data-palette aria-label="Search" {
                i.icon.i-search {} span { "Search" } kbd.script aria-hidden="true" { "/" }
            }
            nav aria-label="Main" {
                ul {
                    @for section in self.sections() {
                        // Narrow screens have this link in the datacenter menu only.
                        li.only-wide[section == Section::Datacenters] {
                            a href=(self.links.section(section))
                                aria-current=[(section == self.section).then_some("page")] {
                                i class={ "icon i-" (section.icon()) } {} (section.name())
                                @if let Some(count) = self.critical(section) {
                                    @let is_down = section == Section::Services;
                                    @let label = format!("{count} {}", if is_down { "down" } else { "with a critical check" });
                                    span.count.crit[is_down].warn[!is_down] aria-label=(label) title=(label) { (count) }
                                }
                            }
                        }
                    }
                }
            }
            div.foot {
                button.plain.script type="button" data-theme-next aria-label="Change theme" {
                    i.icon.i-theme {} span { "Theme" }
                }
                button.plain.script.keys type="button" data-help { kbd aria-hidden="true" { "?" } "Keyboard" }
                @if self.has_acl { (controls_slot()) }
                small { "Tribune " (env!("CARGO_PKG_VERSION")) }
            }
        }
    }

    /// The number of critical objects in a section, if there are any.
    fn critical(&self, section: Section) -> Option<usize> {
        let count = match section {
            Section::Services => self.critical_services,
            Section::Nodes => self.critical_nodes,
            Section::Status
            | Section::Keys
            | Section::Flags
            | Section::Locks
            | Section::Cluster
            | Section::Access
            | Section::Datacenters => 0,
        };
        (count != 0).then_some(count)
    }

    /// The note above the content if the leader does not respond.
    fn unconfirmed(&self) -> Html {
        html! {
            p.note.crit role="status" data-unconfirmed {
                span.s.crit aria-hidden="true" {}
                span {
                    b { "No leader in " (self.datacenter) ". " }
                    "Nothing can be changed for now. This is the last state that "
                    (if self.server.is_empty() { "a server" } else { self.server })
                    " knows" @if let Some(at) = self.last_change { ", last changed " (ago(at)) } ". "
                    @if !self.failed_servers.is_empty() {
                        "Servers that do not answer: " (self.failed_servers.join(", ")) ". "
                    }
                    a href=(self.links.section(Section::Cluster)) { "Servers" }
                }
            }
        }
    }

    /// The note above the content while services have a mass failure.
    fn mass_failure_note(&self) -> Html {
        let Some((_, are_kept)) = self.mass_failures.first() else { return html! {} };
        let names: Vec<_> = self.mass_failures.iter().map(|it| it.0).collect();
        html! {
            p.note.crit role="status" {
                span.s.crit aria-hidden="true" {}
                span {
                    b { "Mass failure. " } "Most instances of " (self.service_links(&names))
                    " have failed together. "
                    @if *are_kept { "Clients still get them, for a limited time." }
                    @else { "Clients no longer get them." }
                }
            }
        }
    }

    /// The note above the content while services fail open.
    fn fail_open_note(&self) -> Html {
        html! {
            @if !self.failing_open.is_empty() {
                p.note.crit role="status" {
                    span.s.crit aria-hidden="true" {}
                    span {
                        b { "Failing open. " } "No instance of " (self.service_links(&self.failing_open))
                        " passes its checks. Clients get failing instances instead."
                    }
                }
            }
        }
    }

    /// Links to the first services, and the number of the others.
    fn service_links(&self, names: &[&str]) -> Html {
        let (named, others) = names.split_at(names.len().min(5));
        html! {
            @for (n, name) in named.iter().enumerate() {
                @if n != 0 { ", " }
                a href=(self.links.service(name)) { (name) }
            }
            @if !others.is_empty() { " and " (others.len()) " more" }
        }
    }

    fn datacenter_menu(&self) -> Html {
        html! {
            details.menu {
                summary aria-label={ "Datacenter " (self.datacenter) ", change" } {
                    span class={ "s " (if self.is_unconfirmed { "crit" } else { "pass" }) }
                        aria-hidden="true" {}
                    (self.datacenter)
                }
                ul {
                    @for other in &self.datacenters {
                        @let is_current = other.name == self.datacenter;
                        li {
                            a href=(self.links.datacenter(other.name))
                                aria-current=[is_current.then_some("true")] {
                                (other.health().symbol()) (other.name)
                                small {
                                    @if is_current { "shown" }
                                    @else if other.failed().is_some() { "unreachable" }
                                    @else if let Some(it) = other.distance { (milliseconds(it)) }
                                }
                            }
                        }
                    }
                    li { a href=(self.links.section(Section::Datacenters)) { "All datacenters" } }
                }
            }
        }
    }
}

/// The document with this element `body`.
pub(crate) fn document(links: &Links, title: &str, body: &Html) -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) " · Tribune" }
                link rel="icon" href=(ICON);
                link rel="stylesheet" href=(links.asset(&STYLE));
                script src=(links.asset(&THEME)) {}
                script src=(links.asset(&SCRIPT)) defer {}
            }
            (body)
        }
    }
}

/// The symbol in the browser's tab.
const ICON: &str = "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' \
    viewBox='0 0 20 20' fill='%232d52c4'%3E%3Cpath d='M2 4.2 10 1l8 3.2V7H2zM3.2 8.6h3.2V16H3.2z\
    m5.2 0h3.2V16H8.4zm5.2 0h3.2V16h-3.2zM2 17.2h16V19H2z'/%3E%3C/svg%3E";
