//! The page of feature flags.

use serde_json::Value;
use tribune_tests::agent::Agent;

use crate::browser::{Browser, ENTER};

#[test]
#[ignore = "needs Chromium and its driver: use .ci/run processes"]
fn a_user_switches_a_flag_sets_its_percentage_and_tries_a_context() {
    let agent = Agent::start(&["-dev", r#"-hcl=kv_history = [{ prefix = "flags/" }]"#]);
    let reason = || {
        let path = "/v1/flags/shop/ofrep/v1/evaluate/flags/dark";
        let result = agent.call("POST", path, br#"{"context":{"targetingKey":"a"}}"#);
        let result: Value = result.text().parse().unwrap();
        format!("{} {}", result["value"], result["reason"].as_str().unwrap())
    };
    for has_scripts in [true, false] {
        agent.put("/v1/kv/flags/shop/dark", "true");
        let browser = Browser::start(&agent, has_scripts);
        browser.open("dc1/flags/#main");
        browser.choose("shop");
        browser.wait_for("h1", "shop");
        browser.choose("Turn off dark");
        browser.wait_for(".flag", "Turn on");
        assert_eq!(reason(), "false STATIC");

        browser.tab_to("Percentage of dark");
        browser.press(&format!("100{ENTER}"));
        browser.wait_for(".flag", "Disable");
        assert_eq!(reason(), "true SPLIT");

        browser.tab_to("Context to try");
        browser.press(&format!(r#"{{"targetingKey":"a"}}{ENTER}"#));
        browser.wait_for("#f-dark", "true SPLIT");
        // Only a page without scripts is sure to have the old index.
        if !has_scripts {
            agent.put("/v1/kv/flags/shop/dark", "7");
            browser.choose("Disable dark");
            browser.wait_for(".note", "another user was faster");
            assert_eq!(reason(), "7 STATIC");
        }
        browser.choose("History of dark");
        browser.wait_for("[aria-labelledby=versions]", "false");
    }
}

#[test]
#[ignore = "needs Chromium and its driver: use .ci/run processes"]
fn a_page_of_the_invited_origin_polls_its_flags() {
    let (site, closed) = (Agent::dev(), Agent::dev());
    let header = format!(r#""Access-Control-Allow-Origin" = "http://{}""#, site.http);
    let open =
        Agent::start(&["-dev", &format!("-hcl=http_config {{ response_headers {{ {header} }} }}")]);
    open.put("/v1/kv/flags/dark", "true");
    let browser = Browser::start(&site, true);
    // The pages of the web interface may not ask other origins.
    browser.open("../v1/status/leader");
    let poll = |agent: &Agent| {
        browser.eval(&format!("({POLL})('http://{}').catch(it => it.name)", agent.http))
    };
    assert_eq!([poll(&open), poll(&closed)], ["true 304", "TypeError"]);
}

const POLL: &str = "async agent => {
    const headers = { 'Content-Type': 'application/json', Authorization: 'Bearer a' };
    const ask = () => fetch(agent + '/ofrep/v1/evaluate/flags', { method: 'POST', headers, body: '{}' });
    const first = await ask();
    headers['If-None-Match'] = first.headers.get('ETag');
    return (await first.json()).flags[0].value + ' ' + (await ask()).status;
}";
