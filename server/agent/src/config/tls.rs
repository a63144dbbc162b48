//! The settings of TLS and of the cluster's own certificate authority.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use tribune_io::tls::certificate::Node;
use tribune_io::tls::enroll::JoinToken;
use tribune_io::tls::{self, Files};

use super::check::Checker;
use super::key;
use super::merge::Settings;
use super::runtime::{Config, Listen, XdsListen};
use super::schema::Setting;

/// The settings of TLS.
#[derive(Clone, Debug)]
pub struct Tls {
    /// For connections between agents.
    pub rpc: tls::Settings,
    /// For the HTTP API.
    pub https: tls::Settings,
    /// How long the handshake of an HTTPS client may take.
    pub https_handshake_max: Duration,
    /// Which certificates the cluster's own authority issues.
    pub issuance: Issuance,
    /// The token with which this agent joins a secure cluster.
    pub join_token: Option<JoinToken>,
    /// The file with the first cluster key of this server.
    pub cluster_key_file: Option<PathBuf>,
    /// The file with the key for the next rotation.
    pub next_cluster_key_file: Option<PathBuf>,
    /// Further names and addresses for the certificate of `auto_encrypt`, or for that of a secure server.
    pub auto_encrypt_names: Vec<String>,
}

/// Which certificates the cluster's own authority issues.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Issuance {
    /// None.
    Off,
    /// Those of client agents that have an ACL token: `auto_encrypt`.
    AutoEncrypt,
    /// All: `secure`.
    Secure,
}

/// Adds the settings that `secure` implies. An agent that has once run with it keeps it, so that a forgotten
/// flag does not open a cluster.
pub(super) fn with_secure_defaults(settings: &Settings) -> Settings {
    let mut all = settings.clone();
    let dir = settings.some_text("data_dir").map(Path::new);
    let was_secure = dir.is_some_and(|it| it.join(SECURE_MARK).exists());
    if !settings.flag("secure").unwrap_or_else(|| was_secure || has_join_token(settings)) {
        return all;
    }
    let mut imply = |path, setting| all.imply("-secure", path, setting);
    imply("secure", Setting::Bool(true));
    imply("ports.https", Setting::Int(8_501));
    imply("acl.enabled", Setting::Bool(true));
    imply("acl.default_policy", Setting::Text("deny".to_owned()));
    imply("acl.enable_token_persistence", Setting::Bool(true));
    if let Some(token) = dir.and_then(|it| std::fs::read_to_string(it.join(MANAGEMENT_TOKEN)).ok())
    {
        imply("acl.tokens.initial_management", Setting::Text(token.trim().to_owned()));
    }
    let federation = dir.and_then(|it| std::fs::read(it.join(FEDERATION)).ok());
    let federation: Option<Value> = federation.and_then(|it| serde_json::from_slice(&it).ok());
    if let Some(primary) = federation.as_ref().and_then(|it| it["primary"].as_str()) {
        imply("primary_datacenter", Setting::Text(primary.to_owned()));
    }
    all
}

/// A file counts even if it cannot be read, so that no further problems follow from that one.
fn has_join_token(settings: &Settings) -> bool {
    settings.is_on("join_token") || settings.is_on("join_token_file")
}

