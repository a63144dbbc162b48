//! Registers the services of containers, and keeps them over a restart of the agent.
//!
//! Each service has a check `container:<service id>` with the state of its container. A container never replaces
//! a service of a request, of a file or of another container that runs.

use std::collections::{BTreeMap, BTreeSet};

use tribune_base::bug;
use tribune_base::time::Instant;
use tribune_state::Status;

use super::LocalServices;
use crate::check::{CheckSource, LocalCheck, truncate};
use crate::container::engine::Report;
use crate::container::{Container, Containers, Notice, Summary, Verdict};
use crate::definition::{CheckDefinition, ServiceDefinition};
use crate::output::{CatalogRows, ChangeSeq, CheckOutcome, Event, Output};
use crate::persist::{self, ContainerService};
use crate::sync::Key;
use crate::table::Origin;

/// The containers, and the services that are registered for them.
#[derive(Debug)]
pub(super) struct Registrar {
    containers: Containers,
    /// The services of each container. A request may have removed or replaced one since.
    held: BTreeMap<String, Vec<ServiceDefinition>>,
    /// The container that has registered a service last.
    holders: BTreeMap<String, String>,
    /// The health of each container, as the files of its services have it.
    verdicts: BTreeMap<String, Verdict>,
    /// The containers that wait for the id of another one.
    blocked: BTreeSet<String>,
    /// The problems of each container that has any.
    problems: BTreeMap<String, Vec<String>>,
    /// Why the servers have refused a service.
    refusals: BTreeMap<String, String>,
    /// The error of the engine that was logged last.
    reported: Option<String>,
    /// Whether a comparison with the catalog has spared rows, because not all containers were known.
    has_spared: bool,
}

impl Registrar {
    pub(super) fn new(config: &crate::Config, now: Instant) -> Option<Self> {
        Some(Self {
            containers: Containers::new(
                config.containers.clone()?,
                &config.node,
                &config.address,
                now,
            ),
            held: BTreeMap::new(),
            holders: BTreeMap::new(),
            verdicts: BTreeMap::new(),
            blocked: BTreeSet::new(),
            problems: BTreeMap::new(),
            refusals: BTreeMap::new(),
            reported: None,
            has_spared: false,
        })
    }

    pub(super) fn poll_timeout(&self) -> Instant {
        self.containers.poll_timeout()
    }

    fn problems_of(&self, id: &str) -> impl Iterator<Item = &str> {
        let refusals =
            self.held.get(id).into_iter().flatten().filter_map(|it| self.refusals.get(&it.id));
        self.problems.get(id).into_iter().flatten().chain(refusals).map(String::as_str)
    }

    fn name_of<'a>(&'a self, id: &'a str) -> &'a str {
        self.containers.get(id).and_then(Container::inspection).map_or(id, |it| &it.name)
    }
}

impl LocalServices {
    /// Handles what the engine has said after an [`Output::Engine`].
    pub fn on_engine(&mut self, now: Instant, report: Report) {
        self.update_containers(now, |it| it.containers.handle(now, report));
        self.finish(now);
    }

