//! Items of earlier releases that this one no longer uses.

#![allow(deprecated)]

use tribune_api::endpoint::Route;
use tribune_api::http::Method;
use tribune_base::time::Duration;
use tribune_core::saved_cache::{AGE_MAX, CacheScope};
use tribune_core::shell::RestoredAnswers;

use crate::disk::wal::Wal;
use crate::driver::{Checks, Driver, Storage};
use crate::net::Net;
use crate::observe::meter::Meter;

#[doc(hidden)]
impl Meter {
    #[deprecated(since = "0.3.0", note = "the HTTP server measures its requests itself")]
    pub fn request(&self, method: Method, path: &str, duration: Duration) {
        self.time_request(&Route::of(method, path), method, duration);
    }
}

#[doc(hidden)]
impl<W: Wal, S: Storage, C: Checks, N: Net> Driver<W, S, C, N> {
    #[deprecated(since = "0.4.0", note = "use `Start::cache`")]
    pub fn restore_cache(&mut self, scope: CacheScope, file: Option<&[u8]>) {
        let all = self.agent.restore_cache(scope, file);
        self.restore_answers(RestoredAnswers { all, age_max: AGE_MAX });
    }
}
