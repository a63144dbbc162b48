//! The operations of the operator, and the faults beside them.

use bytes::Bytes;
use tribune_api::federation::{Promotion, Report, Step};
use tribune_api::http::Method;
use tribune_base::id::Uuid;
use tribune_base::time::Duration;

use super::clients::result_of;
use super::history::{Span, WriteResult};
use super::plan::Operation;
use super::retirement::retire;
use super::row::FOLDER;
use super::site::{Fault, Site, WRITE_MAX, number_of, request};
use super::{Checked, DATACENTERS, join};
use crate::time::SimTime;

/// One run of `tribune datacenter promote`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Command {
    /// The datacenter of the operator's agent.
    home: usize,
    target: usize,
    may_force: bool,
    /// It is interrupted after this many requests that change something.
    steps_max: usize,
    wait_max: Duration,
}

pub(super) async fn operate(site: &Site) -> Checked {
    site.pause(4_000).await;
    for (done, operation) in site.plan.operations.iter().enumerate() {
        if site.plan.shares_after <= done && !site.is_shared.get() {
            share(site).await?;
            site.pause(4_000).await;
        }
        site.note(|| format!("{operation:?}"));
        let primary = find_primary(site).await?;
        match operation {
            Operation::Promote | Operation::Repeat => promote(site, primary, *operation).await?,
            Operation::Drain => drain(site, primary).await,
            Operation::Retire => retire(site, primary).await?,
            Operation::Restore => restore(site, primary).await?,
            Operation::Disaster => disaster(site, primary).await?,
            Operation::Abort => abort(site, primary).await?,
            Operation::Split => split(site, primary).await?,
        }
        site.pause(4_000).await;
    }
    site.pause(4_000).await;
    site.is_over.set(true);
    Ok(())
}

/// Causes one fault after the other. The loss of a leader causes an election.
pub(super) async fn disturb(site: &Site) -> Checked {
    while site.plan.has_faults && !site.is_over.get() {
        site.pause(6_000).await;
        let datacenter = site.any_datacenter();
        let fault = match site.below(6) {
            0 | 1 => Fault::Cut(datacenter, site.other_datacenter(datacenter)),
            2 => Fault::Isolate(datacenter),
            3 => Fault::PowerOff(datacenter),
            4 => Fault::IsolateServer(site.server_in(datacenter)),
            _ => Fault::CrashServer(site.server_in(datacenter)),
        };
        site.begin(fault);
        site.pause(5_000).await;
        site.end(fault);
    }
    Ok(())
}

/// The primary of the highest epoch that a datacenter reports.
async fn find_primary(site: &Site) -> Checked<usize> {
    let mut newest = (0, 0);
    for datacenter in 0..DATACENTERS.len() {
        if let Some(status) = site.own_status(datacenter).await? {
            newest = newest.max((status.epoch, number_of(&status.primary)));
        }
    }
    Ok(newest.1)
}

/// Tries for some time to get the folder into all datacenters. Before that, its keys would be local ones.
async fn share(site: &Site) -> Checked {
    let end = site.now() + Duration::from_secs(15);
    while site.now() < end {
        let primary = find_primary(site).await?;
        put(site, primary, &format!("/v1/federation/folder/{FOLDER}")).await;
        site.sleep(Duration::from_secs(1)).await;
        let Some(all) = site.all_statuses().await? else { continue };
        if all.iter().all(|it| it.has_epoch_of(&all[0]) && it.is_complete && it.folders == [FOLDER])
        {
            site.is_shared.set(true);
            return Ok(());
        }
    }
    site.require("FD-6", !site.plan.is_calm(), || "the folder does not reach all".to_owned())
}

pub(super) async fn put(site: &Site, datacenter: usize, target: &str) -> bool {
    let request = request(Method::Put, target, Bytes::new());
    let answer = site.change(site.server_in(datacenter), request, STEP_MAX).await;
    answer.is_some_and(|it| it.status == 200)
}

pub(super) async fn drain(site: &Site, primary: usize) {
    let target = format!("/v1/federation/drain/{}", DATACENTERS[site.any_datacenter()]);
    if put(site, primary, &target).await {
        site.count("drains");
    }
    if site.one_in(2) {
        site.pause(2_000).await;
        let request = request(Method::Delete, &target, Bytes::new());
        site.change(site.server_in(primary), request, STEP_MAX).await;
    }
}

async fn promote(site: &Site, primary: usize, operation: Operation) -> Checked {
    let target = site.other_datacenter(primary);
    let command = Command { home: site.any_datacenter(), ..Command::new(target, false) };
    if operation == Operation::Repeat {
        Command { steps_max: 1, ..command }.run(site).await?;
        site.pause(1_000).await;
    }
    let is_done = command.run(site).await?;
    site.require("FD-6", is_done || !site.plan.is_calm(), || format!("{command:?} does not end"))
}

