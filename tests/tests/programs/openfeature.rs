//! The provider of `OpenFeature` for Python reads flags, and gets the results of flagd's own evaluator.

use crate::sandbox;
use crate::site::{Site, output};

#[test]
#[ignore = "needs the packages of OpenFeature: use tests/run-programs"]
fn the_provider_gets_each_type_and_error() {
    sandbox::run("openfeature::the_provider_gets_each_type_and_error", |site| {
        run(site, "provider");
    });
}

#[test]
#[ignore = "needs the packages of OpenFeature: use tests/run-programs"]
fn rules_give_the_results_of_flagd() {
    sandbox::run("openfeature::rules_give_the_results_of_flagd", |site| run(site, "flagd"));
}

/// Runs a part of `openfeature.py`.
fn run(site: &Site, part: &str) {
    site.write("flags.py", include_str!("openfeature.py"));
    let reader = site.founder.new_token(r#"key_prefix "flags/" { policy = "read" }"#);
    let mut python = site.command(&format!("python flags.py {part}"));
    python.env("WRITER", &site.founder.token).env("READER", reader);
    assert_eq!(output(&mut python), "passed\n");
}
