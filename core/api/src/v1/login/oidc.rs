//! Single sign-on: the authorization code flow of OIDC, with PKCE (RFC 7636).
//!
//! ```text
//!   auth-url ──> Authorization ──> the user signs in at the provider ──> callback ──> Exchange ──> Claims
//! ```
//!
//! Servers remember nothing between the two requests. The parameter `state` has all that the second one needs,
//! encrypted with the cluster key, so any server can finish a login, and a begun login causes no write.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tribune_base::cbor;
use tribune_base::id::Uuid;
use tribune_base::json::{base64, base64_url, base64_url_decode};
use tribune_base::secret::{Digest, Secret};
use tribune_base::text::is_control_or_bidi;
use tribune_base::time::{Duration, WallTime};
use tribune_ui::{form_encoded, segment};

use super::claims::{elements, find};
use super::{ClaimRules, Claims, Person, Site};
use crate::v1::acl::Server;
use crate::v1::acl::draft::require;
use crate::wire::error::Error;
use crate::wire::http::Response;
use crate::wire::parameter::decode;

/// Tribune's registration at a provider.
#[derive(Debug)]
pub struct Client {
    /// The provider.
    pub issuer: Site,
    /// The rules for its ID tokens.
    pub rules: ClaimRules,
    /// Whether servers log all claims of each login.
    pub logs_claims: bool,
    pub(super) id: String,
    pub(super) secret: Secret,
    pub(super) scopes: Vec<String>,
    pub(super) acr_values: Vec<String>,
    pub(super) redirects: Vec<String>,
}

/// What a client sends. `client_nonce` is a secret of its own, which both requests must have.
#[derive(Clone, Debug)]
pub(super) enum Request {
    Begin { redirect: String, client_nonce: Secret },
    Callback { state: String, code: Secret, client_nonce: Secret },
}

/// The work of the shell.
#[derive(Debug)]
pub enum Step {
    /// Get the provider's discovery document.
    Authorize(Authorization),
    /// Exchange a code for an ID token, and verify its signature.
    Exchange(Box<Exchange>),
}

/// The request that the browser takes to the provider.
#[derive(Debug)]
pub struct Authorization {
    /// The provider.
    pub issuer: Site,
    query: String,
}

/// A login with which the browser has returned.
#[derive(Debug)]
pub struct Exchange {
    /// The client for which the provider has issued the code.
    pub client: Client,
    code: Secret,
    redirect: String,
    verifier: Secret,
}

/// A request to the provider's token endpoint.
#[derive(Debug)]
pub struct TokenRequest {
    /// The header `Authorization`.
    pub authorization: Option<Secret>,
    /// The encoded form.
    pub form: Secret,
}

/// The parameters with which the provider sends the browser back.
#[derive(Debug)]
pub struct Callback {
    /// The parameter `state` of the URL that the browser took to the provider.
    pub state: String,
    /// The code, or a message for the user.
    pub code: Result<Secret, String>,
}

/// The provider at which a login has begun. All providers send the browser back to the same address, so the program at
/// that address must not give the code of one to another (RFC 9207).
#[derive(Debug)]
pub struct ExpectedIssuer<'a> {
    pub(crate) url: &'a str,
    /// Whether the provider promises to name itself in each callback.
    pub(crate) is_required: bool,
}

#[derive(Deserialize, Serialize)]
struct State {
    /// Milliseconds since the epoch.
    expires: u64,
    verifier: String,
    redirect: String,
    /// The hash of the client's nonce.
    client: String,
    meta: String,
}

pub(crate) fn parse_begin(body: &[u8]) -> Result<super::Request, Error> {
    let (login, [redirect, nonce]) =
        super::Request::read(body, "structs.ACLOIDCAuthURLParams", ["redirecturi", "clientnonce"])?;
    Ok(super::Request {
        oidc: Some(Request::Begin { redirect, client_nonce: Secret(nonce) }),
        ..login
    })
}

pub(crate) fn parse_callback(body: &[u8]) -> Result<super::Request, Error> {
    let (login, [state, code, nonce]) = super::Request::read(
        body,
        "structs.ACLOIDCCallbackParams",
        ["state", "code", "clientnonce"],
    )?;
    let request = Request::Callback { state, code: Secret(code), client_nonce: Secret(nonce) };
    Ok(super::Request { oidc: Some(request), ..login })
}

