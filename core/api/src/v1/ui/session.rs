//! Sign-in and sign-out. The agent of the browser handles both, and keeps no state: the token is in a cookie.

use bytes::Bytes;
use serde_json::Value;
use tribune_base::secret::Secret;
use tribune_ui::user::{self, User};
use tribune_ui::{Links, form_encoded, segment};

use super::form::Fields;
use super::sign_on::{RETURN, SIGN_ON};
use super::{Path, html, see_other};
use crate::endpoint::{BodyFormat, Kind, Properties};
use crate::wire::error::Error;
use crate::wire::http::{Content, Method, Request, Response};

/// The sign-in of a browser at the agents of one datacenter.
#[allow(missing_debug_implementations, reason = "it contains a secret")]
pub struct Session<'a> {
    pub(super) datacenter: &'a str,
    /// The content of the cookie.
    pub(super) cookie: Fields<'a>,
    /// The content of the cookie of a single sign-on that has begun.
    pub(super) pending: Fields<'a>,
}

impl<'a> Session<'a> {
    /// Finds the cookies in the values of the header `Cookie`.
    pub fn new(datacenter: &'a str, headers: impl Iterator<Item = &'a [u8]>) -> Self {
        let cookies = headers.flat_map(|it| it.split(|it| *it == b';'));
        let cookies = Vec::from_iter(
            cookies.filter_map(|it| str::from_utf8(it).ok()?.trim().split_once('=')),
        );
        let [cookie, pending] = [TOKEN_COOKIE, PENDING_COOKIE].map(|prefix| {
            let name = cookie_name(prefix, datacenter);
            let mut values = cookies.iter().filter(|it| it.0 == name).map(|it| it.1);
            // A page on another port of the host may have planted one of two.
            Fields::parse(values.next().filter(|_| values.next().is_none()).unwrap_or_default())
        });
        Self { datacenter, cookie, pending }
    }

    /// Whether this is a path of the sign-in or the sign-out.
    pub fn handles(path: &str) -> bool {
        [SIGN_IN, SIGN_OUT, SIGN_ON, RETURN].contains(&path)
    }

    /// The token of a request below `/ui/`. That of a sign-in is in its form, so the limits for unknown tokens and
    /// the audit log apply to it.
    pub fn token(&self, path: &str, body: &[u8]) -> Option<Secret> {
        let form = str::from_utf8(body).ok().filter(|_| path == SIGN_IN).map(Fields::parse);
        let fields = if Self::handles(path) { form.as_ref()? } else { &self.cookie };
        fields.get("token").map(str::trim).filter(|it| !it.is_empty()).map(|it| Secret(it).owned())
    }

    /// For a sign-in: the request with which a server checks the token.
    pub fn check<'r>(request: &Request<'r>) -> Option<Request<'r>> {
        let is_sign_in = request.method == Method::Post && request.path == SIGN_IN;
        // Operators must also be able to sign in while there is no leader.
        let (method, path, query) = (Method::Get, "/v1/acl/token/self", "stale");
        request.token.filter(|_| is_sign_in).map(|_| Request {
            method,
            path,
            query,
            body: Bytes::new(),
            ..request.clone()
        })
    }

    /// The response to a request that the session [handles](Self::handles). `checked` is the response to
    /// [`check`](Self::check), and `origin` the header `Origin`.
    pub fn response(
        &self,
        request: &Request<'_>,
        checked: Option<Response>,
        origin: Option<&str>,
    ) -> Response {
        let next = self.next(request);
        let (value, next) = match checked.zip(request.token) {
            Some((checked, token)) if checked.status == 200 => (
                cookie_value(token, &serde_json::from_slice(&checked.body).unwrap_or_default()),
                &*next,
            ),
            Some((checked, _)) => {
                let text = String::from_utf8_lossy(&checked.body);
                return self.page(request, checked.status, Some(reword(&text)));
            }
            None if request.method == Method::Post && request.path == SIGN_OUT => {
                let next = if next.is_empty() { "sign-in" } else { &next };
                // A form of another site comes without the cookie, and must not remove it.
                if self.cookie.get("token").is_none() {
                    return go_on(next);
                }
                (EXPIRED.to_owned(), next)
            }
            None => return self.page(request, 200, None),
        };
        self.with_cookie(go_on(next), TOKEN_COOKIE, &value, origin)
    }

    /// The page of the sign-in.
    pub(super) fn page(&self, request: &Request<'_>, status: u16, error: Option<&str>) -> Response {
        html(status, user::sign_in(self.datacenter, &self.next(request), error))
    }

    /// The URL below the root to which the user returns after the sign-in.
    pub(super) fn next(&self, request: &Request<'_>) -> String {
        let parameters = Fields::parse(request.query);
        let is_back = request.path == SIGN_ON && parameters.get("method").is_none();
        let next = if is_back { self.pending.get("next") } else { parameters.get("next") };
        next.filter(|it| it.bytes().all(|it| it.is_ascii_graphic())).unwrap_or_default().to_owned()
    }

    /// A proxy may end TLS and change the path. So the browser's `url` decides about `Secure`, and the cookie has the
    /// default path, which is the folder of the request.
    pub(super) fn with_cookie(
        &self,
        mut response: Response,
        prefix: &str,
        value: &str,
        url: Option<&str>,
    ) -> Response {
        let secure = if url.is_some_and(|it| it.starts_with("https:")) { "; Secure" } else { "" };
        let name = cookie_name(prefix, self.datacenter);
        response
            .headers
            .push(("Set-Cookie", format!("{name}={value}; HttpOnly; SameSite=Lax{secure}")));
        response
    }

    /// Adds the controls of this user to a page, and forbids proxies to share the response.
    pub fn personalise(&self, request: &Request<'_>, response: &mut Response) {
        if response.headers.iter().all(|it| it.0 != "Cache-Control") {
            response.headers.push(("Cache-Control", "no-store".to_owned()));
        }
        let user = self.cookie.get("name").zip(self.cookie.get("accessor"));
        let user = user.map(|(name, accessor)| User { name, accessor });
        if response.content == Content::Html
            && let Some(path) = Path::parse(request.path)
            && let Ok(page) = str::from_utf8(&response.body)
            && let Some(page) = user::personalise(
                page,
                &Links::new(path.depth, self.datacenter),
                &return_url(request),
                user,
            )
        {
            response.body = page.into();
        }
    }
}

