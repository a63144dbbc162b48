//! The harness itself.

use std::env;

use tribune_tests::child::clean_command;
use tribune_tests::docker::output;

#[test]
fn a_child_has_default_signals_the_usual_umask_and_no_settings() {
    let line = r#"umask; echo "$CONSUL_HTTP_ADDR$https_proxy"
        for name in HUP INT; do sh -c "kill -$name \$\$"; echo $?; done"#;
    assert_eq!(output(clean_command("sh").args(["-c", line])), "0022\n\n129\n130");
}

#[test]
fn a_child_inherits_nothing_from_an_unusual_caller() {
    let line = r#"trap '' HUP INT; umask 077
        CONSUL_HTTP_ADDR=127.0.0.1:1 https_proxy=127.0.0.1:1 exec "$0" harness::a_child_has"#;
    let printed = output(clean_command("sh").args(["-c", line]).arg(env::current_exe().unwrap()));
    assert!(printed.contains(" 1 passed"), "{printed}");
}
