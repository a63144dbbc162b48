//! Tests of `tribune acl` and `login`.

use super::{Agent, failed, printed, run};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn incomplete_commands_send_no_request() {
    for (line, want) in [
        ("acl policy create", "Missing required '-name' flag"),
        ("acl policy delete -id=", "Must specify either the -id or -name parameters"),
        ("acl token create -node-identity n", "Malformed -node-identity argument: \"n\""),
        ("acl binding-rule create -method m", "Missing required '-bind-name' flag"),
        ("acl bootstrap -reset", "-reset and -data-dir must be used together"),
        ("acl set-agent-token zz x", "Unknown token type"),
        ("login -method m", "Missing required '-token-sink-file' flag"),
    ] {
        assert_eq!(run(line), failed(want), "{line}");
    }
}

#[test]
fn an_update_of_a_token_changes_only_the_lists_that_flags_name() {
    let agent = Agent::new(&[
        ("GET /v1/acl/tokens", 200, r#"[{"AccessorID":"ab"},{"AccessorID":"ba"}]"#),
        (
            "GET /v1/acl/token/ab",
            200,
            r#"{"SecretID":"<hidden>","NodeIdentities":[{}],"Roles":[{"Name":"r"}],"Policies":[{"Name":"p"}]}"#,
        ),
        (
            r#"PUT /v1/acl/token/ab {"NodeIdentities":[{}],"Roles":[{"Name":"r"},{"Name":"s"}],"Policies":[{"Name":"q"}]}"#,
            200,
            r#"{"AccessorID":"ab","Local":false,"CreateTime":"2026-01-02T03:04:05Z","Policies":[{"ID":"1","Name":"q"}]}"#,
        ),
    ]);
    let want = "AccessorID:       ab\nDescription:      \nLocal:            false\n\
                Create Time:      2026-01-02 03:04:05 +0000 UTC\nPolicies:\n   1 - q\n";
    let line = "acl token update -id a -policy-name q -role-name s -merge-roles";
    assert_eq!(agent.run(&words(line)), printed(want));
}

#[test]
fn an_ambiguous_prefix_deletes_nothing() {
    let agent = Agent::new(&[("GET /v1/acl/roles", 200, r#"[{"ID":"ab"},{"ID":"ac"}]"#)]);
    let want = failed("Error determining role ID: Partial role ID is not unique");
    assert_eq!(agent.run(&words("acl role delete -id a")), want);
}

#[test]
fn explain_exits_with_2_for_a_missing_permission() {
    let agent = Agent::new(&[(
        "GET /v1/acl/explain?access=write&name=a&resource=key",
        200,
        r#"{"Allowed":false,"Access":"deny","Source":"the default policy","Rule":""}"#,
    )]);
    let outcome = agent.run(&words("acl explain key:write a"));
    assert_eq!(
        outcome.out,
        "Denied: key:write on \"a\"\nAccess: deny\nSource: the default policy\n"
    );
    assert_eq!(outcome.code, 2.into());
}
