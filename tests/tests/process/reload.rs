//! Tests of reloading the configuration of a running agent by command, request and signal.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::dns;

/// An agent with a configuration file.
struct Configured {
    agent: Agent,
    file: PathBuf,
}

impl Configured {
    fn start(config: &Value) -> Self {
        let mut agent = Agent::prepare(&["-dev"]);
        let file = agent.dir().join("agent.json");
        agent.add_argument(format!("-config-file={}", file.display()));
        let mut this = Self { agent, file };
        this.write(config);
        this.agent.spawn();
        this.agent.wait_until_ready();
        this
    }

    fn write(&self, config: &Value) {
        fs::write(&self.file, config.to_string()).unwrap();
    }

    fn json(&self, path: &str) -> Value {
        serde_json::from_slice(&self.agent.get(path).body).unwrap()
    }

    /// Returns the ids of the services at the agent.
    fn services(&self) -> Vec<String> {
        let services = self.json("/v1/agent/services");
        services.as_object().unwrap().keys().cloned().collect()
    }

    fn ttl(&self) -> Option<u32> {
        dns::first_ttl(&self.agent.dns(&dns::question("web.service.consul")))
    }

    /// Returns the text that the handler of a watch has written to the file `name`.
    fn seen(&self, name: &str) -> String {
        fs::read_to_string(self.agent.dir().join(name)).unwrap_or_default()
    }

