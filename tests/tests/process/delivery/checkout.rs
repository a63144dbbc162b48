//! What a deployment must not destroy or publish, at the client agent of a secure datacenter.

use std::fs;

use serde_json::json;
use tribune_tests::agent::parse;
use tribune_tests::child::clean_command;

use super::verdict::Shop;

impl Shop {
    fn keys(&self, folder: &str) -> String {
        self.all.client.run(&["kv", "get", "-keys", "-separator=", folder]).replace('\n', " ")
    }

    /// Presses a button on the page of the flags.
    fn press(&self, key: &str, action: &str) {
        let agent = &self.all.client;
        let row = &agent.get(&format!("/v1/kv/{key}")).json()[0];
        let mut curl = clean_command("curl");
        curl.args(["-si", "-HSec-Fetch-Site: same-origin", "--oauth2-bearer"]);
        curl.arg(agent.token.as_ref().unwrap());
        curl.arg(format!("-ddo={action}&cas={}", row["ModifyIndex"]));
        curl.arg("--data-urlencode").arg(format!("bytes={}", row["Value"].as_str().unwrap()));
        let output = curl.arg(format!("http://{}/ui/dc1/{key}", agent.http)).output().unwrap();
        assert_eq!(parse(&output.stdout).unwrap().status, 303);
    }

    fn evaluate(&self, flag: &str) -> serde_json::Value {
        let path = format!("/ofrep/v1/evaluate/flags/{flag}");
        self.all.client.call("POST", &path, b"").json()["value"].take()
    }
}