impl Server<'_> {
    /// Checks a request for the auth method with this `id`. A callback replaces `meta` by that of the first request.
    pub(super) fn oidc_step(
        &mut self,
        id: Uuid,
        client: Client,
        request: Request,
        meta: &mut String,
    ) -> Result<Step, Error> {
        // No code goes to another provider than the one at which the login began.
        let owner = format!("state of {id} at {}", client.issuer.url);
        match request {
            Request::Begin { redirect, client_nonce } => {
                client.check_redirect(&redirect)?;
                let state = State {
                    expires: (self.now + LIFETIME).0,
                    verifier: hash(&format!("{}{}", (self.new_id)(), (self.new_id)())),
                    redirect,
                    client: hash(&client_nonce.0),
                    meta: meta.clone(),
                };
                let query = client.query(&state, &self.seal_state(&owner, &state)?);
                Ok(Step::Authorize(Authorization { issuer: client.issuer, query }))
            }
            Request::Callback { state, code, client_nonce } => {
                let state = self.open_state(&owner, &state, &client_nonce);
                let state = state.map_err(|it| Error::Denied(it.to_owned()))?;
                client.check_redirect(&state.redirect)?;
                require(!code.0.is_empty(), "The provider has sent no Code")?;
                *meta = state.meta;
                let (redirect, verifier) = (state.redirect, Secret(state.verifier));
                Ok(Step::Exchange(Exchange { client, code, redirect, verifier }.into()))
            }
        }
    }

    fn seal_state(&self, owner: &str, state: &State) -> Result<String, Error> {
        let sealed =
            self.context.cluster_keys.seal(owner.as_bytes(), Secret(&json!(state).to_string()));
        let sealed =
            sealed.ok_or_else(|| Error::Refused("This server has no cluster key".to_owned()))?;
        Ok(base64_url(&cbor::encode(&sealed)))
    }

    fn open_state(
        &self,
        owner: &str,
        text: &str,
        client_nonce: &Secret,
    ) -> Result<State, &'static str> {
        let state: State = base64_url_decode(text)
            .and_then(|it| cbor::decode(&it).ok())
            .and_then(|it| self.context.cluster_keys.open(owner.as_bytes(), &it))
            .and_then(|it| serde_json::from_str(&it.0).ok())
            .ok_or("the state belongs to no login with this auth method")?;
        if state.expires < self.now.0 {
            return Err("the login has taken more than ten minutes");
        }
        if state.client != hash(&client_nonce.0) {
            return Err("another browser or program has begun this login (ClientNonce)");
        }
        Ok(state)
    }
}

impl Client {
    fn check_redirect(&self, uri: &str) -> Result<(), Error> {
        if self.redirects.iter().any(|it| without_loopback_port(it) == without_loopback_port(uri)) {
            return Ok(());
        }
        Err(Error::Denied(format!(
            "{uri:?} is not among the AllowedRedirectURIs of the auth method"
        )))
    }

    fn query(&self, state: &State, sealed: &str) -> String {
        let others = self.scopes.iter().map(String::as_str).filter(|it| *it != "openid");
        form_encoded(&[
            ("response_type", "code"),
            ("client_id", &self.id),
            ("redirect_uri", &state.redirect),
            ("scope", &Vec::from_iter(["openid"].into_iter().chain(others)).join(" ")),
            ("acr_values", &self.acr_values.join(" ")),
            ("code_challenge_method", "S256"),
            ("code_challenge", &hash(&state.verifier)),
            ("nonce", &nonce(&state.verifier)),
            ("state", sealed),
        ])
    }
}

