//! Vault stores its data in keys, elects its active instance with a lock, and registers itself.

use std::net::TcpStream;

use serde_json::Value;
use tribune_tests::agent::eventually;

use crate::sandbox;
use crate::site::{Daemon, Site, output};

#[test]
#[ignore = "needs Vault: use tests/run-programs"]
fn a_secret_survives_a_restart_and_the_active_instance_is_in_dns() {
    sandbox::run("vault::a_secret_survives_a_restart_and_the_active_instance_is_in_dns", |site| {
        let command = |line: &str| {
            let mut command = site.command(line);
            command.env("VAULT_ADDR", format!("http://{ADDRESS}"));
            command
        };
        site.write("vault.hcl", &configuration(site));
        let first = start(site);
        let init = "vault operator init -key-shares=1 -key-threshold=1 -format=json";
        let secrets: Value = output(&mut command(init)).parse().unwrap();
        let [key, token] =
            [&secrets["unseal_keys_hex"][0], &secrets["root_token"]].map(|it| it.as_str().unwrap());
        let vault = |line: &str| output(command(line).env("VAULT_TOKEN", token));
        let unseal = || {
            vault(&format!("vault operator unseal {key}"));
            eventually("Vault is active", || site.resolves("active.vault.service.consul"));
        };
        assert!(!site.resolves("vault.service.consul"), "a sealed Vault is in DNS");
        unseal();
        assert!(site.read("/v1/kv/vault/core/lock")[0]["Session"].is_string());
        vault("vault secrets enable -path=secret kv");
        vault("vault kv put secret/shop password=swordfish");

        vault("vault operator seal");
        eventually("the sealed Vault leaves DNS", || !site.resolves("vault.service.consul"));
        drop(first);
        let _second = start(site);
        unseal();
        assert_eq!(vault("vault kv get -field=password secret/shop"), "swordfish");
    });
}

fn start(site: &Site) -> Daemon {
    let vault = site.spawn("vault server -config=vault.hcl");
    eventually("Vault listens", || TcpStream::connect(ADDRESS).is_ok());
    vault
}

fn configuration(site: &Site) -> String {
    let (agent, token) = (site.client.http, site.founder.new_token(RULES));
    format!(
        r#"
disable_mlock = true
api_addr = "http://{ADDRESS}"
listener "tcp" {{ address = "{ADDRESS}", tls_disable = true }}
storage "consul" {{ address = "{agent}", token = "{token}", path = "vault/" }}
service_registration "consul" {{ address = "{agent}", token = "{token}" }}
"#
    )
}

const ADDRESS: &str = "127.0.0.1:8200";

const RULES: &str = r#"
key_prefix "vault/" { policy = "write" }
session_prefix "" { policy = "write" }
service "vault" { policy = "write" }
agent_prefix "" { policy = "read" }
"#;
