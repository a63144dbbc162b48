//! Single sign-on in the browser. Its agent makes the requests of [`oidc`], and keeps the client's nonce in a cookie.
//!
//! ```text
//!   sign-in ──> sign-on?method ──> the provider ──> oidc/callback ──> sign-on?code ──> the page in `next`
//! ```

use bytes::Bytes;
use serde_json::{Value, json};
use tribune_base::id::Uuid;
use tribune_base::json::items;
use tribune_base::secret::Secret;
use tribune_state::acl::{ANONYMOUS_SECRET, Body, Kind};
use tribune_ui::form_encoded;
use tribune_ui::user::{self, Provider};

use super::form::Fields;
use super::session::{EXPIRED, PENDING_COOKIE, SIGN_OUT, TOKEN_COOKIE, cookie_value, go_on};
use super::{Session, see_other};
use crate::evaluate::{Answer, QueryContext};
use crate::v1::acl::LOGOUT;
use crate::v1::login::oidc::{self, Callback, ExpectedIssuer};
use crate::wire::error::Error;
use crate::wire::http::{Content, Method, Request, Response};
use crate::wire::json::Raw;

/// A step of single sign-on, which takes one request to the servers.
#[allow(missing_debug_implementations, reason = "it contains secrets")]
pub struct SignOn<'a> {
    session: &'a Session<'a>,
    request: &'a Request<'a>,
    step: Step,
}

enum Step {
    Begin {
        method: String,
        redirect: String,
        nonce: String,
    },
    Finish {
        state: String,
        code: Secret,
    },
    /// Deletes the token, because no other program has it.
    SignOut,
}

impl<'a> SignOn<'a> {
    /// `None`: the request is no such step. An error is the response to a request that needs no server. `referrer` is
    /// the header `Referer`, and `random` must be unpredictable.
    pub fn parse(
        session: &'a Session<'a>,
        request: &'a Request<'a>,
        referrer: &str,
        random: Uuid,
    ) -> Option<Result<Self, Response>> {
        let step = match (request.method, request.path) {
            // Cookies and links are relative to the folder of the sign-in.
            (_, RETURN) => Err(see_other(format!("../sign-on?{}", request.query))),
            (Method::Get, SIGN_ON) => Step::parse(session, request.query, referrer, random)
                .map_err(|it| session.page(request, 400, Some(&it))),
            (Method::Post, SIGN_OUT) if session.cookie.get("oidc").is_some() => Ok(Step::SignOut),
            _ => return None,
        };
        Some(step.map(|step| Self { session, request, step }))
    }

    /// The request to the servers.
    pub fn request(&self) -> Request<'a> {
        let Session { cookie, pending, .. } = self.session;
        let (path, token, body) = match &self.step {
            Step::Begin { method, redirect, nonce } => (
                oidc::AUTH_URL,
                None,
                json!({ "AuthMethod": method, "RedirectURI": redirect, "ClientNonce": nonce }),
            ),
            Step::Finish { state, code } => {
                let body = json!({
                    "AuthMethod": pending.get("method"), "ClientNonce": pending.get("nonce"),
                    "State": state, "Code": code.0,
                });
                (oidc::CALLBACK, None, body)
            }
            Step::SignOut => (LOGOUT, cookie.get("token").map(Secret), json!({})),
        };
        // Without a token, the agent would add its default token.
        let (token, body) = (token.or(Some(ANONYMOUS_SECRET)), body.to_string().into());
        Request { token, remote: self.request.remote, ..Request::new(Method::Post, path, "", body) }
    }

    /// The response for the browser, after the servers' `reply`. `origin` is the header `Origin`.
    pub fn response(&self, reply: &Response, origin: Option<&str>) -> Response {
        let Self { session, request, step } = self;
        let text = String::from_utf8_lossy(&reply.body);
        let body: Value = text.parse().unwrap_or_default();
        let field = |name: &str| body[name].as_str().unwrap_or_default();
        match step {
            Step::SignOut
                if reply.status == 200 || text.contains(&Error::UnknownToken.to_string()) =>
            {
                Response { accessor: reply.accessor, ..session.response(request, None, origin) }
            }
            Step::SignOut => {
                let text = format!(
                    "This browser is signed out, but its token may stay valid until it expires: {text}"
                );
                session.with_cookie(
                    session.page(request, reply.status, Some(&text)),
                    TOKEN_COOKIE,
                    EXPIRED,
                    origin,
                )
            }
            _ if reply.status != 200 => session.page(request, reply.status, Some(&text)),
            Step::Begin { method, redirect, nonce } => {
                // Browsers drop a cookie of more than 4,096 bytes.
                let next =
                    Some(session.next(request)).filter(|it| it.len() <= 1_000).unwrap_or_default();
                let issuer = ExpectedIssuer::of(&body);
                let pending = form_encoded(&[
                    ("issuer", issuer.url),
                    ("requires", if issuer.is_required { "iss" } else { "" }),
                    ("method", method),
                    ("redirect", redirect),
                    ("nonce", nonce),
                    ("next", &next),
                ]);
                let value = format!("{pending}; Max-Age={}", oidc::LIFETIME.as_secs());
                session.with_cookie(
                    see_other(field("AuthURL").to_owned()),
                    PENDING_COOKIE,
                    &value,
                    Some(redirect),
                )
            }
            Step::Finish { .. } => {
                let value = cookie_value(Secret(field("SecretID")), &body) + "&oidc=1";
                session.with_cookie(
                    go_on(&session.next(request)),
                    TOKEN_COOKIE,
                    &value,
                    session.pending.get("redirect"),
                )
            }
        }
    }
}

