//! The part around each page: navigation, datacenter menu and footer.

use maud::{DOCTYPE, Markup, html};
use tribune_base::time::Duration;

use crate::asset::{SCRIPT, STYLE, THEME};
use crate::component::milliseconds;
use crate::link::Links;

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
    /// The name of the server that renders the page.
    pub server: &'a str,
    /// The number of services with a critical instance.
    pub critical_services: usize,
    /// The number of nodes with a critical check.
    pub critical_nodes: usize,
    /// Whether the leader did not confirm that the page is up to date.
    pub is_unconfirmed: bool,
}

/// A datacenter in the menu.
#[derive(Clone, Copy, Debug)]
pub struct Datacenter<'a> {
    /// The name.
    pub name: &'a str,
    /// The round-trip time to its nearest server, if it is known.
    pub distance: Option<Duration>,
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
}

impl Section {
    /// All sections, in the order of the navigation.
    pub const ALL: [Self; 5] =
        [Self::Services, Self::Nodes, Self::Keys, Self::Locks, Self::Cluster];

    /// The path below the datacenter.
    pub const fn path(self) -> &'static str {
        match self {
            Self::Services => "services",
            Self::Nodes => "nodes",
            Self::Keys => "kv/",
            Self::Locks => "locks",
            Self::Cluster => "cluster",
        }
    }

    /// The name in the navigation.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Services => "Services",
            Self::Nodes => "Nodes",
            Self::Keys => "Keys",
            Self::Locks => "Locks",
            Self::Cluster => "Cluster",
        }
    }

    /// The name of one object in the section.
    pub(crate) const fn object(self) -> &'static str {
        match self {
            Self::Services => "service",
            Self::Nodes => "node",
            Self::Keys => "key",
            Self::Locks => "lock",
            Self::Cluster => "server",
        }
    }

    /// The name of the icon in the stylesheet.
    pub(crate) const fn icon(self) -> &'static str {
        match self {
            Self::Services => "services",
            Self::Nodes => "nodes",
            Self::Keys => "keys",
            Self::Locks => "locks",
            Self::Cluster => "cluster",
        }
    }
}

impl Frame<'_> {
    /// The document with `content` as its main part.
    pub(crate) fn document(&self, title: &str, content: &Markup) -> Markup {
        html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    meta name="color-scheme" content="light dark";
                    title { (title) " · " (self.datacenter) " · Tribune" }
                    link rel="icon" href=(ICON);
                    link rel="stylesheet" href=(self.links.asset(&STYLE));
                    script src=(self.links.asset(&THEME)) {}
                    script src=(self.links.asset(&SCRIPT)) defer {}
                }
                body {
                    a.skip href="#main" { "Skip to the page" }
                    header.side { (self.navigation()) }
                    main #main tabindex="-1" {
                        @if self.is_unconfirmed { (self.unconfirmed()) }
                        (content)
                    }
                }
            }
        }
    }

    fn navigation(&self) -> Markup {
        html! {
            a.brand href=(self.links.section(Section::Services)) aria-label="Tribune" {
                i.icon.i-mark {} span { "Tribune" }
            }
            (self.datacenter_menu())
            a.button.find href=(self.links.search()) data-palette aria-label="Search" {
                i.icon.i-search {} span { "Search" } kbd.script aria-hidden="true" { "/" }
            }
            nav aria-label="Main" {
                ul {
                    @for section in Section::ALL {
                        li {
                            a href=(self.links.section(section))
                                aria-current=[(section == self.section).then_some("page")] {
                                i class={ "icon i-" (section.icon()) } {} (section.name())
                                @if let Some(count) = self.critical(section) {
                                    span.count.crit aria-label={ (count) " critical" } { (count) }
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
                small { "Tribune " (env!("CARGO_PKG_VERSION")) " on " (self.server) }
            }
        }
    }

    /// The number of critical objects in a section, if there are any.
    fn critical(&self, section: Section) -> Option<usize> {
        let count = match section {
            Section::Services => self.critical_services,
            Section::Nodes => self.critical_nodes,
            Section::Keys | Section::Locks | Section::Cluster => 0,
        };
        (count != 0).then_some(count)
    }

    /// The note above the content if the leader does not respond.
    fn unconfirmed(&self) -> Markup {
        html! {
            p.note.crit role="status" data-unconfirmed {
                span.s.crit aria-hidden="true" {}
                span {
                    b { "No leader in " (self.datacenter) ". " }
                    "Nothing can be changed for now. This is the last state that " (self.server)
                    " knows. " a href="?" { "Try again" }
                }
            }
        }
    }

    fn datacenter_menu(&self) -> Markup {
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
                                (other.name)
                                small {
                                    @if is_current { "shown" }
                                    @else if let Some(it) = other.distance { (milliseconds(it)) }
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// The symbol in the browser's tab.
const ICON: &str = "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' \
    viewBox='0 0 20 20' fill='%232d52c4'%3E%3Cpath d='M2 4.2 10 1l8 3.2V7H2zM3.2 8.6h3.2V16H3.2z\
    m5.2 0h3.2V16H8.4zm5.2 0h3.2V16h-3.2zM2 17.2h16V19H2z'/%3E%3C/svg%3E";
