//! The health of services, instances and nodes.

use maud::{Html, html};

/// The health of an object, ordered from the best to the one that needs most attention.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[allow(missing_docs)] // The words are those of the API.
pub enum Health {
    Passing,
    /// A check has no result yet. The API calls that critical.
    Starting,
    /// An operator has put the object into maintenance.
    Maintenance,
    Warning,
    Critical,
}

impl Health {
    /// All values, the worst first.
    pub const ALL: [Self; 5] =
        [Self::Critical, Self::Warning, Self::Maintenance, Self::Starting, Self::Passing];

    /// The word in URLs and texts.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Starting => "starting",
            Self::Maintenance => "maintenance",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }

    /// The health that a URL names.
    pub fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.word() == word)
    }

    /// The class in the stylesheet.
    pub(crate) const fn class(self) -> &'static str {
        match self {
            Self::Passing => "pass",
            Self::Starting => "none",
            Self::Maintenance => "hold",
            Self::Warning => "warn",
            Self::Critical => "crit",
        }
    }

    /// The class of bars and periods in the stylesheet; empty for passing.
    pub(crate) const fn letter(self) -> &'static str {
        match self {
            Self::Passing => "",
            Self::Starting => "g",
            Self::Maintenance => "h",
            Self::Warning => "w",
            Self::Critical => "c",
        }
    }

    /// A symbol that differs in colour and shape, with its meaning for screen readers.
    pub(crate) fn symbol(self) -> Html {
        let label = if self == Self::Maintenance { "in maintenance" } else { self.word() };
        html! { span class={ "s " (self.class()) } role="img" aria-label=(label) {} }
    }
}
