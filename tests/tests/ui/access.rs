//! The sign-in, and the pages of access control.

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, eventually};

use crate::accessibility::{violations, with_axe};
use crate::browser::{Browser, ENTER, TAB};

const CLOSED: &str =
    r#"-hcl=acl { enabled = true default_policy = "deny" tokens { initial_management = "root" } }"#;

#[test]
#[ignore = "needs Chromium and axe-core: use .ci/run processes"]
fn an_administrator_creates_a_token_with_which_a_user_signs_in() {
    let mut agent = Agent::prepare(&["-dev", CLOSED]);
    agent.spawn();
    eventually("the first token works", || {
        agent.try_call("PUT", "/v1/kv/app/size?token=root", b"").is_ok_and(|it| it.status == 200)
    });
    let browser = with_axe(&agent);
    browser.open("dc1/acls/policies/create");
    browser.wait_for(".note", "acl:write");
    browser.choose("Use another token");
    fill(&browser, "Sign in", &format!("wrong{ENTER}"));
    inspect(&browser, ".note", "not valid");
    fill(&browser, "Sign in", &format!("root{ENTER}"));

    create_policy(&browser);
    // Neither scripts nor the API get the token.
    assert_eq!(browser.eval("document.cookie"), "");
    assert_eq!(browser.eval("fetch('/v1/acl/tokens').then((it) => it.status)"), 403);
    let secret = create_token(&browser);
    save_without_a_change(&browser, &agent);
    browser.open("dc1/acls/tokens");
    inspect(&browser, "tbody:has(.you)", "global-management");
    browser.press("jxa");
    browser.act("Delete", "", "Deleted.");
    assert!(!agent.get("/v1/acl/tokens?token=root").text().contains("builtin/dns"));

    browser.choose("Sign out");
    browser.wait_for("h1", "Sign in");
    assert_eq!(browser.eval("fetch('dc1/acls/tokens').then((it) => it.status)"), 403);
    fill(&browser, "Sign in", &format!("{secret}{ENTER}"));
    browser.wait_for(".foot", "Token maria");
    browser.open("dc1/kv/app/size");
    browser.wait_for("h1", "size");

    let token = agent.get(&format!("/v1/acl/token/self?token={secret}"));
    let token: Value = serde_json::from_slice(&token.body).unwrap();
    agent.call(
        "DELETE",
        &format!("/v1/acl/token/{}?token=root", token["AccessorID"].as_str().unwrap()),
        b"",
    );
    browser.wait_for("main", "The token is not valid");
}

/// The first attempt has no name, which must not cost the rules.
fn create_policy(browser: &Browser) {
    fill(
        browser,
        "New policy",
        &format!(r#"{TAB}{TAB}key_prefix "app/" {{ policy = "read" }}{TAB}{ENTER}"#),
    );
    browser.wait_for(".note", "no Name");
    fill(browser, "New policy", &format!("app{ENTER}"));
    browser.wait_for("main", "read all that start with app/");
    browser.tab_to("Name");
    browser.press(&format!("app/size{ENTER}"));
    inspect(browser, ".note", r#"Allowed by policy "app""#);
    browser.tab_to("Action");
    browser.press(&format!("w{TAB}{ENTER}"));
    browser.wait_for(".note", r#"Denied by policy "app""#);
}

/// Returns its secret.
fn create_token(browser: &Browser) -> String {
    browser.open("dc1/acls/tokens/create");
    inspect(browser, "h1", "New token");
    fill(browser, "New token", &format!("maria{TAB} {TAB}{TAB}{TAB}{ENTER}"));
    inspect(browser, "h1", "Secret");
    let secret =
        browser.eval("document.querySelector('#secret').innerText").as_str().unwrap().to_owned();
    browser.choose("Continue");
    browser.wait_for("h1", "maria");
    browser.choose("Show secret");
    browser.wait_for("#secret", &secret);
    secret
}

/// The editor must keep each property of a row.
fn save_without_a_change(browser: &Browser, agent: &Agent) {
    let method = json!({ "Name": "sso", "Type": "jwt", "DisplayName": "a", "MaxTokenTTL": "90m",
        "TokenLocality": "global", "Config": { "JWKSURL": "https://localhost/keys" } });
    let rule = json!({ "AuthMethod": "sso", "BindType": "templated-policy", "BindName": "builtin/node",
        "BindVars": { "Name": "n1" } });
    let role = json!({ "Name": "team", "Description": "a", "Policies": [{ "Name": "app" }],
        "NodeIdentities": [{ "NodeName": "m1", "Datacenter": "dc2" }] });
    let token = json!({ "Local": true, "ExpirationTTL": "1h", "Roles": [{ "Name": "team" }],
        "ServiceIdentities": [{ "ServiceName": "a", "Datacenters": ["dc1", "dc2"] }, { "ServiceName": "b" }],
        "TemplatedPolicies": [{ "TemplateName": "builtin/dns", "Datacenters": ["dc2"] }] });
    for (kind, id, row) in [
        ("auth-method", "Name", method),
        ("binding-rule", "ID", rule),
        ("role", "ID", role),
        ("token", "AccessorID", token),
    ] {
        let before = agent.put(&format!("/v1/acl/{kind}?token=root"), row.to_string());
        let row: Value =
            serde_json::from_slice(&before.body).unwrap_or_else(|_| panic!("{}", before.text()));
        let id = row[id].as_str().unwrap();
        browser.open(&format!("dc1/acls/{kind}s/{id}?edit"));
        fill(browser, "Edit", ENTER);
        browser.wait_for(".note", "Saved.");
        let after = agent.get(&format!("/v1/acl/{kind}/{id}?token=root"));
        let [before, after] = [&before, &after].map(|it| it.text().split("ModifyIndex").next());
        assert_eq!(before, after);
    }
    browser.open("dc1/acls/auth-methods/create?from=sso");
    fill(browser, "New auth method", ENTER);
    browser.wait_for(".note", "This name is in use");
}

/// Types into the form with this title, from its first field on.
#[track_caller]
fn fill(browser: &Browser, title: &str, keys: &str) {
    browser.wait_for("h1", title);
    browser.wait_until("document.activeElement.matches('input')");
    browser.press(keys);
}

/// Waits for a text, and checks the accessibility of its page.
#[track_caller]
fn inspect(browser: &Browser, selector: &str, text: &str) {
    browser.wait_for(selector, text);
    assert_eq!(violations(browser, text), [""; 0]);
}
