//! Checks the block `acl`, and the flat keys that early releases of the original had.

use std::collections::BTreeMap;
use std::path::Path;

use tribune_acl::Access;
use tribune_api::acl::{AgentToken, Credential, DownPolicy, Mode, Settings};
use tribune_base::id::Uuid;

use super::check::Checker;
use crate::agent::read_optional;

const DEFAULT_POLICY: [&str; 2] = ["acl.default_policy", "acl_default_policy"];

impl Checker<'_> {
    /// Returns the settings of access control. `primary` is the primary datacenter, if that is another one.
    pub(crate) fn acl(&mut self, primary: Option<String>) -> Settings {
        let settings = self.settings;
        let is_on = self.flag("acl.enabled", settings.some_text("acl_datacenter").is_some());
        let mode = self.choice(
            &["acl.mode"],
            "ACL mode",
            &[("enforcing", Mode::Enforcing), ("permissive", Mode::Permissive)],
        );
        let defaults = [("allow", Access::Write), ("deny", Access::Deny)];
        let default = self.choice(&DEFAULT_POLICY, "default ACL policy", &defaults);
        let persists_tokens = self.flag("acl.enable_token_persistence", false);
        let data_dir = settings.some_text("data_dir").map(Path::new);
        let mut tokens: BTreeMap<_, _> = AgentToken::ALL
            .into_iter()
            .filter_map(|(purpose, names)| Some((purpose, self.token(names)?)))
            .collect();
        let recovery = data_dir
            .filter(|_| self.flag("secure", false))
            .map(|it| it.join(Settings::RECOVERY_FILE));
        if let Some(Ok(Some(secret))) = recovery.map(|it| read_optional(&it)) {
            tokens.entry(AgentToken::Recovery).or_insert_with(|| secret.trim().into());
        }
        let mut acl = Settings {
            is_explicit: is_on || settings.flag("acl.enabled").is_some(),
            mode: if is_on { mode } else { Mode::Off },
            postponed_mode: None,
            default,
            keeps_default: DEFAULT_POLICY.iter().all(|it| settings.some_text(it).is_none()),
            allows_connections: self.choice(
                &["default_intention_policy"],
                "default intention policy",
                &[("", None), ("allow", Some(true)), ("deny", Some(false))],
            ),
            tokens,
            set_tokens: data_dir
                .filter(|_| persists_tokens)
                .map(|it| self.saved_tokens(it))
                .unwrap_or_default(),
            down_policy: self.down_policy(),
            token_ttl: settings
                .span("acl.token_ttl")
                .unwrap_or_else(|| self.span("acl_ttl", "30s")),
            token_lifetime_max: self.span("acl.max_token_lifetime", "24h"),
            key_list_policy: self
                .flag("acl.enable_key_list_policy", self.flag("acl_enable_key_list_policy", false)),
            plain_key_sets: self.flag("acl.enable_plain_http_key_sets", false),
            readable_secrets: self.flag("acl.readable_secrets", true),
            persists_tokens,
            primary,
            initial_management: self.initial_management(),
            reset_file: data_dir.map(|it| it.join("acl-bootstrap-reset")),
        };
        if !acl.is_explicit && data_dir.is_some_and(|it| it.join(Settings::CLOSED_FILE).exists()) {
            self.warn("access control stays on, although acl.enabled is not set. Set it to true or to false");
            acl.close();
        } else if !acl.is_explicit && self.flag("server", false) {
            self.require_acl_switch(&acl);
        }
        acl
    }

    /// Refuses settings that protect nothing without `acl.enabled`. Client agents take that from the servers.
    fn require_acl_switch(&mut self, acl: &Settings) {
        let settings = self.settings;
        let mut paths = vec!["acl.mode", "acl.tokens.master", "acl_master_token"];
        let first_token = ["acl.tokens.initial_management_file", "acl.tokens.initial_management"];
        paths.extend(first_token.into_iter().find(|it| settings.some_text(it).is_some()));
        if acl.default == Access::Deny {
            paths.extend(DEFAULT_POLICY);
        }
        paths.retain(|it| settings.some_text(it).is_some());
        let key_list = ["acl.enable_key_list_policy", "acl_enable_key_list_policy"];
        paths.extend(key_list.into_iter().filter(|it| self.flag(it, false)));
        for path in paths {
            let message = format!(
                "{path} is set, but access control is off. Add acl {{ enabled = true }}, or enabled = false to leave it off"
            );
            self.report(path, message);
        }
    }

    fn down_policy(&mut self) -> DownPolicy {
        use DownPolicy::{Allow, Deny, ExtendCache};
        let choices = [
            ("extend-cache", ExtendCache),
            ("async-cache", ExtendCache),
            ("deny", Deny),
            ("allow", Allow),
        ];
        let policy =
            self.choice(&["acl.down_policy", "acl_down_policy"], "ACL down policy", &choices);
        if policy == Allow {
            self.warn("acl.down_policy is \"allow\": each client controls this agent while it reaches no server");
        }
        policy
    }

    fn initial_management(&mut self) -> Option<Credential> {
        let token = self.token(&["initial_management", "master", "acl_master_token"])?;
        if token.secret.0.parse::<Uuid>().is_err() {
            self.warn("acl.tokens.initial_management is not a UUID. A weak secret can be guessed from a backup");
        }
        Some(token)
    }

    /// Returns the token with the first of these names that is set.
    fn token(&self, names: &[&str]) -> Option<Credential> {
        let path = |name: &str| {
            if name.starts_with("acl_") { name.to_owned() } else { format!("acl.tokens.{name}") }
        };
        names.iter().find_map(|it| self.settings.some_text(&path(it))).map(Credential::from)
    }

    /// Returns the tokens that clients have set before the last stop.
    fn saved_tokens(&mut self, data_dir: &Path) -> BTreeMap<AgentToken, Credential> {
        let path = data_dir.join(Settings::TOKENS_FILE);
        let parse =
            |text: Option<String>| Ok(serde_json::from_str(text.as_deref().unwrap_or("{}"))?);
        let saved: BTreeMap<String, String> =
            read_optional(&path).and_then(parse).unwrap_or_else(|error| {
                self.warn(format!(
                    "the tokens in {} are not used: {}",
                    path.display(),
                    error.kind()
                ));
                BTreeMap::new()
            });
        saved
            .iter()
            .filter_map(|(name, it)| Some((AgentToken::parse(name)?, it.as_str().into())))
            .collect()
    }

    /// Returns the choice that the first of `paths` names which is set. The default is the first choice.
    fn choice<T: Copy>(&mut self, paths: &[&str], what: &str, choices: &[(&str, T)]) -> T {
        let settings = self.settings;
        if let Some((path, word)) = paths.iter().find_map(|it| Some((it, settings.some_text(it)?)))
        {
            match choices.iter().find(|it| it.0.eq_ignore_ascii_case(word)) {
                Some((_, choice)) => return *choice,
                None => self.report(path, format!("Unsupported {what}: {word}")),
            }
        }
        choices[0].1
    }
}
