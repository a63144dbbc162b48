//! Nomad contains consul-template, so it shows what the original makes of our templates.

use std::fs;

use serde_json::json;
use tribune_tests::agent::eventually;
use tribune_tests::templates;

use crate::site::{Daemon, Site, output};
use crate::{nomad, sandbox};

#[test]
#[ignore = "needs Nomad: use tests/run-programs"]
fn consul_template_gives_the_recorded_outputs() {
    sandbox::run("templates::consul_template_gives_the_recorded_outputs", |site| {
        let _nomad = start(site);
        site.write("file", templates::FILE);
        let block =
            |(name, text)| json!({ "EmbeddedTmpl": text, "DestPath": format!("local/{name}") });
        let copy = format!("cp -r local {0}/part && mv {0}/part {0}/out", site.dir.display());
        let task = json!({
            "Name": "copy",
            "Driver": "raw_exec",
            "Config": { "command": "/bin/sh", "args": ["-c", copy] },
            "Env": { "SHOP_COLOUR": "blue", "SHOP_FILE": site.dir.join("file") },
            "Templates": templates::read().1.into_iter().map(block).collect::<Vec<_>>(),
        });
        let groups = json!([{ "Name": "all", "Tasks": [task] }]);
        site.write(
            "job.json",
            &json!({ "ID": "all", "Type": "batch", "TaskGroups": groups }).to_string(),
        );
        output(&mut site.command("nomad job run -detach -json job.json"));
        eventually("the task has its files", || site.dir.join("out").exists());
        let read = |name: &str| fs::read_to_string(site.dir.join("out").join(name)).unwrap();
        tribune_golden::check(templates::path(), &templates::with_outputs(read));
    });
}

/// Writes the data of the templates, and starts Nomad.
pub(crate) fn start(site: &Site) -> Daemon {
    templates::prepare(|path, body| _ = site.call("PUT", path, body));
    // Without an identity, Nomad's templates send no token.
    let token = json!({ "Token": site.founder.new_token(RULES) });
    site.call("PUT", "/v1/agent/token/default", &token.to_string());
    let unconfined = "client {\n template { disable_file_sandbox = true, function_denylist = [] }";
    let settings = nomad::configuration(site, RULES).replace("client {", unconfined);
    let lines = settings.lines().filter(|it| !it.contains("_identity"));
    site.write("nomad.hcl", &lines.map(|it| format!("{it}\n")).collect::<String>());
    let nomad = site.spawn("nomad agent -config=nomad.hcl");
    eventually("Nomad runs", || site.resolves("nomad-client.service.consul"));
    nomad
}

const RULES: &str = r#"
agent_prefix "" { policy = "read" }
key_prefix "" { policy = "read" }
node_prefix "" { policy = "write" }
service_prefix "" { policy = "write" }
"#;
