//! Tests of the web interface in a browser, for what only a browser can show. The HTML itself is tested in
//! `core/ui` and `core/api`.
//!
//! The tests need Debian's packages `chromium` and `chromium-driver`. Without them, they are skipped, except
//! in CI.

#![allow(clippy::unwrap_used)]

use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::client::Client;

/// A browser that is controlled through the `WebDriver` protocol of the W3C.
struct Browser {
    driver: Child,
    client: RefCell<Client>,
    session: String,
    /// The root of the web interface.
    root: String,
}

impl Browser {
    /// Starts a browser for the pages of `agent`. Returns `None` if this machine has no browser.
    fn start(agent: &Agent, has_scripts: bool) -> Option<Self> {
        let port =
            TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap().port();
        let mut command = Command::new("chromedriver");
        command.arg(format!("--port={port}")).stdout(Stdio::null()).stderr(Stdio::null());
        let Ok(driver) = command.spawn() else {
            assert!(std::env::var_os("CI").is_none(), "install chromium and chromium-driver");
            return None;
        };
        let timeout = Duration::from_secs(60);
        let client = Client::new(SocketAddr::from((Ipv4Addr::LOCALHOST, port)), timeout);
        let root = format!("http://{}/ui/dc1/", agent.http);
        let mut browser = Self { driver, client: client.into(), session: String::new(), root };
        eventually("the driver answers", || {
            browser.try_call("GET", "/status", &Value::Null).is_some()
        });
        let mut options = json!({ "args": ["--headless=new", "--no-sandbox", "--disable-gpu"] });
        if !has_scripts {
            options["prefs"] = json!({ "profile.managed_default_content_settings.javascript": 2 });
        }
        let wanted =
            json!({ "capabilities": { "alwaysMatch": { "goog:chromeOptions": options } } });
        let session = browser.call("POST", "/session", &wanted);
        browser.session = format!("/session/{}", session["sessionId"].as_str().unwrap());
        Some(browser)
    }

    fn try_call(&self, method: &str, path: &str, body: &Value) -> Option<Value> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let answer = self.client.borrow_mut().call(method, path, body.as_bytes()).ok()?;
        Some(serde_json::from_slice::<Value>(&answer.body).ok()?["value"].take())
    }

    fn call(&self, method: &str, path: &str, body: &Value) -> Value {
        let value = self.try_call(method, path, body).unwrap();
        assert!(value.get("error").is_none(), "{path} {body}: {value}");
        value
    }

    fn open(&self, page: &str) {
        let url = format!("{}{page}", self.root);
        self.call("POST", &format!("{}/url", self.session), &json!({ "url": url }));
    }

    /// Evaluates an expression in the page. This works also if the page may not execute scripts itself.
    fn eval(&self, expression: &str) -> Value {
        let body = json!({ "script": format!("return {expression}"), "args": [] });
        self.call("POST", &format!("{}/execute/sync", self.session), &body)
    }

    fn text(&self, selector: &str) -> String {
        let text = self.eval(&format!("document.querySelector('{selector}')?.innerText ?? ''"));
        text.as_str().unwrap().to_owned()
    }

    fn press(&self, keys: &str) {
        let keys = keys.chars().flat_map(|it| ["keyDown", "keyUp"].map(|kind| (kind, it)));
        let keys: Vec<_> = keys.map(|(kind, it)| json!({ "type": kind, "value": it })).collect();
        let body = json!({ "actions": [{ "type": "key", "id": "keys", "actions": keys }] });
        self.call("POST", &format!("{}/actions", self.session), &body);
    }

    fn devtools(&self, command: &str, parameters: &Value) -> Value {
        let body = json!({ "cmd": command, "params": parameters });
        self.call("POST", &format!("{}/goog/cdp/execute", self.session), &body)
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = self.try_call("DELETE", &self.session, &Value::Null);
        let _ = self.driver.kill();
        let _ = self.driver.wait();
    }
}

/// Registers `service` with a check of this status.
fn register(agent: &Agent, service: &str, status: &str) {
    let check =
        json!({ "CheckID": service, "Status": status, "Output": "refused", "ServiceID": service });
    let node = json!({ "Node": "n9", "Address": "10.0.0.9", "Service": { "Service": service, "Port": 80 },
        "Check": check });
    assert_eq!(agent.put("/v1/catalog/register", node.to_string()).status, 200);
}

const ENTER: &str = "\u{e007}";

#[test]
fn a_row_follows_the_health_of_its_service_and_keeps_the_focus() {
    let agent = Agent::dev();
    let Some(browser) = Browser::start(&agent, true) else { return };
    ["api", "web"].iter().for_each(|it| register(&agent, it, "passing"));
    browser.open("services?sort=name");
    browser.press("jj"); // Select the second row.
    let focused = "document.activeElement.innerText";
    let name = browser.eval(focused);
    let row =
        format!("document.querySelector('#s-{}').dataset.state", name.as_str().unwrap().trim());
    assert_eq!(browser.eval(&row), "pass");
    // Wait until the page has sent its blocking query. Otherwise its first response could have the change.
    std::thread::sleep(Duration::from_millis(300));
    register(&agent, name.as_str().unwrap().trim(), "critical");
    let start = Instant::now();
    eventually("the row is red", || browser.eval(&row) == "crit");
    assert!(start.elapsed() < Duration::from_secs(5), "it took {:?}", start.elapsed());
    assert_eq!(browser.eval(focused), name);
    assert!(browser.text("main").contains("refused"));
}

