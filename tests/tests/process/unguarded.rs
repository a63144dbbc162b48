//! Test that an agent does not start if it does not support a protection in its configuration.

use tribune_tests::agent::Agent;

#[test]
fn an_agent_refuses_to_start_without_a_configured_protection() {
    let mut agent = Agent::prepare(&["-dev", "-hcl=auto_config { enabled = true }"]);
    agent.spawn();
    assert_eq!(agent.wait(), Some(1));
    let log = agent.log();
    assert!(log.contains("auto_config is not supported yet"), "{log}");
    assert!(log.contains("allow_unguarded = true"), "{log}");

    agent.add_argument("-hcl=allow_unguarded = true");
    agent.spawn();
    agent.wait_until_ready();
    agent.expect_log("[ERROR] agent: auto_config is not supported yet");
}
