//! Items of earlier releases that the request path no longer uses.

use tribune_api::endpoint::Route;
use tribune_api::http::Method;
use tribune_base::time::Duration;

use crate::observe::meter::Meter;

#[doc(hidden)]
impl Meter {
    #[deprecated(since = "0.3.0", note = "the HTTP server measures its requests itself")]
    pub fn request(&self, method: Method, path: &str, duration: Duration) {
        self.time_request(&Route::of(method, path), method, duration);
    }
}