#[test]
fn a_value_that_two_users_edit_is_not_overwritten() {
    let agent = Agent::dev();
    for has_scripts in [true, false] {
        let Some(browser) = Browser::start(&agent, has_scripts) else { return };
        let stored = || agent.get("/v1/kv/a/b?raw").text().to_owned();
        agent.put("/v1/kv/a/b", "one\ntwo\n");
        browser.open("kv/a/b/edit");
        browser.press("my ");
        agent.put("/v1/kv/a/b", "one\nthree\n");
        let save = "void document.querySelector('button[value=save]').click()";
        browser.eval(save);
        eventually("the conflict is shown", || browser.text(".note").contains("Another user"));
        assert_eq!(stored(), "one\nthree\n");
        assert_eq!(browser.eval("document.querySelector('textarea').value"), "my one\ntwo\n");
        browser.eval("void document.querySelector('button[name=over]').click()");
        eventually("the value is saved", || browser.text(".note") == "Saved.");
        assert_eq!(stored(), "my one\ntwo\n");
    }
}

#[test]
fn pages_are_accessible_and_fit_on_small_screens() {
    let agent = Agent::dev();
    let Some(browser) = Browser::start(&agent, true) else { return };
    register(&agent, "web", "critical");
    agent.put("/v1/kv/app/limits.json", r#"{ "a": [1, "text"] }"#);
    let pages = [
        "services",
        "services/web",
        "services/none",
        "nodes",
        "nodes/n9",
        "kv/",
        "kv/app/limits.json",
        "kv/app/limits.json/edit",
        "kv/?find=app",
        "locks",
        "cluster",
        "search?q=w",
        "none",
    ];
    for (theme, page) in ["light", "dark"].iter().flat_map(|it| pages.map(|page| (it, page))) {
        let media = json!({ "features": [{ "name": "prefers-color-scheme", "value": theme }] });
        browser.devtools("Emulation.setEmulatedMedia", &media);
        let size = json!({ "width": 360, "height": 800, "deviceScaleFactor": 1, "mobile": false });
        browser.devtools("Emulation.setDeviceMetricsOverride", &size);
        browser.open(page);
        let sideways = browser.eval("document.documentElement.scrollWidth - innerWidth");
        assert!(sideways.as_i64().unwrap() <= 0, "{page} scrolls sideways by {sideways}");
        assert_eq!(
            browser.eval(FAINT_TEXTS),
            json!([]),
            "{page}, {theme}: the contrast is too low"
        );
        let tree = browser.devtools("Accessibility.getFullAXTree", &json!({}));
        for node in tree["nodes"].as_array().unwrap() {
            let role = node["role"]["value"].as_str().unwrap_or_default();
            let needs_name = ["button", "link", "textbox", "combobox", "checkbox"].contains(&role);
            let is_named = node["name"]["value"].as_str().is_some_and(|it| !it.trim().is_empty());
            assert!(!needs_name || is_named || node["ignored"] == true, "{page}: no name: {node}");
        }
    }
    // All pages are reachable by the keyboard alone.
    browser.press("/");
    eventually("the search is open", || {
        browser.eval("!!document.querySelector('.palette li')") == true
    });
    browser.press("limits");
    eventually("the key is found", || browser.text(".palette li").contains("app/limits.json"));
    browser.press(ENTER);
    eventually("the key is open", || browser.text("h1") == "limits.json");
}

/// A script that returns the visible texts with a contrast below 4.5, the minimum of WCAG 1.4.3.
const FAINT_TEXTS: &str = r"(() => {
  const context = document.createElement('canvas').getContext('2d', { willReadFrequently: true });
  const light = (layers) => {
    context.clearRect(0, 0, 1, 1);
    for (const it of layers) { context.fillStyle = it; context.fillRect(0, 0, 1, 1); }
    const [r, g, b] = [...context.getImageData(0, 0, 1, 1).data].map((it) =>
      it / 255 <= 0.04045 ? it / 255 / 12.92 : ((it / 255 + 0.055) / 1.055) ** 2.4);
    return 0.2126 * r + 0.7152 * g + 0.0722 * b + 0.05;
  };
  const faint = [];
  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  while (texts.nextNode()) {
    const element = texts.currentNode.parentElement;
    const { color } = getComputedStyle(element);
    if (!texts.currentNode.data.trim() || !element.checkVisibility() || color.endsWith(' 0)')) continue;
    const layers = [];
    for (let it = element; it; it = it.parentElement) layers.unshift(getComputedStyle(it).backgroundColor);
    const [a, b] = [light(layers), light([...layers, color])].sort((a, b) => b - a);
    if (a / b < 4.5) faint.push(`${texts.currentNode.data.trim()}: ${(a / b).toFixed(1)}`);
  }
  return faint;
})()";
