use tribune_base::id::{Index, Uuid};
use tribune_base::time::LeaderTime;

use super::{ANSWER_LEN_MAX, Fate, INQUIRY_MAX, LANES_MAX, LONG_LEN_MAX, Mark};
use crate::entry::Envelope;
use crate::limits::Limit;
use crate::{Command, Entry, Format, Outcome, Reason, Reply, Store, kv, txn};

/// A leader, and a follower that computes no results for clients.
#[derive(Default)]
struct Servers([Store; 2], LeaderTime);

impl Servers {
    /// Commits a write, or without commands its inquiry.
    fn commit(
        &mut self,
        (lane, number): (u128, u64),
        commands: &[Command],
    ) -> (Fate, Vec<Outcome>) {
        let mark =
            Mark { lane: Uuid(lane), number, is_inquiry: commands.is_empty(), arrival: None };
        let envelope = Envelope { format: Format::SECOND, mark: Some(mark) };
        let entry = Entry { clock: self.1, ..commands.to_vec().into() };
        let ([leader, follower], all) = (&mut self.0, Limit::fixed(usize::MAX, "bytes"));
        let at = leader.index().next();
        follower.apply_logged(at, (envelope, &entry), None);
        let (fate, applied) = leader.apply_logged(at, (envelope, &entry), Some(all));
        (fate, applied.outcomes)
    }

    /// The follower leads, after a restart from its snapshot.
    fn fail_over(&mut self) {
        let restarted = Store::restore(self.0[1].to_save().to_chunks()).unwrap();
        assert!(restarted == self.0[0]);
        self.0[0] = restarted;
    }
}

fn create(len: usize) -> [Command; 1] {
    let (key, value) = ("a".into(), vec![0; len].into());
    [kv::Command::Cas { key, value, flags: 0, index: Index(0) }.into()]
}

fn read() -> [Command; 1] {
    [txn::Command::Read(txn::Read::Get("a".into())).into()]
}

#[test]
fn an_inquiry_returns_the_index_and_the_outcomes_of_its_write() {
    let mut servers = Servers::default();
    let results = [(1, create(1)), (2, create(1)), (3, read())]
        .map(|(lane, commands)| servers.commit((lane, 7), &commands));
    assert_eq!(results[1], (Fate::Executed(Index(2)), vec![Ok(Reply::Unmet)]));
    servers.fail_over();
    assert_eq!([1, 2, 3].map(|lane| servers.commit((lane, 7), &[])), results);
    assert_eq!(servers.commit((1, 6), &[]).0, Fate::Unknown);
}

#[test]
fn a_write_after_its_inquiry_is_skipped_however_many_others_came_between() {
    let mut servers = Servers::default();
    assert_eq!([0; 2].map(|_| servers.commit((0, 1), &[]).0), [Fate::NotExecuted; 2]);
    (0..=LANES_MAX as u128).for_each(|lane| _ = servers.commit((lane, 2), &read()));
    servers.fail_over();
    let logged = [1, 4, 3, 4, 5].map(|number| {
        let mark = Some(Mark { lane: Uuid(0), number, is_inquiry: false, arrival: None });
        (Index(number), (Envelope { mark, ..Envelope::default() }, Vec::new().into()))
    });
    assert!(servers.0[0].without_late(logged.into_iter()).map(|it| it.0.0).eq([4, 5]));
    assert_eq!(servers.commit((0, 1), &create(1)).0, Fate::Late);
    assert_eq!(servers.0[0].view().key_count(), 0);

    assert_eq!(servers.commit((1, 2), &[]).0, Fate::Unknown, "its lane is forgotten");
    servers.1 = servers.1 + INQUIRY_MAX;
    assert_eq!(servers.commit((1, 3), &[]).0, Fate::NotExecuted);
}

#[test]
fn a_receipt_without_room_for_its_answer_says_that_the_write_has_taken_effect() {
    let half = ANSWER_LEN_MAX / 2;
    for (len, count) in [(ANSWER_LEN_MAX, 1), (half, LONG_LEN_MAX / half)] {
        let mut servers = Servers::default();
        servers.commit((0, 1), &create(len));
        (1..=count as u128).for_each(|it| assert!(servers.commit((it, 1), &read()).1[0].is_ok()));
        servers.fail_over();
        let (fate, outcomes) = servers.commit((1, 1), &[]);
        assert_eq!(fate, Fate::Executed(Index(2)));
        assert!(matches!(&outcomes[..], [Err(it)] if it.reason == Reason::Forgotten));
    }
}
