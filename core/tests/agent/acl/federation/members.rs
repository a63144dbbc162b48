//! The members of a federation: how they register, and what follows when one is retired.

use serde_json::{Value, json};
use tribune_api::federation::{Promotion, Report, Status, Step};
use tribune_api::http::Method::{Delete, Get, Post, Put};
use tribune_base::secret::Secret;
use tribune_state::federation::Member;
use tribune_state::trust::{self, Keys, Stage};

use super::{assert_response, closed_datacenters, federation, json_of};
use crate::acl::{ROOT, closed};
use crate::world::{World, secs};

const RETIRED: &str = "The datacenter dc3 is retired";

impl World {
    fn member(&self, at: &str, datacenter: &str) -> Option<Member> {
        self.agent(at).view().snapshot.federation()?.member(datacenter).cloned()
    }

    fn retire(&mut self, datacenter: &str) {
        self.manage(Put, &format!("federation/retire/{datacenter}"), &Value::Null);
        self.run(secs(1));
    }

    /// The datacenters in the catalog of a server, and the number of servers in its WAN pool.
    fn neighbours(&mut self, at: &str) -> (Vec<String>, usize) {
        let names = self.fetch(at, "catalog/datacenters");
        let mut names: Vec<String> = serde_json::from_value(names).unwrap();
        names.sort_unstable();
        (names, self.members_wan(at).len())
    }

    /// The problem and the advice of a finding.
    fn finding(&mut self, at: &str, kind: &str) -> Option<String> {
        let finding = self.stats(at).findings.into_iter().find(|it| it.kind == kind)?;
        Some(format!("{} {}", finding.problem, finding.advice))
    }

    /// Records the first key of a cluster with `-secure`. Returns what its datacenter then registers.
    fn secure(&mut self, at: &str) -> Member {
        let ids = vec![Secret(at).digest()];
        let keys = Keys { version: 1, ids: ids.clone(), stage: Stage::Stable, is_secure: true };
        let sent = self.write(at, trust::Command::SetKeys(keys).into());
        assert_eq!(self.end(sent).status, 200);
        self.run(secs(3));
        Member { authorities: ids.into_iter().collect() }
    }
}

#[test]
fn each_datacenter_registers_once_unless_the_bug_is_planted() {
    let mut world = federation();
    assert_eq!(world.status("c1").members, ["dc1", "dc2", "dc3"]);
    let (before, forwards) = (world.status("n1").copied, world.forwards);
    world.run(secs(20));
    assert_eq!(world.status("n1").copied, before);
    assert!(world.forwards - forwards <= 10, "each copy asks once in five seconds");
    #[cfg(feature = "planted-bugs")]
    tribune_base::bug::with(tribune_base::bug::Bug::F20, || {
        assert_eq!(federation().status("n1").members, ["dc1"]);
    });
}

#[test]
fn only_a_secure_cluster_trusts_a_member_for_its_authority() {
    let (mut world, replication) = closed_datacenters();
    world.share();
    let third = world.secure("c1");
    assert_eq!(world.member("b1", "dc3"), Some(third));
    assert_eq!(world.member("b1", "dc2"), Some(Member::default()));
    world.revoke(&replication);
    world.run(secs(10));
    let copies = |world: &mut World, key: &str| {
        world.set("n1", key, "1");
        world.run(secs(3));
        ["b1", "c1"].map(|it| world.value(it, key).is_some())
    };
    assert_eq!(copies(&mut world, "g/a"), [false, false]);
    let first = world.secure("n1");
    assert_eq!(copies(&mut world, "g/b"), [false, true]);
    assert_eq!(world.member("c1", "dc1"), Some(first));
}

#[test]
fn a_restarted_server_still_names_a_member_that_is_down() {
    let mut world = World::of_datacenters(&[1, 1]);
    world.join_wan("b1", "n1");
    world.run(secs(3));
    world.share();
    assert_eq!(world.stats("n1").failed_datacenters, [""; 0]);
    world.stop("b1");
    world.stop("n1");
    world.start("n1");
    world.run(secs(20));
    let known = world.neighbours("n1").0;
    assert_eq!(world.status("n1").absent(&known), ["dc2"]);
    assert_eq!(world.stats("n1").failed_datacenters, ["dc2"]);
    world.retire("dc2");
    world.run(secs(20));
    assert_eq!(world.status("n1").absent(&known), [""; 0]);
    assert_eq!(world.stats("n1").failed_datacenters, [""; 0]);
}