    /// Returns a watch of `key`. Its handler appends a line to the file of the same name.
    fn watch(&self, key: &str) -> Value {
        let note = format!("cat > /dev/null; echo ran >> {}/{key}", self.agent.dir().display());
        json!({ "type": "key", "key": key, "args": ["sh", "-c", note] })
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_reload_replaces_settings_services_and_watches() {
    let check = json!({ "id": "beat", "ttl": "1h" });
    let web = |port: u16| json!({ "name": "web", "port": port, "check": check });
    let db = json!({ "name": "db" });
    let it = Configured::start(&json!({}));
    let (a, b, c) = (it.watch("a"), it.watch("b"), it.watch("c"));
    it.write(&json!({
        "services": [web(80), db], "watches": [a, b], "log_level": "warn",
        "dns_config": { "service_ttl": { "*": "5s" } },
    }));
    let output = it.agent.cli(&["reload"]);
    assert_eq!(String::from_utf8_lossy(&output.stdout), "Configuration reload triggered\n");
    it.agent.put("/v1/agent/service/register", r#"{ "Name": "api" }"#);
    it.agent.put("/v1/agent/check/pass/beat", "");
    eventually("the service passes", || it.ttl() == Some(5));
    eventually("both handlers have run", || [it.seen("a"), it.seen("b")] == ["ran\n", "ran\n"]);
    assert_eq!(it.services(), ["api", "db", "web"]);

    it.write(&json!({
        "services": [web(81)], "watches": [a, c], "node_meta": { "rack": "7" },
        "dns_config": { "service_ttl": { "*": "9s" } }, "ports": { "serf_lan": 1 },
        "domain": "elsewhere.", "log_level": "info", "recursors": [dns::recursor().to_string()],
    }));
    let recursion = || dns::rcode(&it.agent.dns(&dns::question("example.com")));
    assert_eq!(recursion(), 5, "there is no recursor yet");
    let reloaded = it.agent.put("/v1/agent/reload", "");
    assert_eq!((reloaded.status, reloaded.text()), (200, ""));
    assert_eq!(it.services(), ["api", "web"], "a service registered over HTTP is kept");
    eventually("the service has the new port and metadata, and its check still passes", || {
        let instance = &it.json("/v1/health/service/web?passing")[0];
        instance["Service"]["Port"] == 81 && instance["Node"]["Meta"]["rack"] == "7"
    });
    assert_eq!(it.ttl(), Some(9), "the domain is unchanged");
    assert_eq!(recursion(), 0, "the recursor answers");
    eventually("the handler of the new watch has run", || it.seen("c") == "ran\n");
    it.agent.put("/v1/kv/b", "x");
    it.agent.put("/v1/kv/a", "x");
    eventually("the handler of the unchanged watch runs again", || it.seen("a") == "ran\nran\n");
    assert_eq!(it.seen("b"), "ran\n", "the handler of the removed watch does not run");
    it.agent.expect_log("domain has changed");
    let log = it.agent.log();
    for key in ["domain", "ports.serf_lan"] {
        let want = format!("{key} has changed, which takes effect after a restart");
        // The port is also set by a flag, which has priority, so that its value has not changed.
        assert_eq!(log.contains(&want), key == "domain", "{log}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_invalid_configuration_changes_nothing() {
    let valid = json!({ "service": { "name": "web", "port": 80 }, "node_meta": { "rack": "1" } });
    let it = Configured::start(&valid);
    let invalid = [
        ("{", "failed to parse"),
        (r#"{ "service": { "name": "web", "port": 81, "prot": 1 } }"#, "prot"),
        (r#"{ "service": { "name": "web" }, "services": [{ "port": 1 }] }"#, ""),
        (r#"{ "node_meta": { "rack": "2" }, "watches": [{ "type": "zz" }] }"#, "zz"),
        (r#"{ "log_level": "loud", "service": { "name": "db" } }"#, "loud"),
    ];
    for (text, want) in invalid {
        fs::write(&it.file, text).unwrap();
        let refused = it.agent.put("/v1/agent/reload", "");
        assert_eq!(refused.status, 500, "{text}");
        assert!(refused.text().contains(want), "{text}: {}", refused.text());
        assert_eq!(it.services(), ["web"], "{text}");
        let output = it.agent.cli(&["reload"]);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.starts_with("Error reloading: Unexpected response code: 500"), "{text}");
    }
    assert_eq!(it.json("/v1/agent/service/web")["Port"], 80);
    assert_eq!(it.json("/v1/agent/self")["Meta"]["rack"], "1");
    it.agent.expect_log("Configuration not reloaded, and no setting changed");
}

#[test]
#[ignore = "use .ci/run processes"]
fn automatic_reloads_follow_the_files_that_the_configuration_names_now() {
    let it = Configured::start(&json!({ "auto_reload_config": true }));
    let (token, cas) = (it.agent.dir().join("token"), it.agent.dir().join("cas"));
    let add_ca = |name| fs::copy(crate::tls::pem("consul-agent-ca"), cas.join(name)).unwrap();
    let reloads = || it.agent.log().matches("Configuration reloaded").count();
    fs::create_dir(&cas).unwrap();
    add_ca("a.pem");
    let acl = json!({ "tokens": { "dns_file": token } });
    it.write(&json!({ "auto_reload_config": true, "ca_path": cas, "acl": acl }));
    it.agent.expect_log("no setting changed");
    fs::write(&token, "first").unwrap();
    eventually("a file that was missing causes a reload", || reloads() == 1);
    fs::write(&token, "second").unwrap();
    eventually("its renewal causes one", || reloads() == 2);
    add_ca("b.pem");
    eventually("a new CA causes one", || reloads() == 3);
}

#[test]
fn a_signal_triggers_a_reload() {
    let it = Configured::start(&json!({ "service": { "name": "web" } }));
    it.write(&json!({ "service": { "name": "db" } }));
    it.agent.signal("HUP");
    eventually("the new configuration is active", || it.services() == ["db"]);
    fs::write(&it.file, "{").unwrap();
    it.agent.signal("HUP");
    eventually("the log reports the failure", || it.agent.log().contains("no setting changed"));
    assert_eq!(it.services(), ["db"]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_reload_sets_and_lifts_a_rate_limit() {
    let configured = Configured::start(&json!({}));
    for (mode, status) in [("enforcing", 503), ("permissive", 200)] {
        configured
            .write(&json!({ "limits": { "request_limits": { "mode": mode, "write_rate": 0 } } }));
        assert_eq!(configured.agent.put("/v1/agent/reload", "").status, 200);
        assert_eq!(configured.agent.put("/v1/kv/a", "").status, status);
    }
}
