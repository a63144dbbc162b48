//! Global writes whose responses are lost.

use tribune_api::http::Method::{Delete, Put};
use tribune_base::time::Duration;

use super::{SERVERS, assert_response, federation, json_of};
use crate::acl::ROOT;
use crate::world::{Ticket, World, secs};

/// Begins to create the key `g/NAME` and a token through the client agent.
fn begin(world: &mut World, name: &str) -> [Ticket; 2] {
    let token = format!(r#"{{"Description":"write {name}"}}"#);
    [
        world.begin("c9", ROOT, Put, &format!("kv/g/{name}?cas=0"), "1"),
        world.begin("c9", ROOT, Put, "acl/token", &token),
    ]
}

/// Checks that both have taken effect once, and have their real responses.
fn end(world: &mut World, name: &str, [key, token]: [Ticket; 2]) {
    assert_response(&world.end(key), 200, "true");
    let token = json_of(&world.end(token));
    assert_eq!(world.value("c9", &format!("g/{name}")).unwrap(), "1");
    let own = world.get("c9", token["SecretID"].as_str().unwrap(), "acl/token/self");
    assert_eq!(json_of(&own)["AccessorID"], token["AccessorID"]);
    assert_eq!(count_tokens(world, "c9", name), 1);
}

fn count_tokens(world: &mut World, at: &str, name: &str) -> usize {
    let tokens = world.fetch(at, "acl/tokens");
    tokens
        .as_array()
        .unwrap()
        .iter()
        .filter(|it| it["Description"] == format!("write {name}"))
        .count()
}

#[test]
fn a_write_takes_effect_once_wherever_its_response_is_lost() {
    let world = &mut federation();
    for after in (0..40).step_by(3) {
        for callers in [&["c9"][..], &["b1", "b2", "b3"]] {
            let name = format!("{after}-{}", callers[0]);
            let sent = begin(world, &name);
            world.run(Duration::from_millis(after));
            callers.iter().for_each(|it| world.lose_responses(it));
            end(world, &name, sent);
            world.run(secs(1));
        }
    }
}

#[test]
fn an_inquiry_finds_the_receipt_after_the_primary_has_moved() {
    let world = &mut federation();
    for target in ["dc3", "dc2", "dc1"] {
        world.losses.deaf = Some(world.address("c9"));
        let sent = begin(world, target);
        world.run(Duration::from_millis(200));
        world.promote(target, false);
        assert!(!sent.iter().any(|it| world.is_answered(it)));
        world.losses.deaf = None;
        world.lose_responses("c9");
        end(world, target, sent);
    }
}

#[test]
fn a_server_that_wakes_up_does_not_send_an_old_write_to_the_new_primary() {
    for frozen in ["b1", "b2", "b3"] {
        let world = &mut federation();
        // The client agent has its server before that freezes.
        world.set("c9", "a", "");
        world.pause(frozen);
        world.run(secs(2));
        let sent = begin(world, "a");
        world.run(secs(2));
        world.lose_responses("c9");
        end(world, "a", sent);
        assert_response(&world.send("n1", ROOT, Delete, "kv/g/a", ""), 200, "true");
        let hand_over =
            format!("federation/hand-over/dc3?epoch=2&founded={}", world.status("c1").founded);
        assert_response(&world.send("n1", ROOT, Put, &hand_over, ""), 200, "true");
        world.run(secs(2));
        world.resume(frozen);
        world.run(secs(10));
        for at in SERVERS {
            assert_eq!(
                (world.value(at, "g/a"), count_tokens(world, at, "a")),
                (None, 1),
                "{frozen}"
            );
        }
    }
}

#[test]
fn the_outcome_stays_unknown_if_the_primary_that_has_got_the_write_is_lost() {
    let world = &mut federation();
    let sent = begin(world, "a");
    // The writes are on their way to `dc1`.
    world.run(Duration::from_millis(12));
    world.isolate(1);
    world.promote("dc2", true);
    world.lose_responses("c9");
    world.run(secs(31));
    for ticket in sent {
        assert_response(&world.reply(ticket), 500, "may still take effect");
    }
    assert_eq!((world.value("n1", "g/a").is_some(), count_tokens(world, "n1", "a")), (true, 1));
    assert_eq!((world.value("b1", "g/a").is_some(), count_tokens(world, "b1", "a")), (false, 0));
}

#[test]
fn a_lost_former_primary_does_not_keep_later_writes_from_their_outcomes() {
    let world = &mut federation();
    world.stop("n1");
    world.isolate(1);
    world.promote("dc3", true);
    // For this long, a change may have gone to the configured primary without a receipt.
    world.run(secs(120));
    // The writes wait in the socket of a frozen server at least once, and their inquiries find no receipt.
    for frozen in ["b1", "b2", "b3"] {
        world.pause(frozen);
        let sent = begin(world, frozen);
        world.run(secs(2));
        world.lose_responses("c9");
        world.run(secs(15));
        assert!(sent.iter().all(|it| world.is_answered(it)));
        world.resume(frozen);
        world.run(secs(5));
        end(world, frozen, sent);
    }
}
