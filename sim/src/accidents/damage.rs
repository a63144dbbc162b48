//! Servers whose files are damaged.

use super::operator::{Checked, Datacenter};

impl Datacenter {
    /// ID-8 and ID-12. One of the two servers with the newest writes loses them, and meets the third one first.
    pub(super) fn damage_minority(&mut self) -> Checked {
        let [victim, holder, behind] = self.shuffled_servers();
        self.silence(behind);
        self.pass_up_to(8)?;
        self.network.crash(victim);
        self.silence(holder);
        // The damage shows at a power cut.
        if self.rng.chance(1, 3) {
            self.network.tear(holder);
            self.network.tear(behind);
        }
        self.damage(victim);
        self.network.start(victim);
        self.network.revive(behind);
        self.pass_up_to(12)?;
        self.disturb(&[victim, behind])?;
        self.settle()
    }

    /// ID-12. A server needs a snapshot that the leader cannot read, and no write makes another one due.
    pub(super) fn damage_snapshot(&mut self) -> Checked {
        self.end_writes(1)?;
        let leader = self.await_leader()?;
        // The leader takes a new one for a server that it has removed.
        self.network.machines[leader].disk.unreadable_snapshots = 2;
        let victim = self.shuffled_servers().into_iter().find(|it| *it != leader).unwrap_or(leader);
        self.network.crash(victim);
        self.network.machines[victim].disk.lose_log();
        self.settle()
    }

    /// ID-17. Both servers with the newest writes are damaged, and perhaps the third one.
    pub(super) fn damage_majority(&mut self) -> Checked {
        let servers = self.shuffled_servers();
        self.network.crash(servers[2]);
        self.pass_up_to(8)?;
        let count = self.pick(&[2, 3]);
        for &n in &servers[..count] {
            self.network.crash(n);
            self.damage(n);
        }
        for n in servers {
            self.network.start(n);
        }
        self.pass(20)?;
        let state = self.leader().and_then(|it| self.state(it));
        let lost = state.map(|it| self.missing_keys(it)).filter(|it| !it.is_empty());
        self.require("ID-17", lost.map(|it| format!("a leader lacks the keys {it:?}")))
    }

    fn damage(&mut self, n: usize) {
        let count = self.pick(&[None, None, Some(1), Some(4), Some(usize::MAX)]);
        self.network.note(n, || format!("loses {count:?} entries, or else all files"));
        let disk = &mut self.network.machines[n].disk;
        match count {
            Some(count) => disk.lose_end(count),
            None => disk.lose_log(),
        }
    }
}
