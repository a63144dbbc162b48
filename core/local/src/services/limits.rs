//! The admission of registrations from clients. Those from files are not limited, so that an agent keeps all
//! that it has accepted before.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::Value;
use tribune_state::catalog::copied_len;
use tribune_state::limits::{Exceeded, Limit, Limits};

use super::LocalServices;
use crate::definition::{CheckDefinition, ServiceDefinition};
use crate::memory;
use crate::sync::Key;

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
            limits.check_place(&it.kind, it.mesh.row_at(&it.kind, None).as_deref())?;
            check_texts(it, limits)?;
            for check in &it.checks {
                check_texts(check, limits)?;
            }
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
        let (limits, mut rows) = (&self.config.limits, Vec::new());
        for it in [definition].into_iter().chain(&definition.sidecar(|| 0)) {
            let checks = it.named_checks();
            rows.push((Key::Service(it.id().to_owned()), memory::of_service(it)));
            rows.extend(checks.iter().map(|check| self.memory_of(check, (&it.name, &it.tags))));
            let mut ids: BTreeSet<_> = checks.into_iter().map(|it| it.id).collect();
            if !replace_existing_checks {
                ids.extend(self.tables.check_ids(it.id()).cloned());
            }
            limits.check_copies(ids.len(), it.copied_len())?;
            if !self.tables.services.contains_key(it.id()) {
                limits.check_node(self.tables.services.len() + 1, self.tables.check_count(""))?;
            }
        }
        self.admit_memory(rows)
    }

    /// A registration that takes no more memory than the one that it replaces always fits.
    fn admit_memory(&self, rows: Vec<(Key, usize)>) -> Result<(), Exceeded> {
        let total = self.tables.memory.grown_by(rows).unwrap_or(0);
        Limit::of_memory(self.config.memory_max)
            .check("The services and checks of this agent", total)
    }

    fn memory_of(&self, check: &CheckDefinition, service: (&str, &[String])) -> (Key, usize) {
        let len = memory::of_check(check, check.output_max(self.config.output_max), service);
        (Key::Check(check.id().to_owned()), len)
    }

    /// Checks the definition of a check together with the other checks of its service.
    ///
    /// # Errors
    ///
    /// The first limit that the registration would exceed.
    pub fn admit_check(&self, definition: &CheckDefinition) -> Result<(), Exceeded> {
        let (limits, service) = (&self.config.limits, &definition.service_id);
        limits.check_names([&definition.id, &definition.name])?;
        check_texts(definition, limits)?;
        // The check as it is stored.
        let (mut stored, owner) = (definition.clone(), self.tables.services.get(service));
        stored.id = definition.id().to_owned();
        if let Some(owner) = owner.filter(|_| stored.token.is_empty()) {
            stored.token.clone_from(&owner.definition.token);
        }
        let copied = owner.map(|it| (it.row.name.as_str(), &it.row.tags[..])).unwrap_or_default();
        self.admit_memory(vec![self.memory_of(&stored, copied)])?;
        if self.check(definition.id()).is_some_and(|it| it.service_id == *service) {
            return Ok(());
        }
        let count = self.tables.check_count(service) + 1;
        match owner {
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

/// Checks each text in the stored form of a definition.
fn check_texts(definition: &impl Serialize, limits: &Limits) -> Result<(), Exceeded> {
    fn longest(value: &Value) -> usize {
        match value {
            Value::String(text) => text.len(),
            Value::Array(items) => items.iter().map(longest).max().unwrap_or(0),
            Value::Object(fields) => fields.values().map(longest).max().unwrap_or(0),
            Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        }
    }
    limits.check_text(longest(&serde_json::to_value(definition).unwrap_or_default()))
}
