//! The operator retires a datacenter that goes on running, and reinstates it.

use bytes::Bytes;
use tribune_api::federation::Status;
use tribune_api::http::Method;
use tribune_base::time::Duration;
use tribune_state::federation::Standing;

use super::operator::{Command, drain, put};
use super::site::{Retirement, Site, WRITE_MAX, request};
use super::{Checked, DATACENTERS};

/// Retires a secondary for some seconds. It begins only while all have the same primary.
pub(super) async fn retire(site: &Site, primary: usize) -> Checked {
    let Some(all) = site.all_statuses().await? else { return Ok(()) };
    if !all[primary].is_primary || all.iter().any(|it| !it.has_epoch_of(&all[primary])) {
        return Ok(());
    }
    let retired = site.other_datacenter(primary);
    if put(site, primary, &path(DATACENTERS[retired])).await
        && let Some(status) = site.own_status(primary).await?
        && await_retirement(site, retired).await
    {
        site.count("retirements");
        check_exclusion(site, retired, primary, &status).await?;
    }
    let end = site.now() + WAIT_MAX;
    while !reinstate(site).await && site.now() < end {
        site.sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Waits until the other datacenters have the retirement. Returns whether they do.
async fn await_retirement(site: &Site, retired: usize) -> bool {
    let end = site.now() + WAIT_MAX;
    let has_it = |server| site.record(server).is_some_and(|it| it.is_retired(DATACENTERS[retired]));
    while !site.plan.remote_servers(site.server_in(retired)).into_iter().all(has_it) {
        if end <= site.now() {
            return false;
        }
        site.sleep(POLL_INTERVAL).await;
    }
    true
}

/// The others go on without the retired datacenter. `before` is a status of the primary that has the retirement.
async fn check_exclusion(site: &Site, retired: usize, primary: usize, before: &Status) -> Checked {
    let name = DATACENTERS[retired];
    let third = (0..DATACENTERS.len()).find(|it| ![retired, primary].contains(it));
    let third = third.expect("there are three datacenters");
    // A server that has restarted forwards requests before it has read the retirement from its log.
    let retirement = Retirement { datacenter: retired, since: site.now() };
    site.retirement.set((!site.plan.has_faults).then_some(retirement));
    drain(site, primary).await;
    if site.one_in(2) {
        let is_done = Command::new(third, false).run(site).await?;
        site.require("FD-15", is_done || site.plan.has_faults, || {
            format!("the promotion of {} waits for {name}", DATACENTERS[third])
        })?;
    }
    site.pause(4_000).await;
    site.retirement.set(None);
    if let Some(own) = site.own_status(retired).await? {
        // Without a record, the status has an index in place of a number.
        let is_behind = own.epoch == 0 || own.epoch <= before.epoch && own.copied <= before.copied;
        site.require("FD-15", is_behind, || format!("{own:?} has more than {before:?}"))?;
    }
    if site.one_in(4) && Command::new(retired, true).run(site).await? {
        site.count("forced promotions of a retired datacenter");
        site.pause(6_000).await;
        for other in [primary, third] {
            let follows = site.own_status(other).await?.is_some_and(|it| it.primary == name);
            site.require("FD-15", !follows, || format!("{} follows {name}", DATACENTERS[other]))?;
        }
    }
    Ok(())
}

/// Reinstates the retired datacenters in each primary. Returns whether all datacenters run, and none has a retirement.
pub(super) async fn reinstate(site: &Site) -> bool {
    let mut is_done = true;
    for datacenter in 0..DATACENTERS.len() {
        let server = site.server_in(datacenter);
        is_done &= site.runs(server);
        let Some(record) = site.record(server) else { continue };
        for (name, _) in record.standings().filter(|it| it.1 == Standing::Retired) {
            is_done = false;
            if record.is_primary() {
                let request = request(Method::Delete, &path(name), Bytes::new());
                site.change(server, request, WRITE_MAX).await;
            }
        }
    }
    is_done
}

fn path(datacenter: &str) -> String {
    format!("/v1/federation/retire/{datacenter}")
}

const WAIT_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
