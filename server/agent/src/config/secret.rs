//! Secrets from files: the key `NAME_file` gives the key `NAME` the content of a file.

use super::host::Host;
use super::merge::Settings;
use super::schema::Setting;
use super::source::Problem;
use crate::client::describe;

/// Sets each secret whose file is named. The origin of such a value is its file, so later problems name that.
pub(super) fn read_files(
    settings: &mut Settings,
    host: &Host,
    problems: &mut Vec<Problem>,
    warnings: &mut Vec<String>,
) {
    for path in SECRETS {
        let file_key = format!("{path}_file");
        let Some(file) = settings.some_text(&file_key).map(str::to_owned) else { continue };
        let origin = settings.origin(&file_key).to_owned();
        let mut report = |reason: &str| {
            problems.push(Problem::new(&origin, format!("{file_key}: {file}: {reason}")));
        };
        if settings.some_text(path).is_some() {
            report(&format!("{path} is set too, in {}. Remove one", settings.origin(path)));
            continue;
        }
        match crate::text::read(&file).as_deref().map(str::trim) {
            Ok("") => report("the file is empty"),
            Ok(text) if text.contains(['\n', '\r']) => report("the file has more than one line"),
            Ok(secret) => settings.set(&file, path, Setting::Text(secret.to_owned())),
            // Only the agent's own process sees the secrets of its container or its systemd unit.
            Err(error) if host.is_stand_in => {
                warnings.push(format!("{file_key} cannot be checked: {file}: {}", describe(error)));
            }
            Err(error) => report(&describe(error)),
        }
    }
}

/// The keys that may come from a file.
const SECRETS: [&str; 11] = [
    "encrypt",
    "join_token",
    "kv_replication.token",
    "acl.tokens.initial_management",
    "acl.tokens.agent_recovery",
    "acl.tokens.agent",
    "acl.tokens.default",
    "acl.tokens.replication",
    "acl.tokens.config_file_service_registration",
    "acl.tokens.dns",
    "acl.tokens.container_registration",
];

#[cfg(test)]
mod tests {
    use std::fs;

    use tribune_api::acl::AgentToken;
    use tribune_base::secret::Secret;
    use tribune_io::tls::enroll::JoinToken;

    use super::*;
    use crate::config::{Config, Issuance, Sources, key};

    /// Builds a configuration in which `FILE` stands for a file with this content. In an error too.
    fn build(hcl: &str, content: Option<&[u8]>, is_stand_in: bool) -> Result<Config, String> {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("secret");
        if let Some(content) = content {
            fs::write(&file, content).unwrap();
        }
        let (file, mut sources) = (file.to_str().unwrap(), Sources::new(None));
        sources.fragment("data_dir = \"/nowhere\"\nbind_addr = \"127.0.0.1\"\nnode_name = \"a\"");
        sources.fragment(&hcl.replace("FILE", &format!("{file:?}")));
        let built = sources.build(&Host { is_stand_in, ..Host::default() });
        built.map_err(|it| it.to_string().replace(file, "FILE"))
    }

    const DNS: &str = "acl { tokens { dns_file = FILE } }";

    #[test]
    fn a_file_gives_its_secret_without_line_breaks_or_a_byte_order_mark() {
        let contents: [&[u8]; 5] =
            [b"a b", b"a b\n", b"a b\r\n", b"\xef\xbb\xbfa b\r\n\r\n", b"\xff\xfea\0 \0b\0\n\0"];
        for content in contents {
            let config = build(DNS, Some(content), false).unwrap();
            assert_eq!(config.acl.tokens[&AgentToken::Dns].secret.0, "a b", "{content:?}");
        }
    }

    #[test]
    fn a_file_without_exactly_one_secret_is_an_error_that_names_it() {
        let cases: [(Option<&[u8]>, &str); 4] = [
            (None, "no such file or directory"),
            (Some(b""), "the file is empty"),
            (Some(b"\xef\xbb\xbf \r\n"), "the file is empty"),
            (Some(b"AccessorID: a\nSecretID: b\n"), "the file has more than one line"),
        ];
        for (content, reason) in cases {
            let error = build(DNS, content, false).unwrap_err();
            assert_eq!(error, format!("acl.tokens.dns_file: FILE: {reason} (-hcl)"));
        }
        for hcl in ["encrypt_file = FILE", "join_token_file = FILE"] {
            let error = build(hcl, Some(b"eHh4"), false).unwrap_err();
            assert!(error.ends_with("(FILE)") && !error.contains("eHh4"), "{error}");
        }
    }

    #[test]
    fn a_key_and_its_file_exclude_each_other_unless_one_is_empty() {
        let with = |dns, file| {
            let hcl = format!("acl {{ tokens {{ dns = {dns:?}\ndns_file = {file} }} }}");
            let config = build(&hcl, Some(b"from-file"), false)?;
            Ok::<_, String>(config.acl.tokens[&AgentToken::Dns].secret.0.clone())
        };
        assert!(with("inline", "FILE").unwrap_err().contains("acl.tokens.dns is set too"));
        assert_eq!(with("", "FILE").unwrap(), "from-file");
        assert_eq!(with("inline", "\"\"").unwrap(), "inline");
    }

    #[test]
    fn a_validation_only_warns_of_a_file_that_it_cannot_open() {
        let config = build("join_token_file = FILE", None, true).unwrap();
        assert_eq!(config.tls.issuance, Issuance::Secure);
        assert!(config.warnings.iter().any(|it| it.starts_with("join_token_file cannot be")));
        assert!(build(DNS, Some(b"\n"), true).is_err());
    }

    #[test]
    fn a_server_with_a_file_for_its_join_token_founds_no_cluster() {
        let token = JoinToken::generate(Secret("authority").digest()).text().0;
        let hcl = "server = true\nsecure = true\njoin_token_file = FILE";
        let config = build(hcl, Some(token.as_bytes()), false).unwrap();
        assert_eq!((config.bootstrap_expect, config.tls.join_token.is_some()), (0, true));
        assert!(!format!("{:?}", config.keys).contains(&token));
    }

    #[test]
    fn a_reload_applies_a_file_exactly_if_it_applies_its_key() {
        for path in SECRETS {
            let support = |path: &str| key::find(path).unwrap().support;
            assert_eq!(support(path), support(&format!("{path}_file")), "{path}");
        }
    }
}