#[test]
fn a_retired_datacenter_is_neither_listed_nor_called_nor_answered_until_that_is_undone() {
    let mut world = federation();
    let before = world.neighbours("b2");
    world.set("c1", "a", "1");
    let index = world.modify_index("c1", "a");
    let watch = world.begin("c9", ROOT, Get, &format!("kv/a?dc=dc3&index={index}"), "");
    world.run(secs(1));
    world.retire("dc3");
    assert!(world.is_answered(&watch));
    assert_response(&world.end(watch), 400, RETIRED);
    for at in ["n1", "b2"] {
        assert_eq!(world.neighbours(at), (vec!["dc1".into(), "dc2".into()], 4));
        assert_response(&world.get(at, ROOT, "kv/a?dc=dc3"), 400, RETIRED);
    }
    assert_response(&world.set("c9", "a?dc=dc3", "2"), 400, RETIRED);
    assert_response(&world.get("c1", ROOT, "kv/a?dc=dc2"), 400, RETIRED);
    assert_response(&world.set("c1", "g/a", "1"), 400, RETIRED);
    assert_response(&world.set("b1", "g/b", "1"), 200, "true");
    world.run(secs(30));
    assert_eq!(world.value("c1", "g/b"), None);
    let finding = world.finding("c1", "global_copy_failed").unwrap();
    assert!(finding.contains(RETIRED) && finding.contains("retire -undo dc3"), "{finding}");
    let step = world.next_step(&mut Promotion::new("dc3", true));
    assert!(matches!(&step, Step::Refuse(it) if it.contains(RETIRED)), "{step:?}");
    let unaware = Status { retired: Vec::new(), ..world.status("c1") };
    let step = Promotion::new("dc3", true).next(&[
        Report { datacenter: "dc3".into(), status: Ok(unaware) },
        Report { datacenter: "dc1".into(), status: Err(RETIRED.into()) },
    ]);
    assert!(matches!(step, Step::Refuse(_)), "{step:?}");

    world.manage(Delete, "federation/retire/dc3", &Value::Null);
    world.run(secs(3));
    assert_eq!(world.neighbours("b2"), before);
    assert_eq!(world.value("c1", "g/b").unwrap(), "1");
    assert_eq!(world.get("c9", ROOT, "kv/a?dc=dc3&raw").body, "1");
    assert_eq!(world.promote("dc3", false), 2);
}

#[test]
fn a_failover_skips_a_retired_datacenter_and_does_not_call_it_unreachable() {
    let mut world = federation();
    let instance = json!({ "Node": "x", "Address": "10.9.9.9", "Service": { "Service": "db" } });
    world.send("c1", ROOT, Put, "catalog/register", &instance.to_string());
    let failover = json!({ "NearestN": 2, "Datacenters": ["dc3", "dc7"] });
    let query = json!({ "Name": "q", "Service": { "Service": "db", "Failover": failover } });
    world.manage(Post, "query", &query);
    assert_eq!(world.fetch("n1", "query/q/execute")["Datacenter"], "dc3");
    world.retire("dc3");
    let response = world.get("n1", ROOT, "query/q/execute");
    assert_eq!(json_of(&response)["Nodes"], json!([]));
    let headers: Vec<_> = response.headers.iter().map(|it| &*it.1).collect();
    assert_eq!(headers, ["dc7", "dc2,dc3"], "the unreachable datacenters, and the known ones");
}

#[test]
fn a_retired_datacenter_takes_over_only_with_the_planted_bug() {
    assert_eq!(primary_after_a_takeover(), "dc1");
    #[cfg(feature = "planted-bugs")]
    assert_eq!(
        tribune_base::bug::with(tribune_base::bug::Bug::F19, primary_after_a_takeover),
        "dc3"
    );
}

/// `dc3` is retired while it is cut off, and is promoted by force there.
fn primary_after_a_takeover() -> String {
    let mut world = federation();
    world.isolate(3);
    world.retire("dc3");
    assert_response(&world.send("c1", ROOT, Put, "federation/take-over?epoch=2", ""), 200, "true");
    world.reconnect(3);
    world.run(secs(40));
    assert_eq!(world.finding("n1", "primaries_differ"), None);
    world.status("n1").primary
}

#[test]
fn a_datacenter_that_has_missed_the_reinstatement_of_the_primary_follows_it() {
    let mut world = federation();
    world.retire("dc3");
    world.isolate(2);
    world.manage(Delete, "federation/retire/dc3", &Value::Null);
    world.run(secs(3));
    world.promote("dc3", false);
    world.reconnect(2);
    world.run(secs(40));
    let status = world.status("b1");
    assert_eq!((&*status.primary, status.retired.len(), status.lost), ("dc3", 0, 0));
}

#[test]
fn a_rebuilt_primary_without_its_tokens_is_not_promoted_and_nor_is_another_one() {
    let mut world = federation();
    world.stop("n1");
    world.wipe("n1");
    world.change_id("n1");
    world.start("n1");
    world.configure("n1", closed());
    world.join_wan("n1", "b1");
    world.run(secs(90));
    let step = world.next_step(&mut Promotion::new("dc1", true));
    assert!(matches!(&step, Step::Refuse(it) if it.contains("Restore its backup")), "{step:?}");
    for at in ["n1", "c1"] {
        let finding = world.finding(at, "global_copy_failed").unwrap();
        assert!(finding.contains("dc1 was rebuilt") && !finding.contains("acl:read"), "{finding}");
    }
    assert_eq!(world.promote("dc2", true), 2);
}
