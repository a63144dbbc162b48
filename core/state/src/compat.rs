//! Items of earlier releases that Tribune no longer uses.

#![allow(missing_docs)] // Each note names the item that has the documentation.

use crate::{Instance, Reader, Status};

impl Reader<'_> {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `Reader::keeps`")]
    pub fn keeps_critical(self, it: Instance<'_>) -> bool {
        self.keeps(it, Status::Critical)
    }
}
