//! Reloading: the agent takes over a new version of its configuration.

use std::collections::{BTreeMap, BTreeSet};

use tribune_base::time::Instant;

use super::LocalServices;
use super::restore::with_sidecars;
use crate::definition::{CheckDefinition, ServiceDefinition};
use crate::output::ChangeSeq;
use crate::persist;
use crate::sync::Key;
use crate::table::Origin;

/// The part of a configuration that a running agent can take over.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Reload {
    /// The services of the configuration.
    pub services: Vec<ServiceDefinition>,
    /// The checks that are not part of a service definition. They may refer to a service by its id.
    pub checks: Vec<CheckDefinition>,
    /// Metadata of the node, from the operator.
    pub meta: BTreeMap<String, String>,
    /// Whether to discard the output of all checks.
    pub discard_check_output: bool,
}

impl LocalServices {
    /// Takes over a new configuration. Removes the services and checks that only the old configuration had,
    /// and does not change registrations from requests. Existing checks keep their status and output. If a
    /// definition is refused, the agent reports that and keeps the old registration.
    pub fn reload(&mut self, now: Instant, reload: Reload) -> ChangeSeq {
        let Reload { services, checks, meta, discard_check_output } = reload;
        self.change = ChangeSeq(self.change.0 + 1);
        self.config.discard_check_output = discard_check_output;
        if self.config.meta != meta {
            self.config.meta.clone_from(&meta);
            self.tables.node.meta = Some(meta);
            self.sync.mark(Key::Node, self.change);
        }
        self.remove_unmentioned(&with_sidecars(&services), &checks);
        for service in services {
            let id = service.id().to_owned();
            self.restore_service(now, service, Origin::Config);
            if self.tables.services.get(&id).is_some_and(|it| it.origin == Origin::Config) {
                self.remove_replaced_file(persist::service_path(&id));
            }
        }
        for check in checks {
            let id = check.id().to_owned();
            self.restore_check(now, check, Origin::Config);
            if self.tables.checks.get(&id).is_some_and(|it| it.origin == Origin::Config) {
                self.remove_replaced_file(persist::check_path(&id));
            }
        }
        self.finish(now);
        self.change
    }

    /// Removes the services and checks that only the old configuration had.
    fn remove_unmentioned(&mut self, services: &[ServiceDefinition], checks: &[CheckDefinition]) {
        let mentioned: BTreeSet<_> = services.iter().map(ServiceDefinition::id).collect();
        let unmentioned = |(id, it): (&String, &crate::table::LocalService)| {
            (it.origin == Origin::Config && !mentioned.contains(id.as_str())).then(|| id.clone())
        };
        for id in self.tables.services.iter().filter_map(unmentioned).collect::<Vec<_>>() {
            self.remove_service(&id);
        }
        let mut mentioned: BTreeSet<_> = checks.iter().map(|it| it.id().to_owned()).collect();
        mentioned.extend(services.iter().flat_map(|it| it.named_checks()).map(|it| it.id));
        let unmentioned = |(id, it): (&String, &crate::check::LocalCheck)| {
            (it.origin == Origin::Config && !mentioned.contains(id)).then(|| id.clone())
        };
        for id in self.tables.checks.iter().filter_map(unmentioned).collect::<Vec<_>>() {
            self.remove_check(&id);
        }
    }

    /// Removes the file of an earlier registration from a request, because the configuration now defines its
    /// id. Otherwise the next start would restore it.
    fn remove_replaced_file(&mut self, path: String) {
        self.remove_file(Origin::Api, path);
    }
}
