//! The admission of registrations from clients. Those from files are not limited, so that an agent keeps all
//! that it has accepted before.

use std::collections::BTreeSet;

use tribune_state::catalog::copied_len;
use tribune_state::limits::{Exceeded, Limits};

use super::LocalServices;
use super::restore::id_of;
use crate::definition::{CheckDefinition, ServiceDefinition};

impl ServiceDefinition {
    /// Checks the service and its sidecar. Call this before any function that names their checks.
    ///
    /// # Errors
    ///
    /// The first limit that the definition exceeds.
    pub fn check_limits(&self, limits: &Limits) -> Result<(), Exceeded> {
        for it in [self].into_iter().chain(&self.sidecar(|| 0)) {
            let addresses = it.tagged_addresses.values().map(|it| &it.address);
            limits.check_names([&it.id, &it.name, &it.address].into_iter().chain(addresses))?;
            limits.check_names(it.checks.iter().flat_map(|it| [&it.id, &it.name]))?;
            limits.check_copies(it.checks.len(), it.copied_len())?;
        }
        Ok(())
    }

    fn copied_len(&self) -> usize {
        copied_len(&[self.id(), &self.name, &self.token], &self.tags)
    }
}

impl LocalServices {
    /// Checks a valid definition together with the checks that its service would keep.
    ///
    /// # Errors
    ///
    /// The first limit that the registration would exceed.
    pub fn admit_service(
        &self,
        definition: &ServiceDefinition,
        replace_existing_checks: bool,
    ) -> Result<(), Exceeded> {
        let limits = &self.config.limits;
        for it in [definition].into_iter().chain(&definition.sidecar(|| 0)) {
            let mut ids: BTreeSet<_> = it.named_checks().into_iter().map(|it| it.id).collect();
            if !replace_existing_checks {
                ids.extend(self.tables.check_ids(it.id()).cloned());
            }
            limits.check_copies(ids.len(), it.copied_len())?;
            if !self.tables.services.contains_key(it.id()) {
                limits.check_node(self.tables.services.len() + 1, self.tables.check_count(""))?;
            }
        }
        Ok(())
    }

    /// Checks the definition of a check together with the other checks of its service.
    ///
    /// # Errors
    ///
    /// The first limit that the registration would exceed.
    pub fn admit_check(&self, definition: &CheckDefinition) -> Result<(), Exceeded> {
        let (limits, service) = (&self.config.limits, &definition.service_id);
        limits.check_names([&definition.id, &definition.name])?;
        if self.check(id_of(definition)).is_some_and(|it| it.service_id == *service) {
            return Ok(());
        }
        let count = self.tables.check_count(service) + 1;
        match self.tables.services.get(service) {
            Some(it) => {
                let texts = [service.as_str(), &it.row.name, &it.definition.token];
                limits.check_copies(count, copied_len(&texts, &it.row.tags))
            }
            None => {
                limits.check_copies(count, copied_len(&[], &[]))?;
                limits.check_node(self.tables.services.len(), count)
            }
        }
    }
}
