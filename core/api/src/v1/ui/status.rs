//! The first page, and the same as JSON.

use tribune_acl::Resource;
use tribune_base::id::Index;
use tribune_state::kv::Entry;
use tribune_ui::page::{self, ChangedKey, DatacenterStatus, StatusLine};
use tribune_ui::{HaltedRollout, Health, Section};

use super::frame::frame;
use super::{LeaderView, Place, html, rollouts, see_other};
use crate::delivery;
use crate::evaluate::QueryContext;
use crate::v1::diagnosis::Severity;
use crate::v1::diagnosis::status::{Fact, Problem, Sources, Status};
use crate::v1::federation;
use crate::wire::error::Error;
use crate::wire::http::Response;

pub(super) fn page(place: Place, view: &LeaderView, cx: &QueryContext<'_>) -> Response {
    let (mut frame, rollouts) = (frame(place, Section::Status, cx), rollouts::halted(cx));
    let Some(status) = Status::new(sources(view, &rollouts, cx)) else {
        let usable =
            frame.sections().find(|it| ![Section::Status, Section::Datacenters].contains(it));
        return see_other(frame.links.section(usable.unwrap_or(Section::Services)));
    };
    // Other pages have notes about these.
    frame.mass_failures.clear();
    frame.failing_open.clear();
    let problem = |Problem { finding, details }: &Problem| StatusLine {
        health: health(finding.severity),
        title: finding.problem.clone(),
        text: finding.advice.clone(),
        link: details.link(&frame.links),
    };
    let fact = |Fact { name, text, details }| StatusLine {
        health: Health::Passing,
        title: name.to_owned(),
        text,
        link: details.link(&frame.links),
    };
    let known = cx.coordinates.datacenter_names(cx.context);
    let page = page::Status {
        absent: federation::Status::of(&view.snapshot, cx.context, view.time).absent(&known),
        all_is_well: status.severity().is_none().then(|| status.headline()),
        problems: status.problems.iter().map(problem).collect(),
        omitted: status.omitted,
        facts: status.facts().into_iter().map(fact).collect(),
        keys: changed_keys(cx),
        own: own_row(&status, view, cx),
        frame,
    };
    html(200, tribune_ui::render(&page))
}

fn own_row(status: &Status<'_>, view: &LeaderView, cx: &QueryContext<'_>) -> DatacenterStatus {
    let mut row = DatacenterStatus {
        health: status.severity().map_or(Health::Passing, health),
        role: None,
        epoch: None,
        leader: None,
        lag: None,
        headline: status.headline().to_owned(),
    };
    if !cx.snapshot.permissions().reads_all(&[Resource::Operator]) {
        return row;
    }
    let place = federation::Status::of(&view.snapshot, cx.context, view.time);
    row.role = Some(place.role_and_standing());
    row.epoch = Some(place.epoch);
    row.leader = Some(status.leader().unwrap_or("none").to_owned());
    row.lag = Some(place.lag());
    if let Some(problem) = place.missing_copy().filter(|_| status.severity().is_none()) {
        (row.health, row.headline) = (Health::Warning, problem);
    }
    row
}

pub(super) fn json(view: &LeaderView, cx: &QueryContext<'_>, pretty: bool) -> Response {
    let rollouts = rollouts::halted(cx);
    match Status::new(sources(view, &rollouts, cx)) {
        Some(status) => status.json(&changed_keys(cx)).response(pretty),
        None => Error::Denied(
            "the status needs a token that may read nodes, keys or operator".to_owned(),
        )
        .into(),
    }
}

fn sources<'a>(
    view: &'a LeaderView,
    rollouts: &'a [HaltedRollout],
    cx: &QueryContext<'a>,
) -> Sources<'a> {
    Sources {
        now: view.time,
        rows: cx.snapshot,
        context: cx.context,
        diagnosis: &view.diagnosis,
        servers: &view.health,
        leads: view.clock.is_some(),
        rollouts,
    }
}

const fn health(severity: Severity) -> Health {
    match severity {
        Severity::Critical => Health::Critical,
        Severity::Warning => Health::Warning,
        Severity::Notice => Health::Starting,
    }
}

/// The keys that were written or deleted last. Locks and the reports of instances are no changes of configuration.
fn changed_keys<'a>(cx: &QueryContext<'a>) -> Vec<ChangedKey<'a>> {
    let mut keys = Vec::<ChangedKey<'_>>::new();
    for change in cx.snapshot.snapshot().kv_changes().back_to(Index(0)).take(CHANGES_MAX) {
        let (key, Some(rows)) = (change.key(), change.rows(cx.snapshot)) else { continue };
        let is_locked = rows.into_iter().flatten().any(|it: &Entry| it.session().is_some())
            || key.ends_with(b"/.lock");
        let is_new = keys.iter().all(|it| it.key != key);
        if is_new
            && !is_locked
            && !str::from_utf8(key).is_ok_and(delivery::is_reserved)
            && cx.listable(key).is_some()
        {
            let (index, at) = (change.at, cx.snapshot.time_of(change.at));
            keys.push(ChangedKey { key, index, at, is_deleted: rows[1].is_none() });
        }
        if keys.len() == KEYS_MAX {
            break;
        }
    }
    keys
}

const KEYS_MAX: usize = 5;

/// How many changes are searched for them.
const CHANGES_MAX: usize = 50_000;
