//! The clients of each datacenter. They stop when the operator has done all operations.

use std::collections::BTreeSet;

use bytes::Bytes;
use tribune_api::federation::Status;
use tribune_api::http::{Method, OwnedRequest};
use tribune_base::time::Duration;

use super::history::{Before, Read, ReadKind, Span, Write, WriteResult};
use super::row::{FOLDER, Found, Row, Value, operation};
use super::site::{Site, WRITE_MAX, number_of, request, text_of};
use super::{Checked, DATACENTERS, ending};
use crate::time::SimTime;
use crate::turmoil::client::Answer;

/// A write in preparation.
struct Attempt<'a> {
    site: &'a Site,
    /// The datacenter of the client.
    home: usize,
    /// The datacenter that it asks, with `?dc=` if that is another one, and a server there.
    target: usize,
    server: usize,
    /// The status of the target before the read.
    status: Status,
    row: Row,
    found: Found,
    read: Span,
}

/// Writes and deletes keys: alone or in a transaction, with or without `cas`.
pub(super) async fn write_keys(site: &Site, home: usize) -> Checked {
    while !site.is_over.get() {
        site.pause(1_200).await;
        // The keys in use move on, so that some are written again after a fault, and some are not.
        let key = site.now().since(SimTime(0)).as_secs() / 2 + site.below(5) as u64;
        if !site.is_shared.get() {
            continue;
        }
        let Some(attempt) = Attempt::prepare(site, home, Row::Key(key)).await? else { continue };
        let new_value = || (!site.one_in(4)).then(|| site.new_number());
        let (value, found) = (new_value(), attempt.found);
        // To delete a missing key succeeds with each index.
        let cas = (site.one_in(3) && value.is_some()).then_some(found.index);
        if site.one_in(5) {
            let other = (key + 1, new_value());
            let body = [operation(key, value, cas), operation(other.0, other.1, None)];
            let body = serde_json::to_vec(&body).expect("operations are JSON");
            let request = request(Method::Put, "/v1/txn", body.into());
            let write = attempt.write(request, value, cas.is_some()).await?;
            record(site, Row::Key(other.0), Write { value: other.1, before: None, ..write });
        } else {
            attempt.write(Row::Key(key).write(value, cas), value, cas.is_some()).await?;
        }
    }
    Ok(())
}

/// Changes a key that fills a page. A copy that has fallen behind then needs another page for the later changes.
pub(super) async fn write_large_key(site: &Site) -> Checked {
    while site.plan.has_large_key && !site.is_over.get() {
        site.pause(3_000).await;
        if !site.is_shared.get() {
            continue;
        }
        let mut value = site.new_number().to_string().into_bytes();
        value.resize(512 << 10, b' ');
        let request = request(Method::Put, &format!("/v1/kv/{FOLDER}large"), value.into());
        let answer = site.change(site.server_in(site.any_datacenter()), request, WRITE_MAX).await;
        if result_of(answer.as_ref()) == WriteResult::Acknowledged {
            site.count("writes that fill a page");
        }
    }
    Ok(())
}

/// Creates tokens, and revokes some of them later.
pub(super) async fn write_tokens(site: &Site, home: usize) -> Checked {
    // Each with whether all datacenters have had it in one epoch.
    let mut created: Vec<(u64, bool)> = Vec::new();
    while site.plan.has_acl && !site.is_over.get() {
        site.pause(1_500).await;
        if site.below(4) < created.len() {
            let (number, is_everywhere) = created.swap_remove(site.below(created.len()));
            let row = Row::Token(number);
            let Some(attempt) = Attempt::prepare(site, home, row).await? else { continue };
            attempt.write(row.write(None, None), None, false).await?;
            site.history.borrow_mut().revoked.extend(is_everywhere.then_some(number));
        } else {
            let number = site.new_number();
            let row = Row::Token(number);
            let Some(attempt) = Attempt::prepare(site, home, row).await? else { continue };
            let write = attempt.write(row.write(Some(number), None), Some(number), false).await?;
            if write.result == WriteResult::Acknowledged {
                site.pause(600).await;
                created.push((number, is_everywhere(site, row, &attempt.status).await?));
            }
        }
    }
    Ok(())
}

/// Whether all datacenters have a token, and still have the epoch of this status from before its creation.
async fn is_everywhere(site: &Site, token: Row, before: &Status) -> Checked<bool> {
    for datacenter in 0..DATACENTERS.len() {
        if token.read(site, site.server_in(datacenter)).await.is_none_or(|it| it.value.is_none()) {
            return Ok(false);
        }
    }
    let statuses = site.all_statuses().await?;
    Ok(statuses.is_some_and(|all| all.iter().all(|it| it.has_epoch_of(before) && it.is_complete)))
}

/// Tries the tokens that were revoked last. One that this datacenter has refused may work again only if it lists that.
pub(super) async fn use_revoked_tokens(site: &Site, home: usize) -> Checked {
    let mut refused = BTreeSet::new();
    while site.plan.has_acl && !site.is_over.get() {
        site.pause(800).await;
        let newest = site.history.borrow().revoked.iter().rev().nth(site.below(6)).copied();
        let Some(token) = newest.map(Row::Token) else { continue };
        let works = async || Some(token.read(site, site.server_in(home)).await?.value.is_some());
        match works().await {
            Some(false) => drop(refused.insert(token)),
            Some(true) if refused.remove(&token) => {
                let Some(lost) = ending::lost_changes(site, home).await else { continue };
                let is_listed = lost.iter().any(|it| Row::of_lost(it) == Some((token, None)));
                // Another revocation removes the entry.
                let has_reason = is_listed || works().await != Some(true);
                site.require("FD-5", has_reason, || {
                    format!("{token:?} works again in {}, which lists {lost:?}", DATACENTERS[home])
                })?;
                site.count("revoked tokens that have returned");
            }
            Some(true) | None => {}
        }
    }
    Ok(())
}

