//! nginx behind a template.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use serde_json::json;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::child::clean_command;
use tribune_tests::cluster::Cluster;
use tribune_tests::delivery::Workplace;
use tribune_tests::ports::Ports;

/// The instances are further ports of the same nginx, so that no request can fail for a reason of its own.
const TEMPLATE: &str = r#"
daemon off; pid nginx.pid; error_log stderr;
events {}
http {
  access_log off;
  {{ range split " " "client_body fastcgi proxy scgi uwsgi" }}{{ . }}_temp_path temp; {{ end }}
  upstream web { {{ range service "web" }}server {{ .Address }}:{{ .Port }}; {{ end }} }
  server { listen 127.0.0.1:FRONT; client_max_body_size {{ key "proxy/limit" }}; location / { proxy_pass http://web; } }
  server { BACK return 200 $server_port; }
}"#;

const SETTINGS: &str = r#"
template {
  source = "in", destination = "nginx.conf", command = "cat nginx.conf >> installed"
  check = ["nginx", "-t", "-q", "-e", "stderr", "-p", ".", "-c", "{}"]
}
exec { command = ["nginx", "-e", "stderr", "-p", ".", "-c", "nginx.conf"], reload_signal = "SIGHUP" }"#;

#[test]
#[ignore = "needs nginx: use .ci/run processes"]
fn nginx_serves_all_requests_while_instances_the_leader_and_a_value_fail() {
    let mut cluster = Cluster::start(3);
    let (leader, own) = (cluster.leader(), cluster.follower());
    let (place, ports) = (Workplace::new(cluster.servers[own].http), Ports::reserve());
    let [front, back @ ..] = ports.list();
    let listens: String = back.iter().map(|it| format!("listen 127.0.0.1:{it}; ")).collect();
    place.write("in", TEMPLATE.replace("FRONT", &front.to_string()).replace("BACK", &listens));
    place.write("settings", SETTINGS);
    let http = cluster.servers[own].http;
    let put = |path: &str, body: &str| {
        eventually(path, || {
            Agent::call_at(http, "PUT", path, body.as_bytes()).unwrap().status == 200
        });
    };
    let register = |port: u16| {
        let service = json!({ "Service": "web", "ID": port.to_string(), "Port": port });
        put(
            "/v1/catalog/register",
            &json!({ "Node": "x", "Address": "127.0.0.1", "Service": service }).to_string(),
        );
    };
    put("/v1/kv/proxy/limit", "1m");
    register(back[0]);
    let running = place.spawn("template -config=settings", &[]);
    let get = || Agent::call_at(([127, 0, 0, 1], front).into(), "GET", "/", b"");
    let serves = |port: u16| get().is_ok_and(|it| it.text() == port.to_string());
    eventually("nginx serves", || serves(back[0]));

    let is_done = AtomicBool::new(false);
    let statuses = thread::scope(|scope| {
        let load = scope.spawn(|| {
            let start = std::time::Instant::now();
            let goes_on =
                |_: &_| !is_done.load(Ordering::SeqCst) && start.elapsed().as_secs() < 180;
            (0..).take_while(goes_on).map(|_| get().map_or(0, |it| it.status)).collect::<Vec<_>>()
        });
        for round in 0..8 {
            let (old, new) = (back[round % 4], back[(round + 1) % 4]);
            if round == 3 {
                cluster.servers[leader].kill();
            }
            if round == 5 {
                put("/v1/kv/proxy/limit", "much");
                running.expect("its check has failed");
            }
            register(new);
            put(
                "/v1/catalog/deregister",
                &json!({ "Node": "x", "ServiceID": old.to_string() }).to_string(),
            );
            put("/v1/kv/proxy/limit", "1m");
            eventually("only the new instance serves", || (0..4).all(|_| serves(new)));
        }
        is_done.store(true, Ordering::SeqCst);
        load.join().unwrap()
    });
    // A worker that a reload retires closes the connections on which no request has arrived yet.
    let count = |status| statuses.iter().filter(|it| **it == status).count();
    assert!(
        100 < count(200) && count(200) + count(0) == statuses.len() && count(0) <= 20,
        "{statuses:?}"
    );
    for file in place.read("installed").split("\ndaemon").skip(1) {
        place.write("again.conf", format!("daemon{file}"));
        let mut check = clean_command("nginx");
        check.args("-t -q -e stderr -p . -c again.conf".split(' ')).current_dir(&place.dir);
        assert!(check.status().unwrap().success(), "{file}");
    }
}
