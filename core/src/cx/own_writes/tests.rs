use tribune_api::plan::WriteAnswer;

use super::*;
use crate::cx::stalls::Stalls;
use crate::wire::tracking::WriteOrder;

/// The times of an agent whose clock shows a second at its start.
fn at(millis: u64) -> (Instant, WallTime) {
    (Instant::START + Duration::from_millis(millis), WallTime(1_000 + millis))
}

fn mark_of(call: Call) -> Mark {
    let Call::Tracked(_, mark) = call else { panic!("the write is not tracked") };
    mark
}

fn begin(writes: &mut OwnWrites, id: u64, order: WriteOrder, millis: u64) -> Mark {
    begin_after(&Stalls::default(), writes, id, order, millis)
}

fn begin_after(
    stalls: &Stalls,
    writes: &mut OwnWrites,
    id: u64,
    order: WriteOrder,
    millis: u64,
) -> Mark {
    let write = inquiry_entry(WriteAnswer::Bool, false);
    let timing = stalls.timing(at(millis).0, order);
    mark_of(writes.begin(RequestId(id), write, timing, at(millis), Instant::NEVER))
}

/// Ends a call with an error, and returns the next one.
fn fail(writes: &mut OwnWrites, id: RequestId, error: Error, millis: u64) -> (RequestId, Mark) {
    assert_eq!(writes.on_result(at(millis), id, &mut Err(error)), None);
    let Some(Next::Execute(next, call)) = writes.poll(at(millis)) else {
        panic!("no call follows at once")
    };
    (next, mark_of(call))
}

#[test]
fn an_inquiry_pauses_after_an_error_but_not_after_a_change_of_leader() {
    let (mut writes, mut id) = (OwnWrites::new(Uuid(1)), RequestId(1));
    begin(&mut writes, 1, WriteOrder::New(None), 0);
    for error in [Error::ServerLost, Error::LeadershipLost] {
        let (next, mark) = fail(&mut writes, id, error, 0);
        assert!(mark.is_inquiry);
        id = next;
    }
    assert_eq!(writes.on_result(at(0), id, &mut Err(Error::Overloaded)), None);
    assert_eq!(writes.poll_timeout(), Instant::START + INQUIRY_PAUSE);
}

#[test]
fn a_write_that_is_sent_again_keeps_its_arrival() {
    let mut writes = OwnWrites::new(Uuid(1));
    let first = begin(&mut writes, 1, WriteOrder::New(None), 0);
    let other = begin(&mut writes, 2, WriteOrder::New(None), 0);
    assert_eq!(agent_of(first.lane), agent_of(other.lane));
    assert!(first.arrival.unwrap().number < other.arrival.unwrap().number);

    let (inquiry, _) = fail(&mut writes, RequestId(1), Error::ServerLost, 500);
    let (_, again) = fail(&mut writes, inquiry, Error::NotExecuted, 700);
    assert!(other.number < again.number);
    assert_eq!(again.arrival, first.arrival.map(|it| Arrival { waited_ms: 700, ..it }));
}

#[test]
fn a_write_counts_from_the_start_of_its_wait_or_of_a_stall() {
    let mut writes = OwnWrites::new(Uuid(1));
    let waited = begin(&mut writes, 1, WriteOrder::Since(at(100).0, None), 400).arrival.unwrap();
    assert_eq!((waited.earliest, waited.waited_ms), (Some(at(100).1), 300));

    let mut stalls = Stalls::default();
    stalls.record(at(500).0..at(3_000).0);
    for (id, millis, earliest) in [(2, 3_010, 500), (3, 5_000, 5_000)] {
        let arrival =
            begin_after(&stalls, &mut writes, id, WriteOrder::New(None), millis).arrival.unwrap();
        assert_eq!((arrival.earliest, arrival.waited_ms), (Some(at(earliest).1), 0));
    }
    assert_eq!(begin(&mut writes, 4, WriteOrder::Any, 5_000).arrival, None);
}

#[test]
fn only_a_write_that_is_superseded_at_once_shows_a_clock_that_is_behind() {
    for (millis, is_behind) in [(5, true), (500, false)] {
        let mut writes = OwnWrites::new(Uuid(1));
        begin(&mut writes, 1, WriteOrder::New(None), 0);
        let ended = writes.on_result(at(millis), RequestId(1), &mut Err(Error::Superseded));
        assert_eq!(ended, Some(RequestId(1)));
        let next = begin(&mut writes, 2, WriteOrder::New(None), 1_000);
        assert_eq!(next.arrival.unwrap().earliest.is_none(), is_behind);
        assert!(
            begin(&mut writes, 3, WriteOrder::New(None), 70_000)
                .arrival
                .unwrap()
                .earliest
                .is_some()
        );
    }
}
