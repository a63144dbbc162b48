//! What clients reach: the listeners of HTTP and DNS, and all that answers their requests.

pub mod cache;
pub mod dns;
mod execute;
pub(crate) mod forwarded;
mod held;
pub mod http;
pub mod login;
pub mod protection;
pub(crate) mod room;
pub(crate) mod turns;
pub(crate) mod workers;

/// What the edge keeps between requests.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    pub(crate) answers: cache::AnswerCache,
    pub(crate) responses: http::cached::ResponseCache,
    pub(crate) downloads: crate::backup::download::Downloads,
    last_answers: std::sync::Mutex<tribune_core::request::dns::LastAnswers>,
    pub(crate) http_turns: turns::Turns,
    dns_turns: turns::Turns,
    spare_lists: http::spare::SpareLists,
    lists: held::HeldLists,
    pub(crate) logins: login::Verifier,
}
