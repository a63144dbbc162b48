//! The history of the health of services and nodes.

use std::collections::BTreeMap;

use tribune_base::id::Index;
use tribune_base::time::WallTime;
use tribune_state::catalog::{NODE_MAINTENANCE, SERF_HEALTH, SERVICE_MAINTENANCE_PREFIX};
use tribune_state::history::HealthChange;
use tribune_state::{Check, Service, Status};
use tribune_ui::page::CheckRow;
use tribune_ui::{Event, Health, Period};

use super::frame::{check_health, health, reason};
use crate::evaluate::QueryContext;
use crate::sort;

/// A check as a row.
pub(super) fn check_row<'a>(check: &'a Check, cx: &QueryContext<'_>) -> CheckRow<'a> {
    let health = check_health(check);
    let is_off = health == Health::Maintenance;
    CheckRow {
        name: if check.name.is_empty() { &check.id } else { &check.name },
        kind: check.kind_word(),
        health,
        output: if is_off { reason(check) } else { &check.output },
        changed: last_change(check, cx),
    }
}

/// When the status of a check last changed, as far as the history goes back.
pub(crate) fn last_change(check: &Check, cx: &QueryContext<'_>) -> Option<WallTime> {
    let owner = &check.service_name;
    let is_same = |it: &&HealthChange| it.node == check.node && it.check == check.id;
    let last = if owner.is_empty() {
        cx.snapshot.node_history(&check.node).filter(is_same).last().map(|it| it.at)
    } else {
        cx.snapshot.service_history(owner).filter(is_same).last().map(|it| it.at)
    };
    last.or_else(|| cx.snapshot.time_of(check.create))
}

/// The newest of the `changes` and of the registrations of `instances`, the newest first.
pub(super) fn events<'a>(
    changes: &[&'a HealthChange],
    instances: &[&'a Service],
    cx: &QueryContext<'_>,
) -> Vec<Event<'a>> {
    let registrations = instances.iter().filter_map(|it| {
        let (at, health) = (cx.snapshot.time_of(it.create)?, Some(Health::Passing));
        Some(Event { at, health, place: &it.id, check: "registered", output: "" })
    });
    let mut events: Vec<_> =
        changes.iter().rev().map(|it| event(it)).chain(registrations).collect();
    sort::by_key(&mut events, |it| std::cmp::Reverse(it.at));
    events.truncate(EVENTS_MAX);
    events
}

pub(super) fn event(change: &HealthChange) -> Event<'_> {
    let name = if change.name.is_empty() { &*change.check } else { &change.name };
    let (check, output) = match (&*change.check, change.old, change.new) {
        ("", ..) => ("deregistered from", &*change.node),
        (SERF_HEALTH, _, None) => ("left", ""),
        (SERF_HEALTH, _, Some(Status::Critical)) => ("failed", ""),
        (SERF_HEALTH, None, _) => ("joined", ""),
        (SERF_HEALTH, ..) => ("returned", ""),
        (_, _, None) => (name, "removed"),
        _ => (name, change.output.trim_start().lines().next().unwrap_or_default()),
    };
    Event {
        at: change.at,
        health: change.new.map(|it| {
            if is_creation(change) { Health::Starting } else { of_check(&change.check, it) }
        }),
        place: if change.service_id.is_empty() { &change.node } else { &change.service_id },
        check,
        output,
    }
}

/// Like [`periods`], after a passing one for the lifetime of the object. Its oldest row has the index `create`.
pub(super) fn day<'a>(
    create: Option<Index>,
    changes: &[&'a HealthChange],
    failing: impl Iterator<Item = &'a Check>,
    cx: &QueryContext<'_>,
) -> Vec<Period> {
    let mut periods = periods(changes, failing);
    let Some(created) = create.and_then(|it| cx.snapshot.time_of(it)) else { return periods };
    // Instances that are gone have left their changes. Those of nodes can be older than the object.
    let own = changes.iter().filter(|it| !it.service.is_empty());
    let since = own.map(|it| it.at).fold(created, WallTime::min);
    periods.retain(|it| it.end.is_none_or(|end| since < end));
    periods.iter_mut().for_each(|it| it.start = it.start.max(since));
    periods.insert(0, Period { start: since, end: None, health: Health::Passing });
    periods
}