/// The properties of the path `/ui/REST`.
pub(super) fn properties(rest: &str) -> Properties {
    let is = |path: &str| path.strip_prefix("/ui/") == Some(rest);
    let kind = if is(SIGN_OUT) {
        Kind::SignOut
    } else if is(SIGN_IN) || is(SIGN_ON) || is(RETURN) {
        Kind::SignIn
    } else {
        Kind::Page
    };
    Properties { kind, body: BodyFormat::Form, is_login: is(SIGN_ON), ..Properties::DEFAULT }
}

/// Cookies ignore ports, so agents of two datacenters on one host need different names.
fn cookie_name(prefix: &str, datacenter: &str) -> String {
    format!("{prefix}-{}", segment(datacenter))
}

pub(super) fn go_on(next: &str) -> Response {
    // With this prefix, no `next` leads to another site.
    see_other(format!("./{next}"))
}

/// `row` is the JSON of the token.
pub(super) fn cookie_value(token: Secret<&str>, row: &Value) -> String {
    let accessor = row["AccessorID"].as_str().unwrap_or_default();
    let name = row["Description"].as_str().filter(|it| !it.is_empty()).unwrap_or(accessor);
    let name: String = name.chars().take(NAME_LEN_MAX).collect();
    form_encoded(&[("token", token.0), ("accessor", accessor), ("name", &name)])
}

/// The URL of a request below the root, without the parameters of a live update.
pub(super) fn return_url(request: &Request<'_>) -> String {
    let is_kept = |it: &&str| !it.starts_with("index=") && !it.starts_with("wait=");
    let query = request.query.split('&').filter(is_kept).collect::<Vec<_>>().join("&");
    format!("{}?{query}", request.path.trim_start_matches("/ui/")).trim_end_matches('?').to_owned()
}

/// Replaces the API's error about an unknown token, which users do not understand.
pub(super) fn reword(error: &str) -> &str {
    if error == Error::UnknownToken.to_string() {
        "The token is not valid. It may have expired, or have been deleted."
    } else {
        error
    }
}

const SIGN_IN: &str = "/ui/sign-in";
pub(super) const SIGN_OUT: &str = "/ui/sign-out";

pub(super) const TOKEN_COOKIE: &str = "tribune";
pub(super) const PENDING_COOKIE: &str = "tribune.oidc";

/// The value that removes a cookie.
pub(super) const EXPIRED: &str = "; Max-Age=0";

/// The maximum number of characters of a token's description in the cookie.
const NAME_LEN_MAX: usize = 60;

#[test]
fn a_sign_in_sets_a_cookie_and_stays_on_the_site() {
    let token = Some(Secret("a; b"));
    let request =
        Request { token, ..Request::new(Method::Post, SIGN_IN, "next=//evil", Bytes::new()) };
    let sign_in = |checked| {
        Session::new("dc1", [].into_iter()).response(&request, Some(checked), Some("https://a"))
    };
    let cookie = "tribune-dc1=token=a%3B%20b&accessor=7&name=7; HttpOnly; SameSite=Lax; Secure";
    assert_eq!(
        sign_in(Response::json(200, r#"{ "AccessorID": "7" }"#)).headers,
        [("Location", ".///evil".to_owned()), ("Set-Cookie", cookie.to_owned())]
    );
    assert_eq!(sign_in(Error::UnknownToken.into()).headers, []);

    let header = [b"other=\xff; tribune-dc10=token=x; ", cookie.as_bytes()].concat();
    let session = Session::new("dc1", [&header[..]].into_iter());
    assert_eq!(session.token("/ui/dc1/nodes", b"token=c"), token.map(|it| it.owned()));
    assert_eq!(session.token(SIGN_IN, b"token=+c"), Some(Secret("c").owned()));
    assert_eq!(session.token(SIGN_IN, b"token="), None);
}
