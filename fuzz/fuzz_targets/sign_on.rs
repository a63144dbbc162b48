//! Single sign-on. The lines of the input are a callback's query, further settings of the method, a discovery document,
//! the payload of an ID token, and the user's information.
#![cfg_attr(fuzzing, no_main)]

use serde_json::{Value, json};
use tribune_acl::{ClusterKey, ClusterKeys};
use tribune_api::acl::{Mode, Prepared, Server};
use tribune_api::http::{Method, Request};
use tribune_api::login::Login;
use tribune_api::login::oidc::{AUTH_URL, CALLBACK, Callback, ExpectedIssuer, Step};
use tribune_api::plan::{self, Caller, Plan};
use tribune_base::id::{Index, Uuid};
use tribune_base::text::is_control_or_bidi;
use tribune_base::time::WallTime;
use tribune_fuzz::{Api, fuzz_target};

const NOW: WallTime = WallTime(1_000_000);
const REDIRECT: &str = "http://localhost:8550/oidc/callback";

fuzz_target!(|text: &str| {
    let mut lines = text.lines();
    let query = lines.next().unwrap_or_default();
    let [settings, discovery, payload, user_info]: [Value; 4] =
        [(); 4].map(|()| lines.next().and_then(|it| it.parse().ok()).unwrap_or_default());
    let Some(api) = with_method(&settings) else { return };
    let Some(begun) = log_in(&api, AUTH_URL, json!({ "RedirectURI": REDIRECT })) else { return };
    let Some(Step::Authorize(authorization)) = begun.oidc() else { panic!("{begun:?}") };
    let Ok(response) = authorization.response(&discovery) else { return };
    let response: Value = serde_json::from_slice(&response.body).unwrap();
    let url = response["AuthURL"].as_str().unwrap();
    assert!(url.bytes().all(|it| it.is_ascii_graphic()), "{url}");

    let issued = url.rsplit_once("&state=").unwrap().1;
    let Callback { state, code } = ExpectedIssuer::of(&response).callback(query);
    let Ok(code) = code else { return };
    let finish = |state: &str| log_in(&api, CALLBACK, json!({ "State": state, "Code": code.0 }));
    assert!(finish(&state).is_none() || state.trim_end_matches('=') == issued);
    let Some(login) = finish(issued) else { return };
    let Some(Step::Exchange(exchange)) = login.oidc() else { panic!("{login:?}") };
    exchange.requests();
    // The nonce of a login cannot be guessed, so the claims are also read after a refusal.
    let _ = exchange.check(&payload, NOW);
    if payload.is_object() {
        exchange.needs_user_info(&payload);
        let partial = exchange.claims_without_user_info(&payload);
        for claims in [partial, exchange.claims(payload, Some(&user_info))].iter().flatten() {
            assert!(!claims.person().unwrap().name.contains(is_control_or_bidi));
        }
    }
});

fn with_method(settings: &Value) -> Option<Api> {
    let mut api = Api::default();
    api.context.acl.mode = Mode::Enforcing;
    api.context.cluster_keys = ClusterKeys([ClusterKey([1; 32])].into_iter().collect());
    let mut config = json!({
        "OIDCDiscoveryURL": "https://a", "OIDCClientID": "tribune", "OIDCClientSecret": "b", "AllowedRedirectURIs": [REDIRECT],
    });
    config.as_object_mut()?.extend(settings.as_object().cloned().unwrap_or_default());
    let method = json!({ "Name": "sso", "Type": "oidc", "MaxTokenTTL": "1h", "Config": config });
    let Prepared::Write(write) = prepare(&api, Method::Put, "/v1/acl/auth-method", &method)? else {
        panic!("a new method is a write");
    };
    api.store.apply(Index(1), &write.entry);
    Some(api)
}

fn log_in(api: &Api, path: &str, mut body: Value) -> Option<Box<Login>> {
    body["AuthMethod"] = "sso".into();
    let Prepared::Verify(login) = prepare(api, Method::Post, path, &body)? else {
        panic!("a login is verified");
    };
    Some(login)
}

fn prepare(api: &Api, method: Method, path: &str, body: &Value) -> Option<Prepared> {
    let (request, context) =
        (Request::new(method, path, "", body.to_string().into()), &api.context);
    let Plan::Acl { change, .. } = plan::plan(&request, &Caller::UNRESTRICTED, context) else {
        return None;
    };
    let state = &api.store.snapshot();
    let mut server = Server { state, context, now: NOW, reset: Index(0), new_id: &mut || Uuid(7) };
    server.prepare(*change, Caller::UNRESTRICTED, false).ok()
}

#[test]
fn a_login_reaches_its_exchange() {
    let api = with_method(&Value::Null).unwrap();
    let begun = log_in(&api, AUTH_URL, json!({ "RedirectURI": REDIRECT })).unwrap();
    let Some(Step::Authorize(authorization)) = begun.oidc() else { panic!("{begun:?}") };
    let response = authorization.response(&json!({ "authorization_endpoint": "https://a" }));
    let response: Value = serde_json::from_slice(&response.unwrap().body).unwrap();
    let state = Callback::parse(response["AuthURL"].as_str().unwrap()).state;
    assert!(log_in(&api, CALLBACK, json!({ "State": state, "Code": "c" })).is_some());
}
