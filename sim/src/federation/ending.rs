//! What must hold once the faults have ended: the datacenters agree, and their lists of lost changes can be worked off.

use std::collections::BTreeSet;

use bytes::Bytes;
use tribune_api::federation::{LostChange, LostChanges, Repetition, Status};
use tribune_api::http::Method;
use tribune_base::json;
use tribune_base::time::Duration;

use super::operator::Command;
use super::retirement::reinstate;
use super::row::{Row, Rows, read_all};
use super::site::{Site, WRITE_MAX, request, text_of};
use super::{Checked, DATACENTERS};

/// What all datacenters agree on, and what each of them lists.
struct Agreement {
    primary: usize,
    rows: Rows,
    lost: Vec<Vec<LostChange>>,
}

/// Why there is no agreement.
enum Obstacle {
    /// These two datacenters have different epochs with the highest number.
    Split(usize, usize),
    /// All have the same rows, and these lack the registration of this datacenter.
    Unregistered(&'static str),
    Other(String),
}

/// Waits until each server reaches each datacenter with the management token.
pub(super) async fn await_start(site: &Site) -> Checked {
    let end = site.now() + SETTLE_MAX;
    for server in site.plan.all_servers() {
        for (datacenter, name) in DATACENTERS.iter().enumerate() {
            while site.status(server, datacenter).await?.is_none() {
                site.require("FD-6", site.now() < end, || format!("{name} does not start"))?;
                site.sleep(POLL_INTERVAL).await;
            }
        }
    }
    Ok(())
}

/// Judges the history, and applies or discards each lost change.
pub(super) async fn finish(site: &Site) -> Checked {
    let mut agreement = await_agreement(site).await?;
    let lost: Vec<_> = agreement.lost.iter().flatten().collect();
    site.note(|| format!("all have {:?}, and list {lost:?}", agreement.rows));
    site.require("FD-2", lost.is_empty() || site.history.borrow().is_forced(), || {
        format!("without a forced promotion, datacenters list {lost:?}")
    })?;
    let listed: Vec<_> = lost.into_iter().filter_map(Row::of_lost).collect();
    let verdict = site.history.borrow().judge(&agreement.rows, &listed);
    verdict.map_err(|(id, text)| site.violation(id, text))?;
    for datacenter in 0..DATACENTERS.len() {
        if !agreement.lost[datacenter].is_empty() {
            agreement = work_off(site, datacenter, &agreement).await?;
        }
    }
    Ok(())
}

/// Applies or discards the lost changes of a datacenter. Only those that it applies may change a row.
async fn work_off(site: &Site, datacenter: usize, before: &Agreement) -> Checked<Agreement> {
    let (mut expected, mut applied) = (before.rows.clone(), BTreeSet::new());
    for change in &before.lost[datacenter] {
        let is_retirement = change.kind == "datacenter" && change.is_revocation;
        let (at, request) = if site.one_in(3) || is_retirement || !applied.insert(&change.name) {
            site.count("discarded changes");
            let target = format!("/v1/federation/lost/{}", change.id);
            (datacenter, request(Method::Delete, &target, Bytes::new()))
        } else {
            site.count("applied changes");
            match Row::of_lost(change) {
                Some((row, Some(value))) => drop(expected.insert(row, value)),
                Some((row, None)) => drop(expected.remove(&row)),
                None => {}
            }
            let Repetition { method, path, query, body } = &change.repetition;
            let method = if method == "PUT" { Method::Put } else { Method::Delete };
            let body = json::base64_decode(body).expect("the body is in base64");
            (before.primary, request(method, &format!("{path}?{query}"), body.into()))
        };
        let answer = site.change(site.server_in(at), request, WRITE_MAX).await;
        site.require("FD-9", answer.as_ref().is_some_and(|it| it.status == 200), || {
            format!("{change:?} gets {answer:?}")
        })?;
    }
    let after = await_agreement(site).await?;
    let history = site.history.borrow();
    for row in expected.keys().chain(after.rows.keys()) {
        let (wanted, found) = (expected.get(row), after.rows.get(row));
        site.require("FD-9", wanted == found || history.is_open(*row), || {
            format!("{row:?} has {found:?} instead of {wanted:?}")
        })?;
    }
    let (name, rest) = (DATACENTERS[datacenter], &after.lost[datacenter]);
    site.require("FD-9", rest.is_empty(), || format!("{name} still lists {rest:?}"))?;
    Ok(after)
}

/// Waits until all agree. If two sides report that their primaries differ, one promotion must end that.
async fn await_agreement(site: &Site) -> Checked<Agreement> {
    let (mut end, mut has_promoted) = (site.now() + SETTLE_MAX, false);
    loop {
        let problem = match agreement(site).await? {
            Ok(agreement) => return Ok(agreement),
            Err(Obstacle::Split(a, b)) if !has_promoted && all_reach_each_other(site).await? => {
                if reports_split(site, a).await && reports_split(site, b).await {
                    site.count("splits that were reported");
                    Command::new(site.any_datacenter(), true).run(site).await?;
                    (end, has_promoted) = (site.now() + SETTLE_MAX, true);
                }
                format!(
                    "{} and {} differ, and do not both report it",
                    DATACENTERS[a], DATACENTERS[b]
                )
            }
            Err(Obstacle::Split(a, b)) => {
                format!("{} and {} differ", DATACENTERS[a], DATACENTERS[b])
            }
            Err(Obstacle::Unregistered(name)) => {
                site.require("FD-14", site.now() < end, || format!("{name} is no member"))?;
                String::new()
            }
            Err(Obstacle::Other(text)) => text,
        };
        site.require("FD-6", site.now() < end, || problem)?;
        site.sleep(POLL_INTERVAL).await;
    }
}

async fn agreement(site: &Site) -> Checked<Result<Agreement, Obstacle>> {
    let other = |text: &str| Ok(Err(Obstacle::Other(text.to_owned())));
    // A forced promotion can lose a reinstatement.
    if !reinstate(site).await {
        return other("a datacenter stays retired");
    }
    let Some(all) = site.all_statuses().await? else {
        return other("a datacenter does not answer");
    };
    let newest = (0..all.len()).max_by_key(|it| all[*it].epoch).expect("there are datacenters");
    let is_rival = |it: &Status| it.epoch == all[newest].epoch && !it.has_epoch_of(&all[newest]);
    if let Some(rival) = all.iter().position(is_rival) {
        return Ok(Err(Obstacle::Split(rival, newest)));
    }
    let is_equal = |it: &Status| it.is_complete && content(it) == content(&all[0]);
    let primaries: Vec<_> = (0..all.len()).filter(|it| all[*it].is_primary).collect();
    let (&[primary], true) = (&primaries[..], all.iter().all(is_equal)) else {
        return other(&format!("the statuses differ: {all:?}"));
    };
    for record in (0..all.len()).filter_map(|it| site.record(site.server_in(it))) {
        if let Some(name) = DATACENTERS.into_iter().find(|it| record.member(it).is_none()) {
            return Ok(Err(Obstacle::Unregistered(name)));
        }
    }
    let (mut copies, mut lost) = (Vec::new(), Vec::new());
    for datacenter in 0..all.len() {
        let rows = read_all(site, site.server_in(datacenter)).await;
        let Some((rows, changes)) = rows.zip(lost_changes(site, datacenter).await) else {
            return other("a datacenter does not answer");
        };
        copies.push(rows);
        lost.push(changes);
    }
    if copies.iter().any(|it| *it != copies[0]) {
        return other(&format!("the rows differ: {copies:?}"));
    }
    let has_stayed = |later: Vec<Status>| later.iter().all(is_equal);
    if !site.all_statuses().await?.is_some_and(has_stayed) {
        return other("the rows still change");
    }
    Ok(Ok(Agreement { primary, rows: copies.swap_remove(0), lost }))
}

/// What the statuses of datacenters with the same global rows have in common. Without a record, changes have no numbers.
fn content(status: &Status) -> (u64, u64, &[String], &[String]) {
    let copied = if status.epoch == 0 { 0 } else { status.copied };
    (status.epoch, copied, &status.folders, &status.draining)
}

async fn all_reach_each_other(site: &Site) -> Checked<bool> {
    for server in site.plan.all_servers() {
        for datacenter in 0..DATACENTERS.len() {
            if site.status(server, datacenter).await?.is_none() {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

async fn reports_split(site: &Site, datacenter: usize) -> bool {
    for server in site.plan.servers_of(datacenter) {
        let findings = site.get(server, "/v1/operator/diagnose").await;
        if findings.is_some_and(|it| text_of(&it).contains("primaries_differ")) {
            return true;
        }
    }
    false
}

pub(super) async fn lost_changes(site: &Site, datacenter: usize) -> Option<Vec<LostChange>> {
    let (server, mut changes) = (site.server_in(datacenter), Vec::<LostChange>::new());
    loop {
        let after = changes.last().map(|it| format!("?after={}", it.id)).unwrap_or_default();
        let answer = site.get(server, &format!("/v1/federation/lost{after}")).await;
        let answer = answer.filter(|it| it.status == 200)?;
        let list: LostChanges = serde_json::from_slice(&answer.body).expect("the list is JSON");
        changes.extend(list.changes);
        if !list.has_more {
            return Some(changes);
        }
    }
}

/// The WAN pool finds a failed server again within about a minute, and exchanges all tags once a minute.
const SETTLE_MAX: Duration = Duration::from_secs(180);

const POLL_INTERVAL: Duration = Duration::from_millis(500);
