//! The colours of health in a terminal. They only repeat what the text says.

/// How much attention something needs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Colour {
    Green,
    Yellow,
    Red,
}

impl Colour {
    /// The colour of a text that begins with a word for health.
    pub fn of_health(text: &str) -> Option<Self> {
        let word = text.split([' ', ',', ':']).next().unwrap_or_default().to_ascii_lowercase();
        match word.as_str() {
            "alive" | "applied" | "current" | "following" | "passing" | "true" | "yes" => {
                Some(Self::Green)
            }
            "awaited" | "behind" | "leaving" | "pending" | "waiting" | "warning" => {
                Some(Self::Yellow)
            }
            "crashed" | "critical" | "failed" | "false" | "no" | "rejected" => Some(Self::Red),
            _ => None,
        }
    }

    /// The colour of a cell in the column with this title. Other columns have the texts of users.
    pub(super) fn of_cell(title: &str, cell: &str) -> Option<Self> {
        match title {
            "Healthy" | "In DNS" | "State" | "Status" | "Sync" => Self::of_health(cell),
            "First problem" | "Last error" if !cell.is_empty() => Some(Self::Yellow),
            _ => None,
        }
    }

    /// Surrounds a text with the escape sequences of ECMA-48.
    pub(super) fn paint(self, text: &str) -> String {
        let code = match self {
            Self::Red => 31,
            Self::Green => 32,
            Self::Yellow => 33,
        };
        format!("\x1b[{code}m{text}\x1b[0m")
    }
}
