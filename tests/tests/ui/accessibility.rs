//! All pages with axe-core, and without JavaScript.

use std::fs;

use serde_json::json;
use tribune_tests::agent::{Agent, root};

use crate::browser::{Browser, ESCAPE};
use crate::{HISTORY, lock, register};

/// Starts an agent with objects for all pages. Returns each page with a text that it shows.
fn pages() -> (Agent, Vec<(String, &'static str)>) {
    let dashboard = r#"-hcl=ui_config { dashboard_url_templates { service = "http://graphs/{{Service.Name}}" } }"#;
    let agent = Agent::start(&["-dev", HISTORY, dashboard]);
    register(&agent, "web", "critical");
    lock(&agent);
    agent.put("/v1/kv/app/limits.json", r#"{ "a": [1, "old"] }"#);
    let version =
        format!("kv/app/limits.json?version={}", agent.get("/v1/kv/app/limits.json").index());
    agent.put("/v1/kv/app/limits.json", r#"{ "a": [1, "new"] }"#);
    for (name, value) in [("dark", "true"), ("broken", "{"), ("<b>", "<i>"), ("shop/size", "7")] {
        agent.put(&format!("/v1/kv/flags/{name}"), value);
    }
    let pages = [
        ("status", "app/limits.json"),
        ("services", "refused"),
        ("services/web", "refused"),
        ("services/wet", "No service"),
        ("services/web/instances/n9/web", "10.0.0.9:80"),
        ("services/web?consumers", "1 of 1 agents answered"),
        ("nodes", "n9"),
        ("nodes/n9", "10.0.0.9"),
        ("kv/app/", "limits.json"),
        ("kv/app/limits.json", "new"),
        (&version, "Restore this value"),
        ("kv/app/limits.json/edit", "Valid JSON"),
        ("kv/?find=new&values", "app/limits.json"),
        ("flags/", "\"<i>\""),
        ("flags/?context={}", "true STATIC"),
        ("flags/shop/?context=7", "Not a context"),
        ("flags/?ask=create", "Description"),
        ("locks", "reporter"),
        ("cluster", "only server"),
        ("cluster?ask=autopilot", "Remove failed servers"),
        ("acls/tokens", "Access control is off"),
        ("datacenters", "dc1"),
        ("search?q=w", "web"),
        ("none", "no such page"),
    ];
    (agent, pages.map(|(page, text)| (format!("dc1/{page}"), text)).into())
}

#[test]
#[ignore = "needs Chromium and its driver: use .ci/run processes"]
fn pages_and_actions_work_without_javascript() {
    let (agent, pages) = pages();
    let browser = Browser::start(&agent, false);
    for (page, text) in pages {
        browser.open(&page);
        browser.wait_for(":root:not([data-script]) main", text);
    }
    browser.open("dc1/services/web#main");
    browser.wait_for("[href='http://graphs/web']", "Dashboard");
    browser.tab_to("Select web");
    browser.press(" ");
    browser.act("Deregister", "", "Deregistered.");
    assert_eq!(agent.get("/v1/catalog/service/web").text().trim(), "[]");
}

#[test]
#[ignore = "needs Chromium and axe-core: use .ci/run processes"]
fn axe_finds_no_violation_and_pages_fit_on_small_screens() {
    let (agent, pages) = pages();
    let browser = with_axe(&agent);
    let mut findings = Vec::new();
    let mut check = |name: &str| findings.extend(violations(&browser, name));
    for (page, text) in pages {
        browser.open(&page);
        browser.wait_for("main", text);
        check(&page);
    }
    browser.open("dc1/services/web");
    for (keys, text) in [("/", "web"), ("?", "Keyboard"), ("jxa ", "Reason")] {
        browser.press(keys);
        browser.wait_for("dialog", text);
        check(keys);
        browser.press(ESCAPE);
        browser.wait_until("!document.querySelector('dialog')");
    }
    assert!(findings.is_empty(), "{}", findings.join("\n"));
}

/// Starts a browser whose pages have axe-core.
pub(crate) fn with_axe(agent: &Agent) -> Browser {
    let axe = fs::read_to_string(root().join("target/axe/axe.min.js"));
    let axe = axe.expect("`.ci/run` has installed axe-core");
    let browser = Browser::start(agent, true);
    browser.devtools("Page.addScriptToEvaluateOnNewDocument", &json!({ "source": axe }));
    browser
}

/// The violations on the current page, in both themes and at two widths.
pub(crate) fn violations(browser: &Browser, name: &str) -> Vec<String> {
    let mut findings = Vec::new();
    for (theme, width) in [("light", 360), ("dark", 1280)] {
        let size =
            json!({ "width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false });
        browser.devtools("Emulation.setDeviceMetricsOverride", &size);
        browser.eval(&format!("document.documentElement.dataset.theme = '{theme}'"));
        let found = browser.eval(FINDINGS);
        findings
            .extend(found.as_array().unwrap().iter().map(|it| format!("{name}, {theme}: {it}")));
    }
    findings
}

/// An expression for the violations of axe-core's default rules and those for WCAG 2.2.
const FINDINGS: &str = "axe.run({ preload: false, resultTypes: ['violations'], rules: { 'target-size': { enabled: true } } })
    .then(({ violations }) => violations.flatMap((rule) => rule.nodes.map((it) => `${rule.id}: ${it.html}`)))
    .then((all) => (innerWidth < document.documentElement.scrollWidth ? [...all, 'scrolls sideways'] : all))";
