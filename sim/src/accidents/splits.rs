//! ID-15 and ID-16: two sides of a recovery have leaders, meet, and are then restarted and parted again.

use tribune_api::http::{Method, Response};
use tribune_base::id::Index;
use tribune_state::restore::written_after;

use super::operator::{Checked, Datacenter};
use super::recoveries::ABANDON;
use super::requests::request;

/// The servers of two sides.
struct Sides {
    /// Those that have to go on.
    writing: Vec<usize>,
    refusing: Vec<usize>,
    /// The one that is cut off to part them.
    lone: usize,
}

impl Datacenter {
    pub(super) fn have_split(&mut self) -> Checked {
        self.end_writes(1)?;
        let all = self.shuffled_servers();
        let body = r#"{"TTL":"1h","NodeChecks":[]}"#;
        let created = self.put_until(all[0], "/v1/session/create", body, "ID-12", is_accepted)?;
        let session: serde_json::Value = serde_json::from_slice(&created.body).expect("it is JSON");
        let renewal =
            format!("/v1/session/renew/{}", session["ID"].as_str().expect("it has an id"));
        self.pass(1)?;
        // Other recoveries have client agents.
        for n in self.clients.clone() {
            self.network.crash(n);
        }
        let sides = match self.rng.below(3) {
            0 => self.part_majority(all),
            1 => self.lose_majority(all),
            _ => self.recover_separately(all),
        }?;
        for n in [sides.writing[0], sides.refusing[0]] {
            self.put_until(n, &format!("/v1/kv/{PARTED}"), "", "ID-12", is_accepted)?;
        }
        self.meet(&sides)?;
        self.expect_one_side(&sides, &renewal)?;
        for _ in 0..self.rng.below(4) {
            self.stir(&sides)?;
            self.expect_one_side(&sides, &renewal)?;
        }
        self.end_split(&sides)?;
        let gone: Vec<_> = all.into_iter().filter(|it| !self.servers.contains(it)).collect();
        self.replace_all(&gone);
        Ok(())
    }

    /// A needless recovery. The majority may restart before it learns of that.
    fn part_majority(&mut self, [lone, majority @ ..]: [usize; 3]) -> Checked<Sides> {
        self.network.set_cut_off(lone, true);
        self.pass_up_to(3)?;
        self.recover_alone(lone)?;
        self.pass(10)?;
        if self.rng.chance(2, 3) {
            self.restart(&majority)?;
        }
        Ok(Sides { writing: majority.into(), refusing: vec![lone], lone })
    }

    /// A needed recovery, after which the lost servers boot or wake up.
    fn lose_majority(&mut self, [lone, lost @ ..]: [usize; 3]) -> Checked<Sides> {
        for n in lost {
            if self.rng.chance(2, 3) {
                self.network.crash(n);
            } else {
                self.network.freeze(n);
            }
        }
        self.pass(3)?;
        self.recover_alone(lone)?;
        self.pass_up_to(10)?;
        for n in lost {
            self.network.revive(n);
        }
        Ok(Sides { writing: vec![lone], refusing: lost.into(), lone })
    }

    /// Two recoveries. The second one is needless if the first one runs.
    fn recover_separately(&mut self, all @ [first, second, _]: [usize; 3]) -> Checked<Sides> {
        for n in all {
            self.network.crash(n);
        }
        self.recover_alone(first)?;
        let is_needless = self.rng.chance(1, 2);
        if !is_needless {
            self.network.crash(first);
        }
        self.recover_alone(second)?;
        self.network.start(first);
        self.network.set_cut_off(first, false);
        let [writing, refusing] = if is_needless { [first, second] } else { [second, first] };
        Ok(Sides { writing: vec![writing], refusing: vec![refusing], lone: second })
    }

    /// Cuts a server off, and recovers the cluster from it.
    fn recover_alone(&mut self, n: usize) -> Checked {
        self.affected.push(n);
        self.network.set_cut_off(n, true);
        self.restart_with_peers(n, &[n]);
        self.pass(5)
    }

    /// Restarts servers one at a time, or all at once.
    fn restart(&mut self, servers: &[usize]) -> Checked {
        let at_once = self.pick(&[1, servers.len()]);
        for part in servers.chunks(at_once) {
            for n in part {
                self.network.crash(*n);
            }
            self.pass_up_to(8)?;
            for n in part {
                self.network.start(*n);
            }
            self.pass_up_to(4)?;
        }
        Ok(())
    }

    /// Ends the cut, and waits until each server has known of the other side for a moment.
    fn meet(&mut self, sides: &Sides) -> Checked {
        let all = [&sides.writing[..], &sides.refusing].concat();
        for n in &all {
            self.network.machines[*n].told = Some(all.clone());
        }
        self.network.set_cut_off(sides.lone, false);
        // Servers that have never been in one pool do not look for each other.
        self.join(sides.writing[0], sides.refusing[0])?;
        for n in all {
            self.expect_advice(n, "split_cluster", ABANDON)?;
        }
        self.pass(3)
    }

