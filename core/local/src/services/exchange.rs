//! The exchange of rows with the catalog.

use std::collections::{BTreeMap, BTreeSet};

use tribune_base::time::Instant;
use tribune_state::{
    Check, Command, Deregistration, Outcome, Reason, Refusal, Registration, Service,
};

use super::LocalServices;
use crate::output::{CatalogRows, Event, Output, SyncFailed, SyncId};
use crate::sync::{self, Differences, Key, Step};

impl LocalServices {
    /// Handles the rows that [`Output::ReadCatalog`] has requested.
    pub fn catalog_read(&mut self, now: Instant, id: SyncId, catalog: &CatalogRows) {
        let Differences { name_taken, keys, tags } = sync::compare(&self.local_rows(), catalog);
        self.sync.read(now, id, &self.config, !name_taken);
        for (service, tags) in tags {
            self.adopt_tags(&service, tags);
        }
        let differing: BTreeSet<_> = keys.iter().collect();
        self.sync.forget_refusals(|it| !differing.contains(it));
        let spared = self.spared_rows(catalog);
        for key in keys.into_iter().filter(|it| !spared.contains(it)) {
            match &key {
                Key::Service(id) if !self.tables.services.contains_key(id) => {
                    self.event(Event::ServiceForgotten { service: id.clone() });
                }
                Key::Check(id) if !self.tables.checks.contains_key(id) => {
                    self.event(Event::CheckForgotten { check: id.clone() });
                }
                Key::Node | Key::Service(_) | Key::Check(_) | Key::Health(_) => {}
            }
            self.sync.mark(key, self.change);
        }
        self.finish(now);
    }

    /// Whether a comparison with these rows would change the catalog.
    pub fn differs_from(&self, catalog: &CatalogRows) -> bool {
        !sync::compare(&self.local_rows(), catalog).keys.is_empty()
    }

    /// Describes each row that the servers refuse, and gives their reason.
    pub fn refusals(&self) -> impl ExactSizeIterator<Item = (String, &str)> {
        self.sync.refused().iter().map(|(key, reason)| (name(key), reason.as_str()))
    }

    /// The services of which the servers refuse a row, or whose node they refuse, each with the reason.
    pub fn refused_services(&self) -> impl Iterator<Item = (&Service, &str)> {
        let refused = self.sync.refused();
        let mut reasons = BTreeMap::new();
        for (key, reason) in refused {
            let service = match key {
                Key::Node => None,
                Key::Service(id) => Some(id),
                Key::Check(id) | Key::Health(id) => self.check(id).map(|it| &it.service_id),
            };
            if let Some(service) = service {
                reasons.entry(service).or_insert(reason);
            }
        }
        self.services().filter_map(move |it| {
            let reason = reasons.get(&it.id).copied().or_else(|| refused.get(&Key::Node))?;
            Some((it, reason.as_str()))
        })
    }

    /// Handles the outcomes of an [`Output::Sync`], one for each command, or the failure of an
    /// [`Output::Sync`] or [`Output::ReadCatalog`].
    pub fn synced(&mut self, now: Instant, id: SyncId, result: Result<Vec<Outcome>, SyncFailed>) {
        match result {
            Ok(outcomes) => self.on_written(now, id, outcomes),
            Err(SyncFailed) => {
                let retry_after = self.sync.failed(now, id, &self.config);
                self.event(Event::SyncFailed { retry_after });
            }
        }
        self.finish(now);
    }

    /// Starts the next exchange with the catalog, if it is due and none is in progress.
    pub(super) fn start_exchange(&mut self, now: Instant) {
        match self.sync.next(now) {
            None => {}
            Some(Step::Read(id)) => self.outputs.push_back(Output::ReadCatalog { id }),
            Some(Step::Write(id)) => {
                let (commands, keys) = self.commands().into_iter().unzip();
                self.sync.sending(keys);
                self.outputs.push_back(Output::Sync { id, commands });
            }
        }
    }

    fn on_written(&mut self, now: Instant, id: SyncId, outcomes: Vec<Outcome>) {
        let sent = self.sync.written(id);
        assert!(sent.len() == outcomes.len(), "{} outcomes for {id:?}", outcomes.len());
        let results = sent.into_iter().zip(outcomes);
        for (keys, outcome) in results.filter(|it| !matches!(it.0[..], [Key::Health(_)])) {
            self.on_container_synced(now, &keys, outcome.as_ref().err().map(|it| it.text.as_str()));
            match outcome {
                Ok(_) => {
                    self.sync.forget_refusals(|it| keys.contains(it));
                    // The name belongs to this node now. The catalog may have rows of the former owner, so
                    // compare all rows soon.
                    if !self.sync.owns_name() {
                        self.sync.compare_soon(now);
                    }
                }
                Err(refusal) => self.on_refused(now, &keys, refusal),
            }
        }
    }

    fn on_refused(&mut self, now: Instant, keys: &[Key], refusal: Refusal) {
        if refusal.reason == Reason::NameReserved {
            self.sync.set_name_taken(now);
        }
        for key in keys {
            if let Key::Check(id) = key
                && self.sync.owns_name()
                && self.check(id).is_some_and(|it| !it.is_of_node())
            {
                self.sync.mark(Key::Health(id.clone()), self.change);
            }
        }
        if self.sync.refuse(now, keys, &refusal.text, &self.config) {
            let what = keys.iter().map(name).collect::<Vec<_>>().join(", ");
            self.event(Event::SyncRefused { what, reason: refusal.text });
        }
    }

