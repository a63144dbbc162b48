//! Removes the secrets of tokens from the texts of a request, for logs. People put them anywhere by mistake.

use std::borrow::Cow;
use std::sync::LazyLock;

use percent_encoding::percent_decode_str;
use regex::{Captures, Regex};
use tribune_base::secret::Secret;
use tribune_state::Snapshot;
use tribune_state::acl::{ANONYMOUS_SECRET, Kind};

use super::{HIDDEN, Settings};

/// Knows what may be a secret at an agent.
#[derive(Clone, Copy, Debug)]
pub struct Redactor<'a> {
    /// The settings of the agent, with its own tokens.
    pub settings: &'a Settings,
    /// The state of the agent.
    pub state: &'a Snapshot,
    /// Whether that state has all tokens but the newest ones. That of a server without a leader may lack more.
    pub has_tokens: bool,
    /// The token of the request.
    pub token: Option<Secret<&'a str>>,
}

impl Redactor<'_> {
    /// A text without secrets. It is changed only if it may have one.
    pub fn text<'t>(&self, text: &'t str) -> Cow<'t, str> {
        let decoded = percent_decode_str(text).decode_utf8_lossy();
        let mut clean = PARAMETER.replace(&decoded, format!("${{1}}{HIDDEN}")).into_owned();
        clean =
            TOKEN_PATH.replace_all(&clean, |it: &Captures<'_>| self.token_path(it)).into_owned();
        if self.settings.is_on() {
            for secret in self.known_secrets() {
                clean = clean.replace(secret, HIDDEN);
            }
            clean = UUID.replace_all(&clean, |it: &Captures<'_>| self.uuid(&it[0])).into_owned();
        }
        if clean == decoded { text.into() } else { clean.into() }
    }

    /// The secrets that need not be UUIDs. A very short one would hide parts of ordinary words.
    fn known_secrets(&self) -> impl Iterator<Item = &str> {
        let Settings { initial_management, tokens, set_tokens, .. } = self.settings;
        let own = tokens.values().chain(set_tokens.values()).chain(initial_management);
        let all = own.map(|it| it.secret.0.as_str()).chain(self.token.map(|it| it.0));
        all.filter(|it| SECRET_LEN_MIN <= it.len() && *it != ANONYMOUS_SECRET.0)
    }

    /// In the place of a token's accessor, only an accessor is shown.
    fn token_path(&self, found: &Captures<'_>) -> String {
        let (start, id) = (&found[1], &found[2]);
        let row = id.parse().ok().and_then(|it| self.state.all().acl_row((Kind::Token, it)));
        let is_shown = row.is_some() || ["new", "self"].contains(&id);
        format!("{start}{}", if is_shown { id } else { HIDDEN })
    }

    /// An agent that cannot tell shows enough of an id to find its row, and too little to use it.
    fn uuid(&self, id: &str) -> String {
        let is_secret = |it: &str| self.state.token_version(&Secret(it).digest()) != 0;
        if is_secret(id) || is_secret(&id.to_ascii_lowercase()) {
            HIDDEN.to_owned()
        } else if self.has_tokens {
            id.to_owned()
        } else {
            format!("{}-{HIDDEN}", &id[..8])
        }
    }
}

const SECRET_LEN_MIN: usize = 8;

/// A token that a script has appended with the wrong separator.
static PARAMETER: LazyLock<Regex> = LazyLock::new(|| pattern(r"(?i)(token=)\S+"));

static TOKEN_PATH: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"(/acl/+(?:token|info|clone|destroy)/+|/acls/+tokens/+)([^/\s]+)"));

static UUID: LazyLock<Regex> =
    LazyLock::new(|| pattern("[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}"));

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("the pattern is valid")
}