/// Saves a backup, and restores it in the same datacenter. That may have changed its role in between.
async fn restore(site: &Site, primary: usize) -> Checked {
    let datacenter = if site.one_in(2) { primary } else { site.any_datacenter() };
    let Some(backup) = site.backup(site.server_in(datacenter)) else { return Ok(()) };
    site.pause(3_000).await;
    if site.one_in(2) {
        let target =
            if datacenter == primary { site.other_datacenter(primary) } else { datacenter };
        Command::new(target, false).run(site).await?;
    }
    let (server, id) = (site.server_in(datacenter), Uuid(site.new_number().into()));
    let send = async |step: String, body| {
        let request = request(Method::Put, &format!("/v1/snapshot?upload={id}&step={step}"), body);
        result_of(site.change(server, request, WRITE_MAX).await.as_ref())
    };
    for (number, chunk) in backup.to_chunks().into_iter().enumerate() {
        if send(number.to_string(), chunk).await != WriteResult::Acknowledged {
            return Ok(());
        }
    }
    let start = site.now();
    let end = match send("commit&force".to_owned(), Bytes::new()).await {
        WriteResult::Failed => return Ok(()),
        WriteResult::Unknown => SimTime::NEVER,
        WriteResult::Acknowledged => {
            site.count("restores");
            site.now()
        }
    };
    site.history.borrow_mut().restores.push((backup, Span { start, end }));
    Ok(())
}

async fn disaster(site: &Site, primary: usize) -> Checked {
    // One secondary falls behind. The operator may not reach the other one either.
    let behind = site.other_datacenter(primary);
    let fault = if site.one_in(3) { Fault::Isolate(behind) } else { Fault::Cut(primary, behind) };
    site.begin(fault);
    site.pause(3_000).await;
    let loss = if site.one_in(2) { Fault::Isolate(primary) } else { Fault::PowerOff(primary) };
    site.begin(loss);
    // Gossip notices only a long outage.
    site.pause(if site.one_in(12) { 90_000 } else { 2_000 }).await;
    Command::new(site.other_datacenter(primary), true).run(site).await?;
    for fault in [fault, loss] {
        site.pause(3_000).await;
        site.end(fault);
    }
    Ok(())
}

async fn abort(site: &Site, primary: usize) -> Checked {
    let target = site.other_datacenter(primary);
    let reports = Command { home: primary, ..Command::new(target, false) }.reports(site).await?;
    // The link fails between the reports and the handover.
    let cut = if site.one_in(2) { Fault::Cut(primary, target) } else { Fault::Isolate(target) };
    site.begin(cut);
    if let Some((path, query)) = Promotion::new(DATACENTERS[target], false).next(&reports).request()
    {
        put(site, primary, &format!("{path}?{query}")).await;
    }
    site.pause(1_000).await;
    let loss = Fault::Isolate(primary);
    site.begin(loss);
    Command::new(site.other_datacenter(primary), true).run(site).await?;
    for fault in [cut, loss] {
        site.pause(3_000).await;
        site.end(fault);
    }
    Ok(())
}

async fn split(site: &Site, primary: usize) -> Checked {
    let sides = [1, 2].map(|it| (primary + it) % DATACENTERS.len());
    for side in sides {
        site.begin(Fault::Isolate(side));
        site.pause(1_500).await;
    }
    let force = async |side| Command::new(side, true).run(site).await.map(drop);
    join(vec![Box::pin(force(sides[0])), Box::pin(force(sides[1]))]).await?;
    for side in sides {
        site.pause(3_000).await;
        site.end(Fault::Isolate(side));
    }
    Ok(())
}

impl Command {
    /// The command in the datacenter that it promotes.
    pub(super) const fn new(target: usize, may_force: bool) -> Self {
        let wait_max = Duration::from_secs(12);
        Self { home: target, target, may_force, steps_max: usize::MAX, wait_max }
    }

    /// Returns whether the target has become the primary.
    pub(super) async fn run(self, site: &Site) -> Checked<bool> {
        site.note(|| format!("{self:?}"));
        let mut promotion = Promotion::new(DATACENTERS[self.target], self.may_force);
        let (end, mut steps) = (site.now() + self.wait_max, 0);
        while site.now() < end && steps < self.steps_max {
            let step = promotion.next(&self.reports(site).await?);
            match &step {
                Step::Done(_) => {
                    site.count(if self.may_force {
                        "forced promotions"
                    } else {
                        "planned promotions"
                    });
                    return Ok(true);
                }
                Step::NeedsForce { reason, .. } | Step::Refuse(reason) | Step::Wait(reason) => {
                    site.note(|| reason.clone());
                    site.sleep(Duration::from_millis(300)).await;
                }
                Step::TakeOver { at, epoch } if self.may_force => {
                    if at.epoch == 0 {
                        site.count("forced steps before a record");
                    }
                    site.history.borrow_mut().on_force(site.now(), at, *epoch);
                }
                Step::Begin(_) | Step::HandOver { .. } | Step::TakeOver { .. } => {}
            }
            if let Some((path, query)) = step.request() {
                put(site, self.home, &format!("{path}?{query}")).await;
                site.pause(20).await;
                steps += 1;
            }
        }
        Ok(false)
    }

    async fn reports(&self, site: &Site) -> Checked<Vec<Report>> {
        let (server, mut reports) = (site.server_in(self.home), Vec::new());
        let pending: Vec<_> = (0..DATACENTERS.len()).map(|it| site.status(server, it)).collect();
        for (name, status) in DATACENTERS.into_iter().zip(pending) {
            let status = status.await?.ok_or_else(|| "no answer".to_owned());
            reports.push(Report { datacenter: name.to_owned(), status });
        }
        Ok(reports)
    }
}

/// How long the operator waits for the answer to a step.
const STEP_MAX: Duration = Duration::from_secs(3);