/// The times in which one of several checks did not pass. `failing` are those that do not pass now.
fn periods<'a>(
    changes: &[&'a HealthChange],
    failing: impl Iterator<Item = &'a Check>,
) -> Vec<Period> {
    let mut changes = changes.to_vec();
    sort::by_key(&mut changes, |it| it.at);
    let failing: BTreeMap<_, _> =
        failing.map(|it| ((&*it.node, &*it.id), check_health(it))).collect();
    // The health of each check before its first change, and that after each change.
    let (mut checks, mut after) = (failing.clone(), Vec::new());
    let mut later = failing;
    for change in changes.iter().rev() {
        let key = (&*change.node, &*change.check);
        let health =
            |it: Option<Status>| it.map_or(Health::Passing, |it| of_check(&change.check, it));
        // A check that has never passed has failed.
        let has_started = later.remove(&key).is_some_and(|it| it != Health::Critical);
        later.extend(change.new.map(|_| (key, health(change.new))));
        after.push(if is_creation(change) && has_started {
            Health::Starting
        } else {
            health(change.new)
        });
        checks.insert(key, health(change.old));
    }
    let worst =
        |checks: &BTreeMap<_, Health>| checks.values().copied().max().unwrap_or(Health::Passing);
    let mut periods: Vec<Period> = Vec::new();
    let mut enter = |health, at| {
        let last = periods.last_mut().filter(|it| it.end.is_none());
        if last.as_ref().map_or(Health::Passing, |it| it.health) == health {
            return;
        }
        last.into_iter().for_each(|it| it.end = Some(at));
        if health != Health::Passing {
            periods.push(Period { start: at, end: None, health });
        }
    };
    enter(worst(&checks), Default::default());
    for (change, health) in changes.into_iter().zip(after.into_iter().rev()) {
        checks.insert((&change.node, &change.check), health);
        enter(worst(&checks), change.at);
    }
    periods
}

/// Whether the change adds a check that has no result yet.
fn is_creation(change: &HealthChange) -> bool {
    let is_critical = change.new.is_some_and(|it| of_check(&change.check, it) == Health::Critical);
    change.old.is_none() && is_critical && change.output.is_empty()
}

fn of_check(id: &str, status: Status) -> Health {
    if id == NODE_MAINTENANCE || id.starts_with(SERVICE_MAINTENANCE_PREFIX) {
        return Health::Maintenance;
    }
    health(status)
}

const EVENTS_MAX: usize = 20;

#[test]
fn a_period_lasts_while_one_check_fails() {
    let change = |at, check: &str, old, new| HealthChange {
        at: WallTime(at),
        node: "n1".into(),
        check: check.into(),
        name: String::new(),
        service_id: String::new(),
        service: String::new(),
        old: Some(old),
        new: Some(new),
        output: String::new(),
    };
    let (pass, warn, fail) = (Status::Passing, Status::Warning, Status::Critical);
    let changes = [
        change(10, "a", pass, fail),
        change(20, "b", warn, pass),
        change(30, "a", fail, pass),
        change(40, "b", pass, warn),
    ];
    let found = periods(&changes.iter().collect::<Vec<_>>(), [].into_iter());
    let found: Vec<_> =
        found.iter().map(|it| (it.start.0, it.end.map(|it| it.0), it.health)).collect();
    assert_eq!(
        found,
        [
            (0, Some(10), Health::Warning),
            (10, Some(30), Health::Critical),
            (40, None, Health::Warning)
        ]
    );
}

#[test]
fn a_check_is_starting_until_it_passes_unless_it_never_does() {
    let change = |at, old, new| HealthChange {
        at: WallTime(at),
        node: "n1".into(),
        check: "a".into(),
        name: String::new(),
        service_id: String::new(),
        service: String::new(),
        old,
        new,
        output: String::new(),
    };
    let (pass, fail) = (Some(Status::Passing), Some(Status::Critical));
    let created = change(10, None, fail);
    let check = |output: &str| Check {
        node: "n1".into(),
        id: "a".into(),
        kind: "http".into(),
        status: Status::Critical,
        output: output.into(),
        ..Check::default()
    };
    let cases = [
        (Some(change(20, fail, pass)), None, Health::Starting),
        (Some(change(20, fail, None)), None, Health::Critical),
        (None, Some(check("")), Health::Starting),
        (None, Some(check("refused")), Health::Critical),
    ];
    for (next, failing, want) in cases {
        let found = periods(&Vec::from_iter([&created].into_iter().chain(&next)), failing.iter());
        assert_eq!(
            Vec::from_iter(found.iter().map(|it| it.health)),
            [want],
            "{next:?} {failing:?}"
        );
    }
}
