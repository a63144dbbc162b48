//! What a team does with its configuration.

use serde_json::json;
use tribune_tests::agent::Agent;
use tribune_tests::delivery::Workplace;

use crate::accessibility::{violations, with_axe};
use crate::browser::{Browser, ENTER};

#[test]
#[ignore = "needs Chromium and axe-core: use .ci/run processes"]
fn a_folder_shows_its_values_authors_and_instances_and_is_rolled_back() {
    let acl = r#"-hcl=acl { enabled = true, default_policy = "deny", tokens { initial_management = "root", default = "root" } }"#;
    let agent = Agent::start(&["-dev", r#"-hcl=kv_history = [{ prefix = "shop/" }]"#, acl]);
    let token =
        json!({ "Description": "<i>deploy", "Policies": [{ "Name": "global-management" }] });
    let token = agent.put("/v1/acl/token", token.to_string()).json();
    let place = Workplace::new(agent.http);
    (0..60).for_each(|n| place.write(&format!("c/more/{n}"), "x"));
    place.write("c/pool", "<b>10");
    place.write("c/password", "hunter2");
    place
        .spawn("kv apply -prefix=shop -token", &[token["SecretID"].as_str().unwrap(), "c"])
        .ends(0, "written");
    let _instance = place.spawn(
        "env -prefix=shop/ -report=shop -report-id=<u>one -fall-back",
        &["printenv pool && sleep 600"],
    );
    let browser = with_axe(&agent);
    let expect = |texts: &[&str]| {
        texts.iter().for_each(|it| browser.wait_for("main", it));
        assert_eq!(violations(&browser, texts[0]), [""; 0]);
    };
    browser.open("dc1/kv/shop/");
    expect(&["<b>10", "open to see", "1 applied", "<u>one"]);
    browser.wait_for("main", &format!("<i>deploy ({:.8})", token["AccessorID"].as_str().unwrap()));

    agent.call("DELETE", "/v1/kv/shop/?recurse", b"");
    expect(&["1 failed", "the program has ended"]);
    browser.open("dc1/kv/shop/?history#main");
    expect(&["1–50 of 124"]);
    browser.eval("document.querySelector('[rel=next]').click()");
    browser.wait_for("main", "51–100 of 124");
    browser.open("dc1/kv/shop/?history#main");
    browser.choose("Roll back the folder to before this…");
    expect(&["62 keys change together"]);
    browser.choose("Roll back the folder");
    expect(&["Restored.", "<b>10", "1 applied"]);
}

#[test]
#[ignore = "needs Chromium and its driver: use .ci/run processes"]
fn a_new_flag_has_a_kill_switch_and_the_editor_saves_a_broken_value_only_on_demand() {
    for has_scripts in [true, false] {
        let agent = Agent::dev();
        let browser = Browser::start(&agent, has_scripts);
        let values = || {
            let evaluate = |it: &str| {
                agent.call("POST", "/ofrep/v1/evaluate/flags/pay", it.as_bytes()).json()["value"]
                    .clone()
            };
            ["{}", r#"{"context":{"targetingKey":"a"}}"#].map(evaluate)
        };
        browser.open("dc1/flags/#main");
        browser.choose("New flag…");
        browser.wait_until("document.activeElement.name === 'name'");
        browser.press(&format!("pay{ENTER}"));
        browser.wait_for(".flag", "Turn on");
        browser.tab_to("Percentage of pay");
        browser.press(&format!("100{ENTER}"));
        browser.wait_for(".flag", "Turn off");
        assert_eq!(values(), [true; 2]);
        browser.choose("Turn off pay");
        browser.wait_for("#f-pay", "its rule is suspended");
        assert_eq!(values(), [false; 2]);

        browser.open("dc1/kv/a.yml/edit");
        browser.wait_until("document.activeElement.name === 'value'");
        browser.press(&format!("a: 1{ENTER}a: 2"));
        browser.choose("Save");
        browser.wait_until("location.search === '?do=review'");
        browser.wait_for("#verdict", "line 2: the key");
        assert_eq!(agent.get("/v1/kv/a.yml").status, 404);
        browser.choose("Save anyway");
        browser.wait_for(".note", "Saved.");
    }
}
