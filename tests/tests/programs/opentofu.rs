//! `tofu` keeps its state in keys, and manages Tribune with the provider for Consul.

use std::fs;

use crate::sandbox;
use crate::site::{installed, output};

#[test]
#[ignore = "needs OpenTofu: use tests/run-programs"]
fn a_state_of_8_mb_is_saved_and_read_back() {
    sandbox::run("opentofu::a_state_of_8_mb_is_saved_and_read_back", |site| {
        let token = site.founder.new_token(RULES);
        let tofu = |line| output(site.command(line).env("CONSUL_HTTP_TOKEN", &token));
        // Each line differs, so that a part in the wrong place changes the text.
        let text: String = (0..1_000_000).map(|it| format!("{it:07} ")).collect();
        site.write("large.txt", &text);
        site.write("main.tf", LARGE);
        tofu("tofu init");
        tofu("tofu apply -auto-approve");

        fs::remove_dir_all(site.dir.join(".terraform")).unwrap();
        fs::remove_file(site.dir.join("large.txt")).unwrap();
        tofu("tofu init");
        assert!(tofu("tofu output -raw large") == text, "the state has changed");
        let rows = site.read("/v1/kv/tofu/?recurse");
        let rows = rows.as_array().unwrap();
        assert!(text.len() / (512 << 10) < rows.len(), "the state is not in the keys");
        assert!(rows.iter().all(|it| it["Session"].is_null()), "the state is still locked");
    });
}

#[test]
#[ignore = "needs OpenTofu and its provider for Consul: use tests/run-programs"]
fn the_provider_reads_back_what_it_has_written() {
    sandbox::run("opentofu::the_provider_reads_back_what_it_has_written", |site| {
        let tofu = |line| output(site.command(line).env("CONSUL_HTTP_TOKEN", &site.founder.token));
        site.write("main.tf", RESOURCES);
        output(site.command("tofu init -plugin-dir").arg(installed().join("plugins")));
        tofu("tofu apply -auto-approve");
        assert_eq!(site.call("GET", "/v1/kv/shop/colour?raw", "").text(), "blue");
        assert_eq!(site.read("/v1/config/service-defaults/shop")["Protocol"], "http");
        assert_eq!(site.read("/v1/connect/intentions")[0]["SourceName"], "web");
        let failover = &site.read("/v1/query")[0]["Service"]["Failover"];
        assert_eq!(failover["Targets"][0]["Datacenter"], "dc2");
        // The exit code is 2 if the plan has a change.
        tofu("tofu plan -detailed-exitcode");

        tofu("tofu destroy -auto-approve");
        for list in ["/v1/query", "/v1/connect/intentions", "/v1/config/service-defaults"] {
            assert_eq!(site.read(list), serde_json::json!([]), "{list}");
        }
    });
}

const RULES: &str = r#"
key_prefix "tofu/" { policy = "write" }
session_prefix "" { policy = "write" }
"#;

const LARGE: &str = r#"
terraform {
  backend "consul" { path = "tofu/shop" }
}

output "large" {
  value     = file("large.txt")
  sensitive = true
}
"#;

const RESOURCES: &str = r#"
terraform {
  required_providers {
    consul = { source = "registry.terraform.io/hashicorp/consul" }
  }
}

resource "consul_key_prefix" "shop" {
  path_prefix = "shop/"
  subkeys     = { colour = "blue" }
}

resource "consul_acl_policy" "shop" {
  name  = "shop"
  rules = "key_prefix \"shop/\" { policy = \"read\" }"
}

resource "consul_acl_token" "shop" {
  policies = [consul_acl_policy.shop.name]
}

resource "consul_prepared_query" "shop" {
  name    = "shop"
  service = "shop"
  failover {
    targets { datacenter = "dc2" }
  }
}

resource "consul_config_entry_service_intentions" "shop" {
  name = "shop"
  sources {
    name       = "web"
    action     = "allow"
    type       = "consul"
    precedence = 9
  }
}

resource "consul_config_entry_service_defaults" "shop" {
  name     = "shop"
  protocol = "http"
  expose { checks = true }
  mesh_gateway { mode = "local" }
  transparent_proxy {
    dialed_directly        = false
    outbound_listener_port = 0
  }
}
"#;
