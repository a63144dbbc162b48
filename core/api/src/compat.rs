//! Items of earlier releases that looked at a path themselves. The table of endpoints answers their questions now.

#![allow(missing_docs)] // Each note names the item that has the documentation.

use crate::cached::Retraction;
use crate::endpoint::{Priority, Route};
use crate::memory::Rank;
use crate::wire::http::{Method, OwnedRequest, Request, Response};

#[deprecated(since = "0.3.0", note = "use `Properties::may_block`")]
pub fn may_wait(path: &str, query: &str) -> bool {
    Route::of(Method::Get, path).may_block(query)
}

#[deprecated(since = "0.3.0", note = "use `Route::may_be_costly`")]
pub fn may_be_costly(request: &Request<'_>) -> bool {
    request.route().may_be_costly(request)
}

#[deprecated(since = "0.3.0", note = "use `Properties::priority`")]
pub fn is_essential(path: &str) -> bool {
    Route::of(Method::Get, path).priority == Priority::Essential
}

#[deprecated(since = "0.3.0", note = "use `BodyFormat::cost`")]
pub fn cost_of_body(path: &str, len: usize) -> Option<usize> {
    Route::of(Method::Put, path).body.cost(len)
}

#[deprecated(since = "0.3.0", note = "use `BodyFormat::cost_of_parsing`")]
pub fn cost_of_parsing(request: &Request<'_>) -> Option<(Rank, usize)> {
    request.route().body.cost_of_parsing(request)
}

#[deprecated(since = "0.3.0", note = "use `Properties::is_login`")]
pub fn is_login(request: &Request<'_>) -> bool {
    request.route().is_login
}

#[deprecated(since = "0.3.0", note = "use `held::offer_for`")]
pub fn offer(request: &mut OwnedRequest) {
    crate::held::offer_for(&request.route(), request);
}

impl Retraction {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `Retraction::is_possible`")]
    pub fn may_follow(request: &Request<'_>, response: &Response) -> bool {
        Self::is_possible(&request.route(), response)
    }
}

impl Rank {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `Priority::rank`")]
    pub fn of(path: &str, len: usize) -> Self {
        Route::of(Method::Get, path).priority.rank(len)
    }
}