impl Checker<'_> {
    pub(super) fn tls(&mut self, server: bool) -> Tls {
        let settings = self.settings;
        let (own, other, role) = if server {
            ("auto_encrypt.allow_tls", "auto_encrypt.tls", "client")
        } else {
            ("auto_encrypt.tls", "auto_encrypt.allow_tls", "server")
        };
        if self.flag(other, false) {
            self.report(other, format!("{other} can only be used on a {role}."));
        }
        let issuance = match (self.flag("secure", false), self.flag(own, false)) {
            (true, _) => Issuance::Secure,
            (false, true) => Issuance::AutoEncrypt,
            (false, false) => Issuance::Off,
        };
        let mut rpc = self.listener_tls("internal_rpc", "rpc");
        rpc.verify_incoming |= issuance == Issuance::Secure;
        rpc.verify_server_hostname |=
            issuance != Issuance::Off && (!server || issuance == Issuance::Secure);
        rpc.verify_server_hostname |= rpc.verify_incoming && self.implies_server_hostname();
        rpc.verify_outgoing |= rpc.verify_server_hostname;
        let join_token = settings.some_text("join_token").map(JoinToken::parse);
        if join_token == Some(None) {
            self.report(
                "join_token",
                "join_token is incomplete or malformed: copy all of it, from \"tj1.\" on",
            );
        }
        Tls {
            rpc,
            https: self.listener_tls("https", "https"),
            https_handshake_max: match self.span("limits.https_handshake_timeout", "5s") {
                Duration::ZERO => Duration::MAX,
                limit => limit,
            },
            issuance,
            join_token: join_token.flatten(),
            cluster_key_file: settings.some_text("cluster_key_file").map(PathBuf::from),
            next_cluster_key_file: settings.some_text("next_cluster_key_file").map(PathBuf::from),
            auto_encrypt_names: ["auto_encrypt.dns_san", "auto_encrypt.ip_san"]
                .map(|it| settings.texts(it))
                .concat(),
        }
    }

    /// Whether `verify_incoming` turns on `verify_server_hostname`. Otherwise each certificate is that of a server.
    fn implies_server_hostname(&self) -> bool {
        !self.settings.is_set(self.tls_path("internal_rpc", "verify_server_hostname"))
            && self.flag(self.tls_path("internal_rpc", "verify_outgoing"), true)
    }

    /// Whether this server starts a secure cluster alone: it has no other servers to wait for or to join.
    pub(super) fn founds_secure_cluster(&self) -> bool {
        let settings = self.settings;
        let joins = ["retry_join", "start_join"].iter().any(|it| !settings.texts(it).is_empty());
        let is_explicit =
            settings.int("bootstrap_expect").is_some() || settings.flag("bootstrap").is_some();
        let is_requested = self.flag("secure", false) && settings.origin("secure") != "-secure";
        let token = settings.some_text("join_token").and_then(JoinToken::parse);
        let is_new_datacenter = token.is_some_and(|it| it.datacenter.is_some());
        (is_new_datacenter || is_requested && !has_join_token(settings))
            && self.flag("server", false)
            && !joins
            && !is_explicit
    }

    /// Reports the settings that a join token for a new datacenter lacks.
    fn check_datacenter_token(&mut self, config: &Config) {
        let token = config.tls.join_token.as_ref();
        let Some(name) = token.and_then(|it| it.datacenter.as_ref()) else { return };
        let has_addresses =
            !config.join.retry_join_wan.is_empty() || !config.join.start_join_wan.is_empty();
        let problem = if !config.server {
            format!("Add -server. A client agent needs a token from `join-token create` in {name}")
        } else if config.datacenter != *name {
            format!("This server is in {}: add -datacenter={name}", config.datacenter)
        } else if config.tls.issuance != Issuance::Secure {
            "Remove secure = false".to_owned()
        } else if !has_addresses || config.ports.serf_wan.is_none() {
            "Name a server of the primary datacenter with -retry-join-wan, and leave ports.serf_wan on".to_owned()
        } else {
            return;
        };
        self.report(
            "join_token",
            format!("join_token is for a server of the new datacenter {name}. {problem}"),
        );
    }

    /// Reports settings of TLS that contradict others.
    pub(super) fn check_tls(&mut self, config: &mut Config) {
        let Tls { rpc, https, issuance, .. } = &config.tls;
        let is_secure = *issuance == Issuance::Secure;
        let is_issued = is_secure || *issuance == Issuance::AutoEncrypt && !config.server;
        let has_authority = |it: &tls::Settings| {
            is_secure || it.files.ca_file.is_some() || it.files.ca_path.is_some()
        };
        let has_certificate = |it: &tls::Settings| is_issued || it.files.cert_file.is_some();
        self.secure_xds(&mut config.xds_listen, &config.http_listen, has_certificate(https));
        let serves_https = config.serves_tls();
        // The test servers of client libraries set the port without a certificate.
        if !config.https_listen.is_empty() && !has_certificate(https) {
            self.warn("ports.https stays closed, because HTTPS needs cert_file and key_file");
            config.https_listen.clear();
        }
        let lacks = |has: &dyn Fn(&tls::Settings) -> bool| {
            rpc.verify_incoming && !has(rpc) || serves_https && https.verify_incoming && !has(https)
        };
        let needs_certificate =
            config.server && (rpc.verify_outgoing || *issuance != Issuance::Off);
        let [incoming, outgoing] =
            ["verify_incoming", "verify_outgoing"].map(|it| self.tls_path("internal_rpc", it));
        let problems = [
            (
                lacks(&has_authority),
                incoming,
                "VerifyIncoming set, and no CA certificate provided!",
            ),
            (
                lacks(&has_certificate),
                incoming,
                "VerifyIncoming set, and no Cert/Key pair provided!",
            ),
            (
                rpc.verify_outgoing && !has_authority(rpc),
                outgoing,
                "VerifyOutgoing set, and no CA certificate provided!",
            ),
            (
                needs_certificate && !has_certificate(rpc),
                outgoing,
                "a server with TLS needs cert_file and key_file",
            ),
            (
                is_secure && rpc.files.cert_file.is_some(),
                "secure",
                "with secure, cert_file is allowed only in tls.https",
            ),
            (
                is_secure && (config.dev || !config.encrypt.keyring_file),
                "secure",
                "secure stores keys, so it excludes -dev and disable_keyring_file",
            ),
            (
                is_issued && !Node::is_valid_name(&config.node_name),
                "node_name",
                "node_name is part of a certificate: use up to 128 letters, digits and \"-_.\"",
            ),
            (
                config.tls.cluster_key_file.is_some() && !config.server,
                "cluster_key_file",
                "cluster_key_file requires 'server = true'",
            ),
        ];
        for (_, path, message) in problems.into_iter().filter(|it| it.0) {
            self.report(path, message);
        }
        self.check_datacenter_token(config);
        self.check_certificates(config);
        self.check_bypasses(config);
    }

    /// Decides which listeners for xDS use TLS.
    fn secure_xds(&mut self, listeners: &mut [XdsListen], http: &[Listen], has_certificate: bool) {
        let has_plain_http = http.iter().any(|it| matches!(it, Listen::Tcp(_)));
        for xds in &mut *listeners {
            // A program on this machine needs no TLS for xDS if it needs none for the same data over HTTP.
            let Listen::Tcp(address) = xds.address else { continue };
            let is_exempt = address.ip().is_loopback() && has_plain_http;
            xds.has_tls = self.flag("xds_tls", has_certificate && !is_exempt);
        }
        if listeners.iter().any(|it| it.has_tls) && !has_certificate {
            self.report("xds_tls", "xds_tls needs cert_file and key_file, or secure");
        }
    }

    /// Verifies the agent's own certificates as its peers will. They may trust other authorities, and a build
    /// machine may lack the files, so only a certificate that can never work is an error.
    fn check_certificates(&mut self, config: &Config) {
        let Tls { rpc, https, .. } = &config.tls;
        let served = config.server.then_some((&*config.datacenter, &*config.dns.domain));
        let has_own_https = config.serves_tls() && https.files != rpc.files;
        let listeners = [Some(("internal_rpc", rpc)), has_own_https.then_some(("https", https))];
        for (group, settings) in listeners.into_iter().flatten() {
            let Some(file) = &settings.files.cert_file else { continue };
            let path = self.tls_path(group, "cert_file");
            let material = match settings.read() {
                Ok(material) => material,
                Err(error) => {
                    self.warn(format!("{path} cannot be checked: {error}"));
                    continue;
                }
            };
            if let Err(error) = settings.check(&material) {
                self.report(path, error.to_string());
            } else if group != "https"
                && let Some(reason) = settings.objection(&material, served)
            {
                let message = format!("other agents will refuse {}: {reason}", file.display());
                if self.implies_server_hostname() && settings.objection(&material, None).is_none() {
                    let advice = "To accept each certificate as that of a server, add verify_server_hostname = false on all agents";
                    self.report(path, format!("{message}. {advice}"));
                } else {
                    self.warn(message);
                }
            }
        }
    }

    /// The files of a listener: `internal_rpc` or `https`.
    pub(super) fn tls_files(&self, group: &str) -> Files {
        let file = |name| self.settings.some_text(self.tls_path(group, name)).map(PathBuf::from);
        Files {
            ca_file: file("ca_file"),
            ca_path: file("ca_path"),
            cert_file: file("cert_file"),
            key_file: file("key_file"),
        }
    }

    /// The settings of a listener. `suffix` is its name in the old key for `verify_incoming`.
    fn listener_tls(&mut self, group: &str, suffix: &str) -> tls::Settings {
        let flag = |name| self.flag(self.tls_path(group, name), false);
        tls::Settings {
            files: self.tls_files(group),
            crl_file: self.settings.some_text(self.tls_path(group, "crl_file")).map(PathBuf::from),
            verify_incoming: flag("verify_incoming")
                || self.flag(&format!("verify_incoming_{suffix}"), false),
            verify_outgoing: flag("verify_outgoing"),
            verify_server_hostname: flag("verify_server_hostname"),
            // Agents use only TLS 1.3 with each other, which satisfies all values of these keys.
            accepts_tls12: group == "https" && self.accepts_tls12(),
            cipher_suites: if group == "https" { self.cipher_suites() } else { Vec::new() },
        }
    }

    /// The key that decides a setting of a listener: its own, the one in `tls.defaults`, or the old flat one.
    fn tls_path(&self, group: &str, name: &str) -> &'static str {
        let paths =
            [format!("tls.{group}.{name}"), format!("tls.defaults.{name}"), name.to_owned()];
        let known: Vec<_> = paths.iter().filter_map(|it| key::find(it)).map(|it| it.path).collect();
        known.iter().find(|it| self.settings.is_set(it)).unwrap_or(&known[0])
    }

    fn accepts_tls12(&mut self) -> bool {
        let path = self.tls_path("https", "tls_min_version");
        match self.settings.some_text(path).unwrap_or("TLS_AUTO") {
            "TLSv1_3" | "tls13" => return false,
            "TLSv1_2" | "tls12" | "TLS_AUTO" => {}
            old @ ("TLSv1_0" | "TLSv1_1" | "tls10" | "tls11") => {
                self.warn(format!("{path}: {old} is insecure, and the agent requires TLS 1.2"));
            }
            other => {
                self.report(path, format!("{path} cannot be {other:?}: use TLSv1_2 or TLSv1_3"));
            }
        }
        true
    }

    fn cipher_suites(&mut self) -> Vec<u16> {
        let path = self.tls_path("https", "tls_cipher_suites");
        let names =
            self.settings.some_text(path).into_iter().flat_map(|it| it.split(',')).map(str::trim);
        let mut suites = Vec::new();
        for name in names {
            match tls::cipher_suite(name) {
                Some(suite) => suites.push(suite),
                None => self.report(
                    path,
                    format!("{path}: unsupported cipher {name:?}. Use ECDHE with GCM or CHACHA20"),
                ),
            }
        }
        suites
    }
}