#[test]
#[ignore = "needs curl: use .ci/run processes"]
fn a_deployment_spares_a_flag_that_was_turned_off_and_updates_the_others() {
    let shop = Shop::start();
    let write = |pay: &str, theme: &str| {
        let flag = |variants, default| json!({ "state": "ENABLED", "variants": variants, "defaultVariant": default });
        let pay = flag(json!({ "on": true, "off": false }), pay);
        let theme = flag(json!({ "a": "a", "b": "b", "c": "c" }), theme);
        shop.place.write("f/pay", pay.to_string());
        shop.place.write("f/theme", theme.to_string());
        shop.place
            .write("flags.json", json!({ "flags": { "pay": pay, "theme": theme } }).to_string());
    };
    let values = || json!([shop.evaluate("pay"), shop.evaluate("theme")]);
    for (command, source) in [
        ("flags import", "flags.json"),
        ("kv apply -prefix=flags", "f"),
        ("kv apply -prefix=flags -overwrite", "f"),
    ] {
        shop.all.client.call("DELETE", "/v1/kv/flags/?recurse", b"");
        // A flag that a file has turned off, a file can turn on.
        for (pay, theme) in [("on", "c"), ("off", "b"), ("on", "a")] {
            write(pay, theme);
            shop.run(&format!("{command} {source}")).ends(0, "flags/pay");
            assert_eq!(values(), json!([pay == "on", theme]), "{command}");
        }
        shop.press("flags/pay", "kill-switch");
        write("on", "b");
        let spared = "flags/pay stays as it is: it was turned off";
        for _ in 0..2 {
            shop.run(&format!("{command} {source}")).ends(0, spared);
            assert_eq!(values(), json!([false, "b"]), "{command}");
        }
        shop.run(&format!("{command} -turn-on {source}")).ends(0, "flags/pay");
        assert_eq!(values(), json!([true, "b"]), "{command}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_prune_stops_at_a_missing_submodule_and_at_other_accidents() {
    let shop = Shop::start();
    let apply = |flags: &str| shop.run(&format!("kv apply -prefix=app -expand -prune {flags}"));
    shop.place.write("r/.git/HEAD", "");
    shop.place.write("r/.gitmodules", "[submodule \"s\"]\r\n\tpath = config/shared\r\n");
    shop.place.write("r/config/shared/a", "1");
    shop.place.write("r/config/db.yml", "hosts: [\n  \"a\",\n  \"b\"\n]\npool: 1\n");
    apply("r/config").ends(0, "3 to create");
    let all = "app/db/hosts app/db/pool app/shared/a ";
    assert_eq!(
        (shop.keys("app/").as_str(), shop.get("app/db/hosts").as_str()),
        (all, r#"["a","b"]"#)
    );

    fs::remove_file(shop.place.dir.join("r/config/shared/a")).unwrap();
    apply("r/config").ends(1, "r/config/shared/: the submodule is not checked out");
    apply("-exclude=shared r/config").ends(0, "No changes");
    shop.place.write("r/config/shared/a", "1");
    shop.place.write("r/config/db.yml", "");
    apply("-dry-run r/config").ends(1, "db.yml is empty, and -prune deletes keys of app/db/");
    apply("-max-deletes=1 r/config").ends(1, "deletes 2 of the 3 keys");
    apply("-max-deletes=0 -exclude=db.yml r/config").ends(0, "No changes");
    shop.place.write("other/README.md", "#");
    apply("-dry-run other").ends(1, "Error! -prune deletes 3 of the 3 keys");
    assert_eq!(shop.keys("app/"), all);
}

#[test]
#[ignore = "use .ci/run processes"]
fn backups_and_the_folders_of_version_control_are_not_published() {
    let shop = Shop::start();
    let apply = |flags: &str| shop.run(&format!("kv apply -prefix=app {flags} r/config"));
    shop.place.write("r/.gitignore", "\u{feff}.env\r\n");
    shop.place.write("r/config/db.yml", "hosts: [a, {name: b}]\n/api: c\n");
    for name in
        [".env", "db.yml.orig", "db.yml.bak", ".hg/hgrc", ".svn/a", ".circleci/a", "docs/README.md"]
    {
        shop.place.write(&format!("r/config/{name}"), "A=1");
    }
    let log = apply("-dry-run -expand -exclude=!.env").ends(2, "db.yml.orig: skipped as a backup");
    assert!(log.contains(r#""app/db//api" has a segment that is empty"#), "{log}");
    apply("-expand-lists -exclude=.env -exclude=*.md -exclude=!*.bak").ends(0, "written");
    assert_eq!(
        shop.keys("app/"),
        "app/db.yml.bak app/db//api app/db/hosts[0] app/db/hosts[1]/name "
    );
    apply("-expand-lists -exclude=*.md -exclude=!.env").ends(0, "create app/A");
    apply("-expand-lists -exclude=*.md -exclude=.env -prune").ends(0, "No changes");
}

#[test]
#[ignore = "use .ci/run processes"]
fn both_commands_spare_an_edited_flag_until_it_equals_its_file_again() {
    let shop = Shop::start();
    let flag = |default| json!({ "defaultVariant": default, "state": "ENABLED", "variants": { "a": "a", "b": "b", "c": "c" } });
    let write = |default| {
        shop.place.write("f/theme", flag(default).to_string());
        shop.place.write("flags.json", json!({ "flags": { "theme": flag(default) } }).to_string());
    };
    for (command, source) in [("flags import", "flags.json"), ("kv apply -prefix=flags", "f")] {
        let deploy = |options: &str| shop.run(&format!("{command} {options} {source}"));
        let edit = |value: String| shop.all.client.put("/v1/kv/flags/theme", value);
        write("a");
        deploy("-overwrite").ends(0, "flags/theme");
        let deployed = shop.get("flags/theme");
        edit(flag("b").to_string());
        deploy("").ends(0, "flags/theme stays as it is: a feature flag that was edited");
        assert_eq!(shop.evaluate("theme"), "b");

        edit(deployed);
        deploy("").ends(0, "");
        write("c");
        deploy("").ends(0, "flags/theme");
        assert_eq!(shop.evaluate("theme"), "c", "{command}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn keys_that_an_exclusion_spares_are_named_and_toml_may_have_placeholders() {
    let shop = Shop::start();
    let apply = || shop.run("kv apply -prefix=app -expand -prune -exclude=.env d");
    shop.place.write("d/app.yml", "pool: 1\ndebug: true\nmotd: |\n  hello");
    shop.place.write("d/.env", "TOKEN=1\nHTTP_PROXY\n");
    shop.place.write("d/job.toml", "size = ${BATCH}\n");
    apply().ends(0, "Warning: d/job.toml: Not TOML");
    assert_eq!(shop.get("app/app/motd"), "hello");
    shop.place.write("d/app.yml", "pool: 1\nmotd: hello\n");
    let log = apply().ends(0, "No changes, 1 spared");
    assert!(log.contains("-exclude keeps these from being pruned: app/app/debug"), "{log}");
    shop.place.write("d/job.toml", "# See ${HOME}.\nsize = \n");
    apply().ends(1, "Error! d/job.toml: Not TOML");
    shop.place.write("d/job.toml", "url = \"db://${HOST}\"\nsize = ${BATCH}\npool = 1O\n");
    apply().ends(1, "Error! d/job.toml: Not TOML: line 3");
    assert_eq!(shop.get("app/job.toml"), "size = ${BATCH}\n");
}