    /// The running and the crashed containers. `None`: this agent registers no containers.
    pub fn containers(&self) -> Option<Vec<Summary<'_>>> {
        let registrar = self.registrar.as_ref()?;
        let all = registrar.containers.iter().map(|(id, container)| {
            let held = registrar.held.get(id).into_iter().flatten().map(|it| it.id.as_str());
            Summary {
                id,
                name: container.inspection().map_or("", |it| &it.name),
                image: container.inspection().map_or("", |it| &it.image),
                state: container.condition().map_or("unknown", |it| it.0),
                services: held.filter(|it| self.holder(registrar, it) == Some(id)).collect(),
                problems: registrar.problems_of(id).collect(),
            }
        });
        Some(all.collect())
    }

    /// Why the engine is unreachable, if this agent registers containers.
    pub fn engine_error(&self) -> Option<&str> {
        self.registrar.as_ref()?.containers.error()
    }

    pub(super) fn handle_container_timeout(&mut self, now: Instant) {
        if self.registrar.as_ref().is_some_and(|it| it.poll_timeout() <= now) {
            self.update_containers(now, |it| it.containers.handle_timeout(now));
        }
    }

    /// The servers have accepted or refused rows.
    pub(super) fn on_container_synced(
        &mut self,
        now: Instant,
        keys: &[Key],
        refusal: Option<&str>,
    ) {
        let service = match keys.first().filter(|_| self.registrar.is_some()) {
            Some(Key::Service(id)) => self.tables.services.get(id),
            Some(Key::Check(id)) => {
                self.check(id).and_then(|it| self.tables.services.get(&it.service_id))
            }
            Some(Key::Node | Key::Health(_)) | None => None,
        };
        let Some(id) =
            service.filter(|it| it.origin == Origin::Container).map(|it| it.row.id.clone())
        else {
            return;
        };
        self.update_containers(now, |it| match refusal {
            Some(why) => {
                _ = it
                    .refusals
                    .insert(id.clone(), format!("the servers refuse the service {id:?}: {why}"));
            }
            None => _ = it.refusals.remove(&id),
        });
    }

    /// The rows of the catalog that may belong to containers which are not inspected yet. The agent can have
    /// crashed before it saved them.
    pub(super) fn spared_rows(&mut self, catalog: &CatalogRows) -> BTreeSet<Key> {
        let Some(registrar) = self.registrar.as_mut().filter(|it| !it.containers.is_complete())
        else {
            return BTreeSet::new();
        };
        let is_unknown = |id: &&String| !id.is_empty() && !self.tables.services.contains_key(*id);
        let own = catalog.checks.iter().filter(|it| it.kind == KIND).map(|it| &it.service_id);
        let services: BTreeSet<_> = own.filter(is_unknown).collect();
        registrar.has_spared |= !services.is_empty();
        let checks = catalog.checks.iter().filter(|it| services.contains(&it.service_id));
        let checks = checks.map(|it| Key::Check(it.id.clone()));
        checks.chain(services.iter().map(|it| Key::Service((*it).clone()))).collect()
    }

    /// Registers a service from before the restart. Returns `false` if its file is of no more use.
    pub(super) fn restore_container(&mut self, now: Instant, saved: ContainerService) -> bool {
        let ContainerService { container, boot_id, service, verdict } = saved;
        let id = service.id.clone();
        if self.tables.services.contains_key(&id) || bug!(E05) {
            return false;
        }
        let Some(mut registrar) =
            self.registrar.take_if(|it| it.containers.config().boot_id == boot_id)
        else {
            self.pending_tokens
                .insert(Key::Service(id.clone()), (String::new(), Origin::Container));
            self.sync.mark(Key::Service(id), self.change);
            return false;
        };
        let is_restored = self.put_container_service(now, &service).is_ok();
        if is_restored {
            registrar.containers.remember(&container, verdict);
            registrar.verdicts.extend(verdict.map(|it| (container.clone(), it)));
            registrar.holders.insert(id, container.clone());
            registrar.held.entry(container).or_default().push(service);
        }
        self.registrar = Some(registrar);
        is_restored
    }

    /// Removes the checks and the file of a container's service, which a request or a file is about to replace.
    pub(super) fn release_container_service(&mut self, id: &str) {
        if self.tables.services.get(id).is_some_and(|it| it.origin == Origin::Container) {
            self.remove_container_checks(id, &[]);
            self.save_container_file(id, None);
        }
    }

    pub(super) fn save_container_file(
        &mut self,
        service: &str,
        content: Option<&ContainerService>,
    ) {
        if self.config.persist {
            self.files.write(
                self.change,
                persist::container_path(service),
                content.map(persist::container),
            );
        }
    }

    fn save_container_service(
        &mut self,
        registrar: &Registrar,
        id: &str,
        service: &ServiceDefinition,
    ) {
        let saved = ContainerService {
            container: id.to_owned(),
            boot_id: registrar.containers.config().boot_id.clone(),
            service: service.clone(),
            verdict: registrar.containers.get(id).and_then(Container::verdict),
        };
        self.save_container_file(&service.id, Some(&saved));
    }

    /// Applies `change`, and then makes the tables agree with the containers.
    fn update_containers(&mut self, now: Instant, change: impl FnOnce(&mut Registrar)) {
        let Some(mut registrar) = self.registrar.take() else { return };
        change(&mut registrar);
        self.change = ChangeSeq(self.change.0 + 1);
        self.outputs
            .extend(std::iter::from_fn(|| registrar.containers.poll_request()).map(Output::Engine));
        let changed = registrar.containers.take_changed();
        for id in &changed {
            self.update_container(now, &mut registrar, id);
        }
        if !changed.is_empty() {
            for id in std::mem::take(&mut registrar.blocked) {
                self.update_container(now, &mut registrar, &id);
            }
        }
        if registrar.reported.as_deref() != registrar.containers.error() {
            registrar.reported = registrar.containers.error().map(str::to_owned);
            self.event(Event::Container(
                registrar.reported.clone().map_or(Notice::Reachable, Notice::Unreachable),
            ));
        }
        if registrar.has_spared && registrar.containers.is_complete() {
            registrar.has_spared = false;
            self.sync.compare_soon(now);
        }
        self.show_problems(now, &registrar);
        self.registrar = Some(registrar);
    }

    fn update_container(&mut self, now: Instant, registrar: &mut Registrar, id: &str) {
        let mut old = registrar.held.remove(id).unwrap_or_default();
        let container = registrar.containers.get(id);
        let condition = container.and_then(Container::condition);
        let verdict = container.and_then(Container::verdict);
        let offer = container.filter(|it| it.is_alive()).and_then(Container::offer).cloned();
        let mut problems = offer.as_ref().map(|it| it.problems.clone()).unwrap_or_default();
        let mut new = Vec::new();
        if let Some(offer) = offer {
            for service in offer.services {
                match self.claim(now, registrar, id, &service, old.contains(&service)) {
                    Ok(()) => new.push(service),
                    Err(why) => problems.push(why),
                }
            }
        } else if container.is_some() {
            // A crashed container keeps its services, and gets no new ones.
            new = old
                .extract_if(.., |it| self.holder(registrar, &it.id).is_some_and(|it| it == id))
                .collect();
        }
        for service in old.iter().filter(|old| new.iter().all(|it| it.id != old.id)) {
            if self.holder(registrar, &service.id).is_some_and(|it| it == id) {
                self.remove_service(&service.id);
            }
            if registrar.holders.get(&service.id).is_some_and(|it| it == id) {
                registrar.holders.remove(&service.id);
                registrar.refusals.remove(&service.id);
            }
        }
        if registrar.verdicts.remove(id) != verdict {
            for it in &new {
                self.save_container_service(registrar, id, it);
            }
        }
        registrar.verdicts.extend(verdict.map(|it| (id.to_owned(), it)));
        if let Some((_, outcome)) = condition {
            new.iter().for_each(|it| self.set_container_status(now, &it.id, &outcome));
        }
        let known = registrar.problems.remove(id).unwrap_or_default();
        for problem in problems.iter().filter(|it| !known.contains(it)) {
            let container = registrar.name_of(id).to_owned();
            self.event(Event::Container(Notice::Problem { container, problem: problem.clone() }));
        }
        registrar.problems.extend((!problems.is_empty()).then(|| (id.to_owned(), problems)));
        registrar.held.extend((!new.is_empty()).then(|| (id.to_owned(), new)));
    }

    /// Registers a service for the container `id`, or says why that is not possible.
    fn claim(
        &mut self,
        now: Instant,
        registrar: &mut Registrar,
        id: &str,
        service: &ServiceDefinition,
        is_unchanged: bool,
    ) -> Result<(), String> {
        let holder = self.holder(registrar, &service.id).cloned();
        let is_own = holder.as_ref().is_some_and(|it| it == id);
        let taken = |by: &str| Err(format!("the id {:?} belongs to {by}", service.id));
        match holder {
            Some(other)
                if !is_own && registrar.containers.get(&other).is_some_and(Container::is_alive) =>
            {
                registrar.blocked.insert(id.to_owned());
                return taken(&format!("the container {}", registrar.name_of(&other)));
            }
            Some(_) => {}
            None if self.tables.services.contains_key(&service.id) => {
                return taken("a service of a request or a file");
            }
            None if check_ids(service).iter().any(|it| self.tables.checks.contains_key(it)) => {
                return taken("a check");
            }
            None => {}
        }
        self.put_container_service(now, service)
            .map_err(|why| format!("the service {:?}: {why}", service.id))?;
        if !(is_own && is_unchanged) {
            registrar.holders.insert(service.id.clone(), id.to_owned());
            self.save_container_service(registrar, id, service);
            self.event(Event::Container(Notice::Registered {
                container: registrar.name_of(id).to_owned(),
                service: service.id.clone(),
            }));
        }
        Ok(())
    }

    /// The container whose service has this id now.
    fn holder<'a>(&self, registrar: &'a Registrar, service: &str) -> Option<&'a String> {
        self.tables.services.get(service).filter(|it| it.origin == Origin::Container)?;
        registrar.holders.get(service)
    }

    fn put_container_service(
        &mut self,
        now: Instant,
        service: &ServiceDefinition,
    ) -> Result<(), String> {
        let admitted = service
            .check_limits(&self.config.limits)
            .and_then(|()| self.admit_service(service, false));
        admitted.map_err(|it| it.to_string())?;
        self.add_service(now, service.clone(), Origin::Container, false)
            .map_err(|it| it.to_string())?;
        let ids = check_ids(service);
        self.remove_container_checks(&service.id, &ids);
        if !self.tables.checks.contains_key(&ids[0]) {
            self.put_container_check(now, &ids[0], "Container", &service.id);
        }
        Ok(())
    }

    fn put_container_check(&mut self, now: Instant, id: &str, name: &str, service: &str) {
        let (id, name, service_id) = (id.to_owned(), name.to_owned(), service.to_owned());
        let definition = CheckDefinition { id, name, service_id, ..CheckDefinition::default() };
        let mut check = LocalCheck {
            row: self.row(&definition, KIND),
            definition,
            origin: Origin::Container,
            source: CheckSource::Container,
            output_max: self.config.output_max,
            deregister_after: None,
            critical_since: None,
            deferred: None,
            timer: None,
        };
        check.set_status(now, if service.is_empty() { Status::Passing } else { Status::Critical });
        self.insert_check(check);
    }

    /// Removes the checks that a container has given to a service, except for those in `kept`.
    fn remove_container_checks(&mut self, service: &str, kept: &[String]) {
        let is_obsolete = |id: &&String| {
            self.tables.checks[*id].origin == Origin::Container && !kept.contains(id)
        };
        for id in self.tables.check_ids(service).filter(is_obsolete).cloned().collect::<Vec<_>>() {
            self.remove_check(&id);
        }
    }

    fn set_container_status(&mut self, now: Instant, service: &str, outcome: &CheckOutcome) {
        let id = own_check_id(service);
        let Some(check) = self.tables.checks.get(&id).filter(|it| it.origin == Origin::Container)
        else {
            return;
        };
        let has_started = check.row.status != Status::Passing && outcome.status == Status::Passing;
        let output = truncate(&outcome.output, check.output_max);
        self.observe(now, &id, CheckOutcome { status: outcome.status, output });
        if has_started {
            for id in self.tables.check_ids(service).cloned().collect::<Vec<_>>() {
                if let Some(LocalCheck { source: CheckSource::Probe(probe), .. }) =
                    self.tables.checks.get_mut(&id)
                {
                    probe.hasten(now);
                    self.schedule(&id);
                }
            }
        }
    }

    /// Shows all problems in a check of the node, and so on its page. The check passes, because it would otherwise
    /// take all services of the node out of DNS.
    fn show_problems(&mut self, now: Instant, registrar: &Registrar) {
        let refused = registrar.refusals.keys().filter_map(|it| registrar.holders.get(it));
        let ids: BTreeSet<_> = registrar.problems.keys().chain(refused).take(SHOWN_MAX).collect();
        let lines = ids.into_iter().flat_map(|id| {
            registrar.problems_of(id).map(|it| format!("{}: {it}", registrar.name_of(id)))
        });
        let lines: Vec<_> =
            registrar.containers.error().map(str::to_owned).into_iter().chain(lines).collect();
        let output = truncate(&lines.join("\n"), self.config.output_max);
        match self.tables.checks.get(PROBLEMS) {
            Some(it) if it.origin != Origin::Container || it.row.output == output => {}
            Some(_) if lines.is_empty() => self.remove_check(PROBLEMS),
            None if lines.is_empty() => {}
            Some(_) | None => {
                self.put_container_check(now, PROBLEMS, "Problems of containers", "");
                self.tables
                    .checks
                    .entry(PROBLEMS.to_owned())
                    .and_modify(|it| it.row.output = output);
            }
        }
    }
}

fn own_check_id(service: &str) -> String {
    format!("container:{service}")
}

/// The ids of the checks of a container's service. That of the container comes first.
fn check_ids(service: &ServiceDefinition) -> Vec<String> {
    [own_check_id(&service.id)]
        .into_iter()
        .chain(service.named_checks().into_iter().map(|it| it.id))
        .collect()
}

/// The type of a container's own check in the catalog.
const KIND: &str = "container";

/// The id of the node's check that lists problems.
const PROBLEMS: &str = "containers";

/// The maximum number of containers in that list.
const SHOWN_MAX: usize = 20;