    /// Parts the sides or lets them meet, and may restart one.
    fn stir(&mut self, sides: &Sides) -> Checked {
        self.network.set_cut_off(sides.lone, self.rng.chance(1, 2));
        self.pass_up_to(40)?;
        let servers = self.pick(&[&sides.writing[..], &sides.refusing, &[]]);
        if servers.is_empty() { Ok(()) } else { self.restart(servers) }
    }

    fn expect_one_side(&mut self, sides: &Sides, renewal: &str) -> Checked {
        let [writing, refusing] = [&sides.writing, &sides.refusing].map(|it| self.pick(it));
        let is_refused = |it: &Response| String::from_utf8_lossy(&it.body).contains(ABANDON);
        for path in ["/v1/kv/met", "/v1/session/create", renewal] {
            let body = if path == renewal { "" } else { r#"{"NodeChecks":[]}"# };
            let is_decided = |it: &Response| is_accepted(it) || is_refused(it);
            let first = self.put_until(writing, path, body, "ID-16", is_decided)?;
            let second = self.put_until(refusing, path, body, "ID-15", is_decided)?;
            let name = &self.machine(writing).name;
            self.require("ID-16", is_refused(&first).then(|| format!("{name} refuses {path}")))?;
            self.require(
                "ID-15",
                is_accepted(&second).then(|| format!("both sides accept {path}")),
            )?;
        }
        let read = request(Method::Get, &format!("/v1/kv/{PARTED}?consistent"), "".into());
        let is_read = self.network.ask(refusing, read).is_some_and(|it| is_accepted(&it));
        self.require(
            "ID-15",
            (!is_read).then(|| "the side that refuses answers no read".to_owned()),
        )
    }

    /// ID-12. The operator abandons either side, or recovers the one that refuses because the other one is lost.
    fn end_split(&mut self, sides: &Sides) -> Checked {
        let (mut kept, mut gone) = (&sides.writing, &sides.refusing);
        let way = self.rng.below(3);
        if way != 0 {
            (kept, gone) = (gone, kept);
        }
        self.affected.extend(gone);
        if way == 2 {
            self.recover_without(kept, gone)?;
        } else {
            self.meet(sides)?;
            self.abandon(gone[0])?;
            self.expect_listed_writes(gone[0])?;
            self.expect_superseded(gone)?;
        }
        self.servers.clone_from(kept);
        for n in kept {
            self.network.machines[*n].told = None;
        }
        self.expect_write_at(kept[0], "ID-12")
    }

    fn recover_without(&mut self, kept: &[usize], gone: &[usize]) -> Checked {
        for n in gone {
            self.network.crash(*n);
        }
        self.expect_advice(kept[0], "split_cluster", "raft/peers.json")?;
        for n in kept {
            self.network.crash(*n);
            self.network.set_cut_off(*n, false);
        }
        for n in kept {
            self.restart_with_peers(*n, kept);
        }
        Ok(())
    }

    /// The response to `abandon` separates the writes of this server's side from those of both.
    fn expect_listed_writes(&mut self, n: usize) -> Checked {
        let body = &self.network.operator_result.as_ref().expect("it has succeeded").body;
        let shared = Index(serde_json::from_slice(body).expect("it is an index"));
        let mut keys = written_after(self.state(n).expect("it runs"), shared);
        keys.retain(|it| it.kind == "key" && it.name != "met");
        let is_right = keys.iter().map(|it| &it.name).eq([PARTED]);
        self.require("ID-12", (!is_right).then(|| format!("abandon lists {keys:?}")))
    }

    /// Repeats a write until its response is final. Without one, that violates the invariant `id`.
    fn put_until(
        &mut self,
        n: usize,
        path: &str,
        body: &'static str,
        id: &str,
        is_final: impl Fn(&Response) -> bool,
    ) -> Checked<Response> {
        let mut last = None;
        for _ in 0..6 {
            // A write of the same value would change nothing.
            let target = format!("{path}?flags={}", self.network.now.0);
            last = self.network.ask(n, request(Method::Put, &target, body.into()));
            if let Some(response) = last.take_if(|it| is_final(it)) {
                return Ok(response);
            }
            self.pass(1)?;
        }
        let last = last.map(|it| it.body);
        Err(self.violation(id, format!("{} answers {path} with {last:?}", self.machine(n).name)))
    }
}

const fn is_accepted(response: &Response) -> bool {
    response.status == 200
}

/// The key that each side writes before they meet.
const PARTED: &str = "parted";
