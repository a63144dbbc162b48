//! `-report` and `tribune delivery status`.

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::delivery::Workplace;

#[test]
#[ignore = "use .ci/run processes"]
fn a_deployment_waits_for_all_instances_and_learns_of_a_failure() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    // The prefix of all keys includes the folder of the reports.
    place.write("in", "{{ key `app/n` | parseInt }} {{ len (tree `/`) }}");
    let spawn =
        |id| place.spawn(&format!("template -report=shop -report-id={id} -template=in:{id}"), &[]);
    let (one, two) = (spawn("one"), spawn("two"));
    let status = |flags: &str| place.run(&format!("delivery status {flags}shop"), &[]);
    let wait = || status("-wait -instances=2 -timeout=1m ");
    eventually("both wait", || status("").1.matches(r#"waits for the key "app/n""#).count() == 2);

    agent.put("/v1/kv/app/n", "1");
    let (code, first) = wait();
    assert!(code == Some(0) && first.matches(" applied ").count() == 2, "{first}");
    assert_eq!([place.read("one"), place.read("two")], ["1 2", "1 2"]);
    let index = || agent.get("/v1/kv/delivery/?recurse").index();
    let before = index();
    assert_eq!((wait().1, index()), (first.clone(), before), "reports cause no reports");

    two.signal("STOP");
    agent.put("/v1/kv/app/n", "2");
    place.expect("one", "2 2");
    let (code, text) = status("-wait -timeout=500ms ");
    assert!(code == Some(2) && text.contains("two       behind"), "{text}");
    two.signal("CONT");
    let (code, second) = wait();
    assert!(code == Some(0) && second != first, "{second}");

    agent.put("/v1/kv/app/n", "x");
    let (code, text) = wait();
    let version = second.split_whitespace().last().unwrap();
    let failed = text.lines().find(|it| it.contains(" failed ")).unwrap_or_default();
    assert!(
        code == Some(2) && failed.contains(version) && failed.contains("not an integer"),
        "{text}"
    );

    drop(one);
    assert!(!status("").1.contains("one "));
    let sessions: serde_json::Value = agent.get("/v1/session/list").text().parse().unwrap();
    agent.put(&format!("/v1/session/destroy/{}", sessions[0]["ID"].as_str().unwrap()), "");
    eventually("the report returns", || status("").1.contains("two "));
}
