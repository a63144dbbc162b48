//! The stored answers for `?cached`, and the requests that wait for their refresh.
//!
//! VW-5: a client agent does not pass on a failure of its servers while it has an earlier answer.

use std::collections::BTreeMap;

use tribune_api::acl::DownPolicy;
use tribune_api::cached::Key;
use tribune_api::error::Outcome;
use tribune_api::http::{OwnedRequest, Response};
use tribune_base::time::{Duration, Instant};
use tribune_core::RequestId;
use tribune_core::fallback::{CachedRead, Plan, Served, Store, StoreLookup, Verdict};
use tribune_core::rpc::Request;

use super::attempt::InProgress;
use super::{Host, HostEvent, Sender, World};

#[derive(Debug, Default)]
pub(super) struct Fallback {
    pub(super) store: Store<Key>,
    /// By the id under which their requests wait.
    lookups: BTreeMap<RequestId, Lookup>,
    /// The key and the beginning of each refresh, by the id of the lookup that has begun it.
    refreshes: BTreeMap<RequestId, (Key, Instant)>,
}

#[derive(Debug)]
struct Lookup {
    machine: StoreLookup<Key>,
    /// The request that gets a new answer.
    refresh: OwnedRequest,
}

impl Host {
    pub(super) fn change_store(&mut self, change: impl FnOnce(&mut Store<Key>)) {
        change(&mut self.shell.fallback.store);
        self.shell.memory.set_cache_len(self.shell.fallback.store.memory_len());
    }

    pub(super) fn record(&mut self, key: &Key, asked: Instant, verdict: Verdict, new: &Response) {
        let len_max = self.shell.memory.cache_len_max();
        self.change_store(|it| it.record(key, asked, verdict, new, len_max));
    }
}

impl World {
    /// Serves a client's request that may have the parameter `cached`.
    pub(super) fn serve_cached(
        &mut self,
        n: usize,
        sender: Sender,
        mut it: InProgress,
        request: &OwnedRequest,
    ) {
        let (view, borrowed) = (self.hosts[n].view(), request.as_request());
        let read = CachedRead::new(&borrowed, "", &view).expect("there is no header");
        let shell = &self.hosts[n].shell;
        let lookup = it.exchange.look_up(&read, &shell.fallback.store, shell.now);
        match lookup.expect("there is no header") {
            Some(machine) => {
                let refresh =
                    OwnedRequest { query: read.request().query.into(), ..request.clone() };
                self.plan_lookup(n, sender, it, Lookup { machine, refresh });
            }
            None => self.drive(n, sender, it, None),
        }
    }

    fn plan_lookup(&mut self, n: usize, sender: Sender, it: InProgress, lookup: Lookup) {
        let (view, id) = (self.hosts[n].view(), self.hosts[n].suspend(sender, it));
        let (now, key) = (self.hosts[n].shell.now, lookup.machine.key.clone());
        let fallback = &mut self.hosts[n].shell.fallback;
        let is_refreshing = fallback.refreshes.values().any(|it| it.0 == key);
        let (timeout, refresh) =
            match lookup.machine.plan(&mut fallback.store, &view, now, is_refreshing) {
                Plan::Use(earlier) => {
                    return self.end_lookup(n, id, Served::Earlier(earlier, None));
                }
                Plan::Join(timeout) => (Some(timeout), None),
                Plan::Ask(timeout) => (timeout, Some(lookup.refresh.clone())),
            };
        fallback.lookups.insert(id, lookup);
        if let Some(timeout) = timeout {
            // The clock of the host may be slow.
            self.schedule(
                n,
                self.now + timeout + Duration::from_millis(1),
                HostEvent::LookupDue(id),
            );
        }
        if let Some(request) = refresh {
            self.hosts[n].shell.fallback.refreshes.insert(id, (key, now));
            self.serve(n, Sender::Refresh(id), Request::Http(request), None);
        }
    }

    /// The time of a lookup has passed, or the refresh that it has joined has ended.
    pub(super) fn on_lookup_due(&mut self, n: usize, id: RequestId) {
        let (view, now) = (self.hosts[n].view(), self.hosts[n].shell.now);
        let Fallback { store, lookups, refreshes } = &mut self.hosts[n].shell.fallback;
        if refreshes.contains_key(&id) {
            if let Some(earlier) =
                lookups.get(&id).and_then(|it| it.machine.on_timeout(store, &view, now))
            {
                self.end_lookup(n, id, Served::Earlier(earlier, None));
            }
        } else if let Some(lookup) = lookups.remove(&id)
            && let Some((sender, it)) = self.hosts[n].resume(id)
        {
            self.plan_lookup(n, sender, it, lookup);
        }
    }

    /// The refresh of the lookup `id` has its response.
    pub(super) fn on_refreshed(&mut self, n: usize, id: RequestId, response: Response) {
        let host = &mut self.hosts[n];
        let (view, now) = (host.view(), host.shell.now);
        let (key, asked) = host.shell.fallback.refreshes.remove(&id).expect("it has begun");
        let verdict = Verdict::of_http(&key, &response, true);
        host.record(&key, asked, verdict, &response);
        let Fallback { store, lookups, refreshes } = &mut host.shell.fallback;
        let joined = lookups.iter().filter(|it| it.1.machine.key == key).map(|it| *it.0);
        let joined = Vec::from_iter(joined.filter(|it| *it != id && !refreshes.contains_key(it)));
        if let Some(lookup) = lookups.get(&id) {
            let may_repeat = store.contains(&key)
                && !view.is_server
                && view.context.acl.down_policy != DownPolicy::Deny;
            let served = lookup.machine.on_response(store, &view, now, verdict, response);
            let fails = matches!(&served, Served::New(it) if it.outcome() == Outcome::Failed);
            self.oracles.of(n).report.require(!(fails && may_repeat), "VW-5", || {
                format!("host {} has an earlier answer, but responds with {served:?}", n + 1)
            });
            self.end_lookup(n, id, served);
        }
        for id in joined {
            self.schedule(n, self.now, HostEvent::LookupDue(id));
        }
    }

    fn end_lookup(&mut self, n: usize, id: RequestId, served: Served) {
        if matches!(served, Served::Earlier(..)) {
            self.access.checks.count(("VW-5", "stored answers"));
        }
        let host = &mut self.hosts[n];
        host.shell.fallback.lookups.remove(&id);
        if let Some((sender, mut it)) = host.resume(id) {
            host.with_snapshot(|snapshot| it.exchange.on_served(served, true, snapshot));
            self.drive(n, sender, it, Some(id));
        }
    }
}
