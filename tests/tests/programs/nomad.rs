//! Nomad registers the services of its jobs, which log in with their workload identities.

use std::fs;

use tribune_tests::agent::eventually;
use tribune_tests::web::Web;

use crate::sandbox;
use crate::site::{Site, output};

#[test]
#[ignore = "needs Nomad: use tests/run-programs"]
fn a_job_with_workload_identity_reads_a_key_and_is_found_in_dns() {
    sandbox::run("nomad::a_job_with_workload_identity_reads_a_key_and_is_found_in_dns", |site| {
        site.write("nomad.hcl", &configuration(site, RULES));
        let _nomad = site.spawn("nomad agent -config=nomad.hcl");
        eventually("Nomad registers itself", || {
            site.resolves("nomad.service.consul") && site.resolves("nomad-client.service.consul")
        });
        let setup = "nomad setup consul -y -jwks-url=http://127.0.0.1:4646/.well-known/jwks.json";
        output(site.command(setup).env("CONSUL_HTTP_TOKEN", &site.founder.token));

        site.call("PUT", "/v1/kv/shop/colour", "blue");
        let web = Web::start();
        site.write("shop.hcl", JOB);
        let mut run = site.command("nomad job run -detach");
        run.arg(format!("-var=port={}", web.addr.port()));
        output(run.arg(format!("-var=copy={}/colour", site.dir.display())).arg("shop.hcl"));
        eventually("the service is in DNS", || site.resolves("shop.service.consul"));
        eventually("the task gets the key", || {
            fs::read_to_string(site.dir.join("colour")).is_ok_and(|it| it == "blue")
        });
        let logins = || site.read("/v1/acl/tokens?authmethod=nomad-workloads");
        let tokens = logins();
        assert_eq!(tokens.as_array().unwrap().len(), 2, "one each for service and task: {tokens}");

        output(&mut site.command("nomad job stop -detach shop"));
        eventually("the service leaves DNS", || !site.resolves("shop.service.consul"));
        eventually("the job logs out", || logins().as_array().unwrap().is_empty());
    });
}

/// One agent is server and client. It has only the driver `raw_exec`, and asks no cloud for metadata.
pub(crate) fn configuration(site: &Site, rules: &str) -> String {
    let (dir, docker, token) =
        (site.dir.display(), site.no_docker(), site.founder.new_token(rules));
    format!(
        r#"
data_dir = "{dir}/nomad"
bind_addr = "127.0.0.1"
advertise {{ http = "127.0.0.1", rpc = "127.0.0.1", serf = "127.0.0.1" }}
disable_update_check = true
server {{ enabled = true, bootstrap_expect = 1 }}
client {{
  enabled = true
  network_interface = "lo"
  cpu_total_compute = 1000
  options {{
    "driver.allowlist" = "raw_exec"
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean"
  }}
}}
plugin "raw_exec" {{ config {{ enabled = true }} }}
plugin "docker" {{ config {{ endpoint = "{docker}" }} }}
consul {{
  token = "{token}"
  service_identity {{ aud = ["consul.io"], ttl = "1h" }}
  task_identity {{ aud = ["consul.io"], ttl = "1h" }}
}}
"#
    )
}

/// Nomad's own token cannot read keys, so the template works only with the token of the task.
const RULES: &str = r#"
agent_prefix "" { policy = "read" }
node_prefix "" { policy = "write" }
service_prefix "" { policy = "write" }
"#;

const JOB: &str = r#"
variable "port" { type = number }
variable "copy" { type = string }

job "shop" {
  group "shop" {
    network {
      port "http" { static = var.port }
    }
    service {
      name = "shop"
      port = "http"
      check {
        type     = "http"
        path     = "/"
        interval = "1s"
        timeout  = "1s"
      }
    }
    task "copy" {
      driver = "raw_exec"
      consul {}
      template {
        data        = "{{ key \"shop/colour\" }}"
        destination = "local/colour"
      }
      config {
        command = "/bin/sh"
        args    = ["-c", "cp local/colour ${var.copy} && exec sleep 600"]
      }
    }
  }
}
"#;
