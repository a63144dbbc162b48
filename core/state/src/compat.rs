//! Items of earlier releases that Tribune no longer uses.

#![allow(missing_docs)] // Each note names the item that has the documentation.
#![allow(deprecated)] // They call each other.

use crate::{HealthInstance, Instance, Reader, Status, aggregate};

impl Reader<'_> {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `Reader::keeps`")]
    pub fn keeps_critical(self, it: Instance<'_>) -> bool {
        self.keeps(it, Status::Critical)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.4.0", note = "which instances are kept depends on the lookup")]
    pub fn is_kept(self, it: &HealthInstance<'_>) -> bool {
        let instance = Instance { node: it.node, service: it.service };
        self.keeps(instance, aggregate(it.checks.iter().copied()))
    }

    #[doc(hidden)]
    #[deprecated(since = "0.4.0", note = "which instances are kept depends on the lookup")]
    pub fn keeps(self, it: Instance<'_>, status: Status) -> bool {
        self.mass_failure_keeps(it, status)
            || self.fail_open_condition(&it.service.name) == Some(self.condition(it, status))
    }
}
