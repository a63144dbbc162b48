//! The instance of a service that `env` gives to its program.

use serde_json::json;
use tribune_tests::agent::Agent;
use tribune_tests::delivery::Workplace;

#[test]
#[ignore = "use .ci/run processes"]
fn a_program_keeps_its_instance_until_that_fails_and_another_one_is_usable() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    let register = |id: &str, status: &str| {
        let check = json!({ "CheckID": id, "Name": id, "ServiceID": id, "Status": status });
        let row = json!({ "Node": "n", "Address": "10.0.0.1", "Service": { "ID": id, "Service": "db" }, "Check": check });
        assert_eq!(agent.put("/v1/catalog/register", row.to_string()).status, 200);
    };
    register("db1", "critical");
    register("db2", "critical");
    let chosen = |query: &str| {
        place.write("env.hcl", format!(r#"service {{ query = "{query}" }}"#));
        place.run("env -once -config=env.hcl -sanitize printenv db_id", &[]).1
    };
    assert_eq!(chosen("db"), "db2\n", "no instance is usable");
    register("db1", "passing");
    assert_eq!([chosen("db"), chosen("db|any")], ["db1\n", "db2\n"]);

    let ports =
        json!([{ "Name": "web", "Port": 80, "Default": true }, { "Name": "admin", "Port": 81 }]);
    agent.put("/v1/agent/service/register", json!({ "Name": "api", "Ports": ports }).to_string());
    for (query, port) in [("api", "80\n"), ("admin.port.api", "81\n")] {
        place.write("env.hcl", format!(r#"service {{ query = "{query}" }}"#));
        assert_eq!(place.run("env -once -config=env.hcl -sanitize printenv api_port", &[]).1, port);
    }

    place.write("env.hcl", r#"service { query = "db" }"#);
    let program = "echo $db_id >> starts; exec sleep 100";
    let _running = place.spawn("env -config=env.hcl -sanitize sh -c", &[program]);
    place.expect("starts", "db1\n");
    for (id, status) in
        [("db2", "passing"), ("db1", "warning"), ("db2", "critical"), ("db1", "critical")]
    {
        register(id, status);
        // Without a pause, the command might see only the last state.
        std::thread::sleep(std::time::Duration::from_millis(300));
    }
    assert_eq!(place.read("starts"), "db1\n");
    register("db2", "passing");
    place.expect("starts", "db1\ndb2\n");
}
