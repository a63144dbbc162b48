//! Tests of the queues and of the shared bodies.

use super::*;

const MIB: usize = 1 << 20;
const NOW: Instant = Instant::START;
const HEAP: CanAllocate = |_| true;

const fn large(mib: usize) -> Claim {
    Claim::answer(Rank::Large, mib * MIB)
}

/// A budget of 8 MiB, of which answers have taken so many.
fn with_answers(mib: usize) -> Budget {
    let mut budget = Budget::new(8 * MIB);
    budget.resize(Purpose::Answers, 0, mib * MIB);
    budget
}

fn outputs(budget: &mut Budget) -> Vec<Output> {
    budget.advance(NOW, HEAP);
    std::iter::from_fn(|| budget.poll_output()).collect()
}

#[test]
fn large_claims_keep_their_order_and_urgent_ones_pass_them() {
    let mut budget = with_answers(6);
    let claims = [large(4), large(1), Claim::urgent(Purpose::Bodies, 9_000)];
    let [first, second, urgent] = claims.map(|it| Output::Decided(budget.enqueue(it), Ok(it)));
    assert_eq!(outputs(&mut budget), [urgent]);
    budget.resize(Purpose::Answers, 6 * MIB, 2 * MIB);
    assert_eq!(outputs(&mut budget), [first, second]);
}

#[test]
fn at_its_deadline_a_claim_is_refused_only_if_it_does_not_fit() {
    let mut budget = with_answers(6);
    let [first, second] = [4, 1].map(|it| budget.enqueue(large(it)));
    [second, first, first].into_iter().for_each(|it| budget.expire(NOW, it, HEAP));
    let refusal = Output::Decided(first, Err(Purpose::Answers.refusal()));
    assert_eq!(outputs(&mut budget), [Output::Decided(second, Ok(large(1))), refusal]);
    assert_eq!(budget.refused(), 1);
    assert_eq!([1, 2].map(|it| budget.is_exhausted(NOW + it * QUEUE_TIMEOUT)), [true, false]);
}

#[test]
fn a_cancelled_claim_lets_the_next_one_go_and_a_lack_of_connections_ends_the_wait() {
    let mut budget = with_answers(6);
    let [first, second, third] = [4, 1, 4].map(|it| budget.enqueue(large(it)));
    budget.cancel(first);
    assert_eq!(outputs(&mut budget), [Output::Decided(second, Ok(large(1)))]);
    budget.on_crowded(NOW);
    assert_eq!(outputs(&mut budget), [Output::Decided(third, Err(Purpose::Answers.refusal()))]);
}

#[test]
fn a_restore_waits_for_answers_and_goes_on_at_its_deadline() {
    let mut budget = with_answers(6);
    budget.resize(Purpose::Restore, 0, 3 * MIB);
    let ticket = budget.enqueue(Claim::RESTORE);
    assert_eq!(outputs(&mut budget), []);
    budget.expire(NOW, ticket, HEAP);
    assert_eq!(outputs(&mut budget), [Output::Decided(ticket, Ok(Claim::RESTORE))]);
}

#[test]
fn the_cache_gives_way_but_keeps_a_part() {
    let mut budget = with_answers(0);
    budget.set_cache_len(budget.cache_len_max());
    [4, 3].into_iter().for_each(|it| budget.try_reserve(NOW, large(it), 0, HEAP).unwrap());
    assert_eq!(outputs(&mut budget), [Output::ShrinkCache(MIB / 2)]);
    assert!(!budget.is_exhausted(NOW) && budget.try_reserve(NOW, large(1), 0, HEAP).is_err());
    assert_eq!((outputs(&mut budget), budget.cache_len_max()), (Vec::new(), MIB / 2));
}

#[test]
fn a_fragmented_heap_refuses_only_large_claims() {
    let claims = [large(1), Claim::urgent(Purpose::Bodies, MIB)];
    let granted = claims.map(|it| with_answers(0).try_reserve(NOW, it, 0, |_| false).is_ok());
    assert_eq!(granted, [false, true]);
}

#[test]
fn responses_cause_backpressure_until_they_are_held_or_dropped() {
    let mut budget = Budget::new(4 * MIB);
    (0..3).for_each(|it| budget.on_arrival(BufferId(it), 2 * MIB));
    let held = [0, 1].map(|it| budget.hold(BufferId(it), 2 * MIB, Some(Rank::Large), HEAP));
    assert!(held == [true, false] && budget.needs_backpressure());
    budget.release(BufferId(1));
    assert!(!budget.needs_backpressure());
}

#[test]
fn parsing_does_not_wait_for_its_own_body() {
    let granted = [0, 2 * MIB].map(|own_len| {
        let mut budget = with_answers(0);
        budget.resize(Purpose::Bodies, 0, 2 * MIB);
        budget
            .try_reserve(NOW, Claim { own_len, purpose: Purpose::Bodies, ..large(7) }, 0, HEAP)
            .is_ok()
    });
    assert_eq!(granted, [false, true]);
}
