//! The instances of a bridge and of a Kubernetes sync that are gone.

use serde_json::json;
use tribune_api::diagnosis::{BRIDGE_SESSION, COPY_MARK, SYNC_MARK};
use tribune_base::time::Duration;
use tribune_state::catalog::Status;

use crate::session::{cluster, create, replace_leader};
use crate::world::World;

fn register(world: &mut World, node: &str, mark: &str, service: &str, status: &str) {
    let check =
        json!({ "CheckID": service, "Name": service, "ServiceID": service, "Status": status });
    let row = json!({
        "Node": node, "Address": "10.9.0.1", "NodeMeta": { mark: "x" }, "Service": { "Service": service }, "Check": check,
    });
    let leader = world.leader().unwrap();
    assert_eq!(world.put(&leader, "/v1/catalog/register", &row.to_string()).0, 200);
}

/// The nodes with a usable instance of a service, after so many seconds.
fn usable_after(world: &mut World, seconds: u64, service: &str) -> String {
    world.run(Duration::from_secs(seconds));
    let view = world.agent(&world.leader().unwrap()).view();
    let usable = view.snapshot.all().statuses(service).filter(|it| it.1 != Status::Critical);
    usable.map(|it| &*it.0.node.name).collect::<Vec<_>>().join(" ")
}

#[test]
fn an_instance_without_its_writer_is_served_only_while_no_other_one_is_usable() {
    let world = &mut cluster();
    for service in ["web", "db"] {
        register(world, "copy", COPY_MARK, service, "passing");
        register(world, "pods", SYNC_MARK, service, "passing");
    }
    register(world, "real", "other", "web", "passing");
    assert_eq!(usable_after(world, 170, "web"), "copy pods real");
    assert_eq!(usable_after(world, 80, "web"), "real");
    assert_eq!(usable_after(world, 0, "db"), "copy pods");
    replace_leader(world);
    assert_eq!(usable_after(world, 5, "web"), "real");

    create(world, &format!(r#""Name":"{BRIDGE_SESSION}""#));
    assert_eq!(usable_after(world, 3, "web"), "copy real");
    for node in ["copy", "real"] {
        register(world, node, if node == "copy" { COPY_MARK } else { "other" }, "web", "critical");
    }
    assert_eq!(usable_after(world, 3, "web"), "pods");
}