/// The file in the data directory of an agent that belongs to a secure cluster.
pub(crate) const SECURE_MARK: &str = "tls/secure";

/// The file in the data directory with what a server of a secure cluster knows about its federation.
pub(crate) const FEDERATION: &str = "tls/federation.json";

/// The file in the data directory with the first management token of a secure cluster.
pub(crate) const MANAGEMENT_TOKEN: &str = "management.token";

#[cfg(test)]
mod tests {
    use crate::config::{Config, Host, Listen, Sources};

    fn build(text: &str) -> Result<Config, String> {
        let mut sources = Sources::new(None);
        sources.fragment(r#"data_dir = "/nowhere" bind_addr = "127.0.0.1" node_name = "n1""#);
        sources.fragment(text);
        sources.build(&Host::default()).map_err(|it| it.to_string())
    }

    #[test]
    fn the_keys_of_a_listener_have_priority_over_the_defaults_and_the_flat_keys() {
        let text = r#"ca_file = "flat" cert_file = "flat" key_file = "flat" verify_incoming = true
            verify_server_hostname = true
            tls { defaults { cert_file = "default" } https { cert_file = "own" verify_incoming = false } }"#;
        let tls = build(text).unwrap().tls;
        let files = [tls.rpc.files.ca_file, tls.rpc.files.cert_file, tls.https.files.cert_file];
        assert_eq!(files, ["flat", "default", "own"].map(|it| Some(it.into())));
        assert!(tls.rpc.verify_incoming && tls.rpc.verify_outgoing && !tls.https.verify_incoming);
    }

    #[test]
    fn a_secure_agent_serves_plain_http_only_on_loopback() {
        let config = build(r#"secure = true server = true client_addr = "0.0.0.0""#).unwrap();
        assert_eq!(config.http_listen, [Listen::Tcp(([127, 0, 0, 1], 8_500).into())]);
        assert_eq!(config.https_listen, [([0, 0, 0, 0], 8_501).into()]);
    }

    #[test]
    fn the_port_for_https_stays_closed_without_a_certificate() {
        let config = build("ports { https = 8501 }").unwrap();
        assert_eq!(config.https_listen, []);
        assert!(config.warnings.iter().any(|it| it.contains("HTTPS needs cert_file")));
    }

    #[test]
    fn settings_that_cannot_be_honoured_are_refused() {
        let cases = [
            ("verify_incoming_rpc = true", "VerifyIncoming set, and no CA"),
            ("verify_outgoing = true", "VerifyOutgoing set, and no CA"),
            ("tls_min_version = \"ssl3\"", "cannot be \"ssl3\""),
            ("tls_cipher_suites = \"TLS_RSA_WITH_RC4_128_SHA\"", "TLS_RSA_WITH_RC4_128_SHA"),
            ("auto_encrypt { allow_tls = true }", "can only be used on a server"),
            ("join_token = \"tj1.00\"", "join_token is incomplete"),
            ("secure = true node_name = \"a/b\"", "node_name is part of a certificate"),
        ];
        for (text, want) in cases {
            assert!(build(text).is_err_and(|it| it.contains(want)), "{text}");
        }
    }
}
