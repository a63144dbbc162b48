//! Requests to an issuer, whose answers are JSON.

use std::time::Duration;

use serde_json::Value;
use tribune_api::login::Site;

use crate::fetch::{Request, Response};
use crate::tls::Connector;

#[derive(Debug, Eq, PartialEq)]
pub(super) enum VerifyError {
    /// The credential is invalid. The client may learn why.
    Invalid(String),
    /// The issuer has not answered. The reason is for the operator.
    Issuer(String),
}

impl From<&str> for VerifyError {
    fn from(reason: &str) -> Self {
        Self::Invalid(reason.to_owned())
    }
}

/// A GET request, unless it has a body.
pub(super) struct IssuerRequest {
    request: Request,
    connector: Connector,
    time_max: Duration,
}

impl IssuerRequest {
    pub(super) fn direct(site: &Site) -> Self {
        let (method, url) = ("GET".to_owned(), site.url.clone());
        let request = Request { method, url, body_max: DOCUMENT_LEN_MAX, ..Request::default() };
        Self { request, connector: Connector::trusting(&site.authorities), time_max: FETCH_MAX }
            .header("Accept", "application/json, */*")
    }

    /// Uses the proxy in the environment, if there is one.
    pub(super) fn proxied(site: &Site) -> Self {
        let direct = Self::direct(site);
        Self { connector: direct.connector.with_proxy(), ..direct }
    }

    /// For a request about one user, for which a provider may have to ask its directory.
    pub(super) fn about_user(site: &Site) -> Self {
        Self { time_max: USER_FETCH_MAX, ..Self::proxied(site) }
    }

    pub(super) fn header(mut self, name: &str, value: &str) -> Self {
        self.request.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    pub(super) fn bearer(self, token: &str) -> Self {
        self.header("Authorization", &format!("Bearer {token}"))
    }

    pub(super) fn post(mut self, content_type: &str, body: String) -> Self {
        (self.request.method, self.request.body) = ("POST".to_owned(), body.into());
        self.header("Content-Type", content_type)
    }

    pub(super) async fn send(&self) -> Result<Response, String> {
        let response = self.request.send(&self.connector, self.time_max).await;
        response.map_err(|error| format!("{}: {}", self.request.url, error.reason))
    }

    /// Returns the body of a successful response.
    pub(super) async fn json(self) -> Result<Value, String> {
        let (Response { status, body, .. }, url) = (self.send().await?, &self.request.url);
        if !status.is_success() {
            return Err(format!("{url}: status {status}"));
        }
        body.parse()
            .map_err(|_| format!("{url}: expected JSON of at most {DOCUMENT_LEN_MAX} bytes"))
    }
}

/// The tokens of a user with hundreds of groups take about 100 KiB.
pub(super) const DOCUMENT_LEN_MAX: usize = 1 << 20;

pub(super) const FETCH_MAX: Duration = Duration::from_secs(4);

const USER_FETCH_MAX: Duration = Duration::from_secs(15);