/// Tries to get a management token without having one.
pub(super) async fn bootstrap(site: &Site) -> Checked {
    while site.plan.has_acl && !site.is_over.get() {
        site.pause(3_000).await;
        let server = site.server_in(site.any_datacenter());
        let request = request(Method::Put, "/v1/acl/bootstrap", Bytes::new());
        let answer = site.read(server, OwnedRequest { token: None, ..request }).await;
        site.require("FD-8", answer.is_none_or(|it| it.status != 200), || {
            format!("a second bootstrap succeeds at {}", site.plan.name(server))
        })?;
    }
    Ok(())
}

impl<'a> Attempt<'a> {
    /// Chooses a datacenter, and reads the row there. `None`: it does not answer.
    async fn prepare(site: &'a Site, home: usize, row: Row) -> Checked<Option<Self>> {
        let Some(mut status) = site.own_status(home).await? else { return Ok(None) };
        let target = if site.one_in(2) { number_of(&status.primary) } else { home };
        if target != home {
            let Some(other) = site.own_status(target).await? else { return Ok(None) };
            status = other;
        }
        let (server, start) = (site.server_in(target), site.now());
        let Some(found) = row.read(site, server).await else { return Ok(None) };
        let read = Span { start, end: site.now() };
        Ok(Some(Self { site, home, target, server, status, row, found, read }))
    }

    /// Sends the request that gives the row this value, reads it again, and records all of that.
    async fn write(&self, mut request: OwnedRequest, value: Value, is_cas: bool) -> Checked<Write> {
        let Self { site, row, found, target, .. } = *self;
        let mut server = self.server;
        if target != self.home {
            server = site.server_in(self.home);
            request = request.for_next(&format!("dc={}", DATACENTERS[target]));
        }
        site.note(|| format!("{row:?} in {}: {:?} to {value:?}", DATACENTERS[target], found.value));
        let (start, retirement) = (site.now(), site.retirement.get());
        let answer = site.change(server, request, WRITE_MAX).await;
        let result = result_of(answer.as_ref());
        let is_retired = retirement == site.retirement.get()
            && retirement.is_some_and(|it| it.datacenter == self.home);
        site.require("FD-15", !is_retired || result != WriteResult::Acknowledged, || {
            format!("{} is retired, and has written {row:?}", DATACENTERS[self.home])
        })?;
        let end = if result == WriteResult::Unknown { SimTime::NEVER } else { site.now() };
        let mut write = Write { value, span: Span { start, end }, result, before: None };
        let observe = |value, span, kind| {
            site.history.borrow_mut().reads.push(Read { row, value, span, kind });
        };
        if result == WriteResult::Acknowledged {
            site.count(if self.status.is_primary {
                "writes in the primary"
            } else {
                "writes elsewhere"
            });
            if is_cas {
                site.count("writes with cas");
                observe(found.value, write.span, ReadKind::Cas);
            }
            // Without a record, a write does not wait for its copy.
            let has_waited = self.status.epoch != 0 && end.since(start) < COPY_MAX;
            if has_waited && let Some(own) = row.read(site, self.server).await {
                observe(own.value, Span { start: end, end: site.now() }, ReadKind::Own(start));
            }
        }
        let is_answered = answer.as_ref().is_some_and(|it| [200, 409].contains(&it.status));
        site.require("FD-13", is_answered || !site.plan.is_calm(), || {
            format!("without a fault, a write of {row:?} gets {answer:?}")
        })?;
        let has_stayed = |it: Status| it.is_primary && it.has_epoch_of(&self.status);
        if self.status.is_primary && site.own_status(target).await?.is_some_and(has_stayed) {
            let epoch = (self.status.epoch, target);
            let before = Before { value: found.value, start: self.read.start, epoch };
            write.before = (result == WriteResult::Acknowledged).then_some(before);
            observe(found.value, self.read, ReadKind::Primary);
        } else {
            observe(found.value, self.read, ReadKind::Copy);
        }
        record(site, row, write.clone());
        Ok(write)
    }
}

fn record(site: &Site, row: Row, write: Write) {
    site.history.borrow_mut().writes.entry(row).or_default().push(write);
}

/// An error says if its write may have taken effect.
pub(super) fn result_of(answer: Option<&Answer>) -> WriteResult {
    let Some(answer) = answer else { return WriteResult::Unknown };
    let text = text_of(answer);
    if answer.status == 200 && text.trim() != "false" {
        WriteResult::Acknowledged
    } else if text.contains("may still take effect") || text.contains("has taken effect") {
        WriteResult::Unknown
    } else {
        WriteResult::Failed
    }
}

/// A write is acknowledged after this time, although the copy in its datacenter lacks it.
const COPY_MAX: Duration = Duration::from_secs(2);
