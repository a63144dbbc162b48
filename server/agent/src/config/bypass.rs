//! Checks that no open port leads around a protection that is configured.

use std::net::Ipv4Addr;

use tribune_io::gossip::file;

use super::check::Checker;
use super::runtime::{Config, Listen};

impl Checker<'_> {
    pub(super) fn check_bypasses(&mut self, config: &mut Config) {
        self.check_plain_http(config);
        let has_keyring = config.data_dir.as_ref().is_some_and(|it| it.join(file::LAN).exists());
        let has_gossip_key = config.encrypt.key.is_some()
            || self.settings.is_on("encrypt_file")
            || has_keyring && config.encrypt.keyring_file;
        let has_tls = config.tls.rpc.verify_incoming || config.tls.rpc.verify_outgoing;
        let is_closed = config.server && config.acl.is_explicit && config.acl.is_closed();
        let is_open_to_servers = !has_tls && !has_gossip_key && !config.bind_addr.is_loopback();
        if is_closed && is_open_to_servers && !self.flag("allow_unguarded", false) {
            let message = "access control denies by default, but any host can join as a server and read all data. \
                           Add encrypt = \"KEY\" with a key from `tribune keygen`, or TLS with verify_incoming, \
                           or accept that with allow_unguarded = true";
            self.report("acl.enabled", message);
        }
    }

    /// If HTTPS requires certificates, other machines must not get the same API without one.
    fn check_plain_http(&mut self, config: &mut Config) {
        if !config.serves_tls() {
            for path in ["verify_incoming_https", "tls.https.verify_incoming"] {
                if self.flag(path, false) && config.http_listen.iter().any(is_remote) {
                    let message = format!(
                        "{path} is set, but the API is served without HTTPS. Add ports {{ https = 8501 }}, or remove {path}"
                    );
                    self.report(path, message);
                }
            }
        }
        let needs_certificate = !config.https_listen.is_empty() && config.tls.https.verify_incoming;
        if needs_certificate
            && self.settings.some_text("addresses.http").is_none()
            && config.http_listen.iter().any(is_remote)
            && let Some(port) = config.ports.http
        {
            config.http_listen = vec![Listen::Tcp((Ipv4Addr::LOCALHOST, port).into())];
            self.warn(
                "plain HTTP listens only on 127.0.0.1, because HTTPS requires certificates. To choose its address, set addresses.http",
            );
        }
    }
}

impl Config {
    /// A key with which `newer` changes a protection that a reload cannot apply.
    pub(crate) fn protection_needing_restart(&self, newer: &Self) -> Option<&'static str> {
        let adds_certificates = newer.tls.https.verify_incoming && !self.tls.https.verify_incoming;
        let closes_http =
            self.http_listen.iter().any(is_remote) && !newer.http_listen.iter().any(is_remote);
        if adds_certificates && closes_http {
            return Some("verify_incoming for HTTPS, without addresses.http,");
        }
        // The key itself follows a rotation, which is applied by then.
        if self.encrypt.key.is_none() && newer.encrypt.key.is_some() {
            return Some("encrypt");
        }
        let is_protection = |key: &&str| PROTECTIONS.iter().any(|it| key.starts_with(it));
        self.needing_restart(newer).into_iter().find(is_protection)
    }
}

/// The beginnings of the keys that keep others out or record them, and that only a start applies.
const PROTECTIONS: [&str; 7] = [
    "audit.",
    "disable_remote_exec",
    "enable_local_script_checks",
    "enable_script_checks",
    "encrypt_verify_",
    "http_config.allow",
    "http_config.block_endpoints",
];

fn is_remote(listen: &Listen) -> bool {
    matches!(listen, Listen::Tcp(address) if !address.ip().is_loopback())
}