/// A program on the user's machine may listen at any port (RFC 8252, section 7.3).
fn without_loopback_port(uri: &str) -> (&str, &str) {
    for origin in ["http://localhost", "http://127.0.0.1", "http://[::1]"] {
        let Some(rest) = uri.strip_prefix(origin) else { continue };
        let (port, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        if port.is_empty() || port.strip_prefix(':').is_some_and(|it| it.parse::<u16>().is_ok()) {
            return (origin, path);
        }
    }
    (uri, "")
}

impl Callback {
    /// Reads the query of a URL.
    pub fn parse(query: &str) -> Self {
        let get = |name| parameters(query, name).next().unwrap_or_default();
        let code = match get("error") {
            error if error.is_empty() => Ok(Secret(get("code"))),
            error => {
                let reason = format!("{error:.50} {:.300}", get("error_description"));
                Err(format!("The provider has refused the login: {:?}", reason.trim()))
            }
        };
        Self { state: get("state"), code }
    }
}

impl<'a> ExpectedIssuer<'a> {
    /// Reads the response to [`AUTH_URL`].
    pub fn of(response: &'a Value) -> Self {
        let url = response["Issuer"].as_str().unwrap_or_default();
        Self { url, is_required: response["RequireIssuer"] == true }
    }

    /// Like [`Callback::parse`]. A callback of another provider has no code.
    pub fn callback(&self, query: &str) -> Callback {
        let (mut callback, url) = (Callback::parse(query), self.url);
        if parameters(query, "iss").any(|it| it != url) {
            callback.code = Err(format!(
                "The login began at {url:?}, but another provider has answered (iss). Sign in again."
            ));
        } else if self.is_required
            && callback.code.is_ok()
            && parameters(query, "iss").next().is_none()
        {
            callback.code = Err(format!("{url:?} has not named itself in its answer (iss)"));
        }
        callback
    }
}

/// The values of a parameter.
fn parameters(query: &str, name: &str) -> impl Iterator<Item = String> {
    let pairs = query.split('&').filter_map(|it| it.split_once('='));
    pairs.filter(move |it| it.0 == name).map(|it| decode(it.1).into_owned())
}

impl Authorization {
    /// The response with the URL for the browser.
    ///
    /// # Errors
    ///
    /// The provider's discovery `document` has no usable endpoint.
    pub fn response(&self, document: &Value) -> Result<Response, String> {
        let Site { url, .. } = self.issuer.endpoint(document, "authorization_endpoint")?;
        // It goes into a header and onto terminals.
        if !url.bytes().all(|it| it.is_ascii_graphic()) {
            return Err(format!("the authorization_endpoint {url:?} is not a URL"));
        }
        let separator = if url.contains('?') { '&' } else { '?' };
        let body = json!({
            "AuthURL": format!("{url}{separator}{}", self.query),
            "Issuer": self.issuer.url,
            "RequireIssuer": document["authorization_response_iss_parameter_supported"] == true,
        });
        Ok(Response::json(200, body.to_string()))
    }
}

impl Exchange {
    /// The request with the client's secret in a header, and the one with the secret in the form (RFC 6749, section
    /// 2.3.1). A registration may permit only one of them, and the discovery document does not say which.
    pub fn requests(&self) -> [TokenRequest; 2] {
        let Client { id, secret: Secret(secret), .. } = &self.client;
        let form = form_encoded(&[
            ("grant_type", "authorization_code"),
            ("code", &self.code.0),
            ("redirect_uri", &self.redirect),
            ("code_verifier", &self.verifier.0),
        ]);
        let basic = base64(format!("{}:{}", segment(id), segment(secret)).as_bytes());
        let posted =
            format!("{form}&{}", form_encoded(&[("client_id", id), ("client_secret", secret)]));
        [
            TokenRequest {
                authorization: Some(Secret(format!("Basic {basic}"))),
                form: Secret(form),
            },
            TokenRequest { authorization: None, form: Secret(posted) },
        ]
    }

    /// Checks the payload of an ID token whose signature is valid.
    ///
    /// # Errors
    ///
    /// The reason for refusing it.
    pub fn check(&self, payload: &Value, now: WallTime) -> Result<(), String> {
        let id = &self.client.id;
        if elements(&payload["aud"]).iter().all(|it| it != id)
            || payload.get("azp").is_some_and(|it| it != id)
        {
            return Err(
                "the ID token is for another audience than OIDCClientID (aud, azp)".to_owned()
            );
        }
        if payload["nonce"] != nonce(&self.verifier.0) {
            return Err("the ID token belongs to another login (nonce)".to_owned());
        }
        if payload["exp"].is_null() || payload["sub"].as_str().is_none_or(str::is_empty) {
            return Err("the ID token lacks its subject or its expiry (sub, exp)".to_owned());
        }
        // A user can remove `acr_values` from the URL.
        let requested = self.client.acr_values.join(" ");
        if !requested.trim().is_empty()
            && requested.split_whitespace().all(|it| payload["acr"] != it)
        {
            return Err(format!(
                "the provider does not confirm a sign-in of the kind {requested:?} (acr)"
            ));
        }
        self.client.rules.check(payload, now).map(drop)
    }

    /// Whether the ID token lacks a name, the state of its address, or a mapped claim. Many providers give these only at
    /// their `UserInfo` endpoint.
    pub fn needs_user_info(&self, payload: &Value) -> bool {
        let ClaimRules { values, lists, .. } = &self.client.rules;
        name(payload).is_none()
            || payload["email"].is_string() && payload["email_verified"].is_null()
            || values.keys().chain(lists.keys()).any(|it| find(payload, it).is_null())
    }

    /// The claims of a [checked](Self::check) ID token. Those of `user_info` fill its gaps.
    ///
    /// # Errors
    ///
    /// The two are about different users, or a claim is withheld or has the wrong type.
    pub fn claims(&self, mut payload: Value, user_info: Option<&Value>) -> Result<Claims, String> {
        if user_info.is_some_and(|it| it["sub"] != payload["sub"]) {
            return Err("the UserInfo is about another user than the ID token (sub)".to_owned());
        }
        for (claim, value) in user_info.and_then(Value::as_object).into_iter().flatten() {
            if payload[claim].is_null() {
                payload[claim] = value.clone();
            }
        }
        self.claims_of(&payload, name(&payload))
    }

    /// The claims of a [checked](Self::check) ID token whose `UserInfo` has failed. Its gaps are unknown, and not empty.
    ///
    /// # Errors
    ///
    /// A claim is withheld or has the wrong type.
    pub fn claims_without_user_info(&self, payload: &Value) -> Result<Claims, String> {
        let is_verified = [json!(true), json!("true")].contains(&payload["email_verified"]);
        let mut claims = self.claims_of(payload, name_claim(payload, is_verified))?;
        self.client.rules.mark_gaps(payload, &mut claims);
        Ok(claims)
    }

    fn claims_of(&self, payload: &Value, name: Option<&str>) -> Result<Claims, String> {
        let subject = payload["sub"].as_str().unwrap_or_default();
        let name = name.unwrap_or(subject).chars().filter(|it| !is_control_or_bidi(*it));
        let mut claims = self.client.rules.map(payload)?;
        // A person can read the cause, and would not understand a token that lacks some permissions.
        claims.require_all()?;
        claims.person =
            Some(Person { name: name.take(NAME_LEN_MAX).collect(), subject: subject.to_owned() });
        Ok(claims)
    }
}

/// Users may have typed another person's address as their own, so one that is not verified does not count.
fn name(payload: &Value) -> Option<&str> {
    name_claim(payload, ![json!(false), json!("false")].contains(&payload["email_verified"]))
}

fn name_claim(payload: &Value, may_be_address: bool) -> Option<&str> {
    let claims = ["email", "preferred_username", "upn", "username"].into_iter();
    claims
        .filter(|it| *it != "email" || may_be_address)
        .find_map(|it| payload[it].as_str().filter(|it| !it.trim().is_empty()))
}

fn nonce(verifier: &str) -> String {
    hash(&format!("nonce {verifier}"))
}

/// The method `S256` of PKCE.
fn hash(text: &str) -> String {
    base64_url(&Digest::of(&[text.as_bytes()]).0)
}

/// The path that begins a login.
pub const AUTH_URL: &str = "/v1/acl/oidc/auth-url";

/// The path that finishes a login.
pub const CALLBACK: &str = "/v1/acl/oidc/callback";

/// The time that a user has for signing in at the provider.
pub const LIFETIME: Duration = Duration::from_mins(10);

const NAME_LEN_MAX: usize = 128;

#[test]
fn a_state_lasts_ten_minutes_for_one_provider_also_across_a_new_cluster_key() {
    use tribune_acl::{ClusterKey, ClusterKeys};

    let step = |keys: &[u8], now, url: &str, request| {
        let config = json!({ "OIDCDiscoveryURL": url, "OIDCClientID": "a", "OIDCClientSecret": "b", "AllowedRedirectURIs": "http://c" });
        let mut context = crate::plan::Context::new("dc1", "n1");
        context.cluster_keys = ClusterKeys(keys.iter().map(|it| ClusterKey([*it; 32])).collect());
        let client = super::Config::parse("oidc", &config, &context.acl).unwrap().1.unwrap();
        let (state, reset) = (&tribune_state::Store::default().snapshot(), Default::default());
        let mut server =
            Server { state, context: &context, now: WallTime(now), reset, new_id: &mut || Uuid(2) };
        server.oidc_step(Uuid(1), client, request, &mut String::new())
    };
    let secret = || Secret("s").owned();
    let begin = Request::Begin { redirect: "http://c".into(), client_nonce: secret() };
    let Ok(Step::Authorize(begun)) = step(&[1], 0, "https://a", begin) else { panic!() };
    let back = Request::Callback {
        state: Callback::parse(&begun.query).state,
        code: secret(),
        client_nonce: secret(),
    };
    step(&[2, 1], 600_000, "https://a", back.clone()).unwrap();
    for (key, now, url, want) in [
        (1, 600_001, "https://a", "ten minutes"),
        (2, 0, "https://a", "state"),
        (1, 0, "https://b", "state"),
    ] {
        assert!(step(&[key], now, url, back.clone()).unwrap_err().to_string().contains(want));
    }
}

#[test]
fn only_the_port_of_a_loopback_address_may_differ() {
    let allowed = without_loopback_port("http://localhost:8550/back");
    for (uri, want) in [
        ("http://localhost:9/back", true),
        ("http://localhost/back", true),
        ("http://localhost:9/other", false),
        ("http://127.0.0.1:8550/back", false),
        ("http://localhost.example:8550/back", false),
        ("http://localhost:1@example/back", false),
    ] {
        assert_eq!(without_loopback_port(uri) == allowed, want, "{uri}");
    }
}