    /// The commands to commit, with the keys of the rows in each.
    ///
    /// A service and its checks are in one command, because a service without its checks would be healthy.
    /// Each registration contains the id of the node, so that the catalog refuses it if the name belongs to
    /// another node.
    fn commands(&self) -> Vec<(Command, Vec<Key>)> {
        let dirty = self.sync.dirty();
        if !self.sync.owns_name() {
            return vec![(Command::from(self.registration()), vec![Key::Node])];
        }
        let node =
            dirty.contains_key(&Key::Node).then(|| (self.registration().into(), vec![Key::Node]));
        let services = self.dirty_services().into_iter().map(|it| self.register(it));
        // Registrations come before deregistrations, so that a service which gets another id is always in
        // the catalog.
        let deregistrations = dirty
            .keys()
            .filter_map(|key| Some((self.deregistration(key)?.into(), vec![key.clone()])));
        node.into_iter()
            .chain(services)
            .chain(
                dirty
                    .keys()
                    .filter_map(|key| Some((self.health_update(key)?.into(), vec![key.clone()]))),
            )
            .chain(deregistrations)
            .take(self.config.sync_batch_max)
            .collect()
    }

    /// The ids of the services with rows to register. The empty id stands for the node.
    fn dirty_services(&self) -> BTreeSet<&str> {
        let services = self.sync.dirty().keys().filter_map(|key| match key {
            Key::Node | Key::Health(_) => None,
            Key::Service(id) => self.tables.services.contains_key(id).then_some(id.as_str()),
            Key::Check(id) => self.tables.checks.get(id).map(|it| it.row.service_id.as_str()),
        });
        services.collect()
    }

    /// The registration of a service and its changed checks, or of the node's checks if `service` is empty.
    fn register(&self, service: &str) -> (Command, Vec<Key>) {
        let dirty = self.sync.dirty();
        let mut registration = self.registration();
        let mut keys = Vec::new();
        if let Some(local) = self.tables.services.get(service) {
            let key = Key::Service(service.to_owned());
            let changed = dirty.contains_key(&key);
            // Include an unchanged service, because the catalog may have lost it. But if the catalog may
            // change its tags, this row may be older.
            if changed || !local.row.enable_tag_override {
                registration.services.push(local.row.clone());
            }
            if changed {
                keys.push(key);
            }
        }
        for id in self.tables.check_ids(service) {
            let key = Key::Check(id.clone());
            if dirty.contains_key(&key) {
                registration.checks.extend(self.sent_check(id));
                keys.push(key);
            }
        }
        (Command::from(registration), keys)
    }

    /// The registration for a [`Key::Health`].
    fn health_update(&self, key: &Key) -> Option<Registration> {
        let Key::Health(id) = key else { return None };
        Some(Registration { checks: Vec::from_iter(self.sent_check(id)), ..self.registration() })
    }

    /// The row of a check, without the tags that the catalog takes from its service.
    fn sent_check(&self, id: &str) -> Option<Check> {
        Some(Check { service_tags: Vec::new(), ..self.check(id)?.clone() })
    }

    /// The registration of the node without services and checks.
    fn registration(&self) -> Registration {
        self.tables.node.clone().into()
    }

    /// The deregistration of the row of `key`, if the agent no longer has that row.
    fn deregistration(&self, key: &Key) -> Option<Deregistration> {
        let node = self.config.node.clone();
        match key {
            Key::Node | Key::Health(_) => None,
            Key::Service(id) => (!self.tables.services.contains_key(id)).then(|| Deregistration {
                node,
                service_id: id.clone(),
                ..Deregistration::default()
            }),
            Key::Check(id) => (!self.tables.checks.contains_key(id)).then(|| Deregistration {
                node,
                check_id: id.clone(),
                ..Deregistration::default()
            }),
        }
    }

    fn local_rows(&self) -> sync::LocalRows<'_> {
        sync::LocalRows {
            node: &self.tables.node,
            services: self.tables.services.iter().map(|(id, it)| (id.as_str(), &it.row)).collect(),
            checks: self
                .tables
                .checks
                .iter()
                .map(|(id, it)| (id.as_str(), (&it.row, it.deferred.is_some())))
                .collect(),
        }
    }

    fn adopt_tags(&mut self, id: &str, tags: Vec<String>) {
        let service =
            self.tables.services.get_mut(id).expect("the comparison has found the service");
        // A change of the agent that the catalog does not have yet takes precedence.
        if !service.is_restored && self.sync.dirty().contains_key(&Key::Service(id.to_owned())) {
            return;
        }
        service.row.tags = tags;
        self.tables.refresh_checks_of(id);
        self.event(Event::TagsAdopted { service: id.to_owned() });
    }
}

/// Describes a row, for events.
fn name(key: &Key) -> String {
    match key {
        Key::Node => "node".into(),
        Key::Service(id) => format!("service {id:?}"),
        Key::Check(id) | Key::Health(id) => format!("check {id:?}"),
    }
}