impl Step {
    fn parse(
        session: &Session<'_>,
        query: &str,
        referrer: &str,
        random: Uuid,
    ) -> Result<Self, String> {
        let (parameters, nonce) = (Fields::parse(query), session.pending.get("nonce"));
        if let Some(method) = parameters.get("method") {
            let redirect = redirect_uri(referrer).ok_or(NO_REFERRER)?;
            // Logins in other tabs stay valid.
            let nonce = nonce.map_or_else(|| random.to_string(), str::to_owned);
            return Ok(Self::Begin { method: method.to_owned(), redirect, nonce });
        }
        nonce.ok_or("This browser has begun no sign-in at this address in the last ten minutes. Sign in again.")?;
        let issuer = ExpectedIssuer {
            url: session.pending.get("issuer").unwrap_or_default(),
            is_required: session.pending.get("requires") == Some("iss"),
        };
        let Callback { state, code } = issuer.callback(query);
        Ok(Self::Finish { state, code: code? })
    }
}

impl Session<'_> {
    /// If `response` is the page of the sign-in: the request for the auth methods that it offers.
    pub fn list_providers(response: &Response) -> Option<Request<'static>> {
        let request = Request::new(Method::Get, METHODS, "stale", Bytes::new());
        (response.content == Content::Html)
            .then_some(Request { token: Some(ANONYMOUS_SECRET), ..request })
    }

    /// Adds the auth methods in the reply to that request to the page.
    pub fn offer_providers(&self, request: &Request<'_>, reply: &Response, page: &mut Response) {
        let list: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
        let providers = Vec::from_iter(items(&list).iter().filter_map(|it| {
            let method = it["Name"].as_str()?;
            Some(Provider {
                method,
                label: it["DisplayName"].as_str().filter(|it| !it.is_empty()).unwrap_or(method),
            })
        }));
        let error = String::from_utf8_lossy(&reply.body);
        let providers = if reply.status == 200 { Ok(&*providers) } else { Err(&*error) };
        page.body =
            user::offer(&String::from_utf8_lossy(&page.body), &self.next(request), providers)
                .into();
    }
}

/// The names of the auth methods of the type `oidc`. They need no permission.
pub(super) fn methods(cx: &QueryContext<'_>) -> Answer {
    let rows = cx.snapshot.snapshot().all().acl_rows_of(Kind::AuthMethod);
    let mut names = Vec::from_iter(rows.filter_map(|row| {
        let Body::AuthMethod(method) = &row.body else { return None };
        method.is_oidc().then_some((&row.name, &method.display_name))
    }));
    names.sort();
    let list: Value = names.iter().map(|it| json!({ "Name": it.0, "DisplayName": it.1 })).collect();
    cx.json(&Raw(list.to_string())).into()
}

/// The address to which the provider sends the browser back, from that of the page with the link. Behind a proxy, no
/// other header has the scheme, the host and the path that the browser uses.
fn redirect_uri(referrer: &str) -> Option<String> {
    let (root, page) = referrer.split('?').next()?.rsplit_once('/')?;
    Session::handles(&format!("/ui/{page}")).then(|| format!("{root}/oidc/callback"))
}

pub(super) const SIGN_ON: &str = "/ui/sign-on";
pub(super) const RETURN: &str = "/ui/oidc/callback";
pub(super) const METHODS: &str = "/v1/internal/ui/oidc-auth-methods";

const NO_REFERRER: &str =
    "Begin the sign-in on this page. The browser must send the header Referer.";
