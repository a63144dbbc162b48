//! Takes the commands from the pages, runs them, and compares what they print with the pages.

use std::fs;

use serde_json::json;
use tribune_tests::agent::{Agent, binary, eventually};
use tribune_tests::child::clean_command;
use tribune_tests::datacenter::{Datacenter, Mode};

use crate::browser::{Browser, ENTER};

/// Names with each character that has a meaning in a shell, in a URL, or for a command.
const NAMES: [&str; 4] = ["web", "订单服务", "-it's  $HOME;`id`!", "a%20?b#c&localhost:8500"];

/// Runs each command of the current page in a shell without other variables. Returns each with its output.
fn run_all(browser: &Browser, agent: &Agent) -> Vec<(String, String)> {
    let lines =
        browser.eval("[...document.querySelectorAll('.shell code')].map(it => it.textContent)");
    let run = |line: &str| {
        // A page does not know the port of DNS.
        let line = line.replace("-p 8600", &format!("-p {}", agent.dns.port()));
        let mut shell = clean_command("bash");
        shell
            .args(["-c", &format!(r#"tribune() {{ "$0" "$@"; }}; {line}"#)])
            .arg(binary())
            .current_dir(agent.dir());
        let output =
            shell.envs(agent.token.iter().map(|it| ("CONSUL_HTTP_TOKEN", it))).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        (line, String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let all = Vec::from_iter(lines.as_array().unwrap().iter().map(|it| run(it.as_str().unwrap())));
    assert!(!all.is_empty(), "{}", browser.eval("location.href"));
    all
}

fn encoded(name: &str) -> String {
    name.bytes().map(|it| format!("%{it:02X}")).collect()
}

/// Gives a datacenter objects with all names, whose content has `mark`. Returns their pages, each with the text that
/// tells it from that of another datacenter.
fn fill(server: &Agent, mark: u16) -> Vec<(String, String)> {
    let put = |path: &str, body: String| assert_eq!(server.put(path, body).status, 200, "{path}");
    let (mut pages, text) = (Vec::new(), format!("mark{mark}"));
    for (n, name) in NAMES.iter().enumerate() {
        let service = json!({ "Service": name, "Port": mark });
        let own = json!({ "Service": text });
        for service in [service, own] {
            let check = json!({ "CheckID": text, "Status": "passing" });
            let node = json!({ "Node": name, "Address": format!("10.0.0.{n}"), "Service": service, "Check": check });
            put("/v1/catalog/register", node.to_string());
        }
        let name = encoded(name);
        put(&format!("/v1/kv/{name}"), format!("old {text}"));
        let old = server.get(&format!("/v1/kv/{name}")).index();
        for key in [
            name.clone(),
            format!("%2F{name}"),
            format!("{name}/{text}"),
            format!("flags/{name}/{text}"),
        ] {
            put(&format!("/v1/kv/{key}"), format!("\"{text}\""));
        }
        for page in [format!("services/{name}"), format!("services/{name}/instances/{name}/{name}")]
        {
            pages.push((page, mark.to_string()));
        }
        pages.push((format!("kv/{name}?version={old}"), format!("old {text}")));
        let keys = [
            "kv/{}",
            "kv/%2F{}",
            "kv/{}/",
            "kv/{}/?history",
            "flags/{}/",
            "flags/{}/?context={\"a\":\"'\"}",
        ];
        for page in keys.into_iter().chain(["nodes/{}"]) {
            pages.push((page.replace("{}", &name), text.clone()));
        }
    }
    put("/v1/catalog/register", json!({ "Node": text, "Address": "10.0.1.1" }).to_string());
    put("/v1/session/create", json!({ "Name": text }).to_string());
    put(&format!("/v1/kv/{text}"), String::new());
    pages.extend(["services", "nodes", "kv/", "locks"].map(|it| (it.to_owned(), text.clone())));
    pages
}

#[test]
#[ignore = "needs Chromium and its driver: use .ci/run processes"]
fn each_command_of_a_page_gets_what_the_page_shows() {
    let settings = ["-ui", r#"-hcl=kv_history { prefix = "" }"#];
    let one = Agent::start_server("server1", "dc1", &settings);
    let two = Agent::start_server(
        "server2",
        "dc2",
        &[&settings[..], &[&format!("-retry-join-wan={}", one.wan)]].concat(),
    );
    let client =
        Agent::start_as("c1", &["-ui", "-bind=127.0.0.1", &format!("-retry-join={}", one.lan)]);
    eventually("the datacenters are joined", || client.get("/v1/kv/none?dc=dc2").status == 404);
    let mut pages = [fill(&one, 61_111), fill(&two, 62_222)];
    let browser = Browser::start(&client, true);
    for (n, pages) in pages.iter_mut().enumerate() {
        pages.extend([
            ("cluster".into(), format!("server{}", n + 1)),
            ("datacenters".into(), "dc2".into()),
        ]);
        for (page, text) in pages {
            browser.open(&format!("dc{}/{page}", n + 1));
            browser.wait_for("main", text);
            for (line, output) in run_all(&browser, &client) {
                assert!(output.contains(&**text), "{page}: {line}\n{output}");
            }
        }
    }

    fs::write(client.dir().join("file"), "from a file").unwrap();
    for name in NAMES.map(encoded) {
        for position in 0..2 {
            let path = format!("/v1/kv/{name}");
            two.put(&format!("{path}?flags=7"), "before");
            browser.open(&format!("dc2/kv/{name}/edit"));
            // The second command would meet a newer index.
            browser.eval(&format!("document.querySelectorAll('.shell code')[{position}].remove()"));
            run_all(&browser, &client);
            assert_eq!(two.get(&format!("{path}?raw")).text(), "from a file");
            assert_eq!(two.get(&path).json()[0]["Flags"], 7);
            assert_eq!(one.get(&format!("{path}?raw")).text(), "\"mark61111\"");
        }
    }
}

#[test]
#[ignore = "needs Chromium and its driver: use .ci/run processes"]
fn the_commands_of_a_secure_datacenter_need_only_the_token_and_no_leader() {
    let mut all = Datacenter::start_with(Mode::Secure, |it| it.add_argument("-ui"));
    let agent = &all.client;
    agent.run(&["kv", "put", "app/colour", "blue"]);
    let browser = Browser::start(agent, true);
    browser.open("sign-in");
    browser.wait_until("document.activeElement.matches('#token')");
    browser.press(&format!("{}{ENTER}", agent.token.as_ref().unwrap()));
    browser.wait_for("h1", "Status");
    let pages = [
        ("services", "consul"),
        ("nodes", "c1"),
        ("kv/app/colour", "blue"),
        ("acls/policies", "global-management"),
        ("acls/policies/00000000-0000-0000-0000-000000000001", "global-management"),
        ("acls/tokens/00000000-0000-0000-0000-000000000002", "Anonymous"),
    ];
    let compare = |agent: &Agent, pages: &[(&str, &str)]| {
        for (page, text) in pages {
            browser.open(&format!("dc1/{page}"));
            browser.wait_for("main", text);
            for (line, output) in run_all(&browser, agent) {
                assert!(output.contains(text), "{page}: {line}\n{output}");
            }
        }
    };
    compare(agent, &pages);

    let survivor = all.server_of_client();
    for server in (0..3).filter(|it| *it != survivor) {
        all.servers[server].kill();
    }
    eventually("the page says that there is no leader", || {
        all.client.get("/ui/dc1/nodes").text().contains("data-unconfirmed")
    });
    compare(&all.client, &pages[..3]);
}
