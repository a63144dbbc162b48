//! Tests of single sign-on with a provider that can lie. The test program `programs` has those with Vault and a browser.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};
use tribune_base::json::base64_url;
use tribune_tests::agent::{Agent, Response, eventually, parse};
use tribune_tests::child::clean_command;
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::ports::Ports;
use tribune_tests::proxy::ReverseProxy;
use tribune_tests::secure::Founder;
use tribune_tests::web::Web;

use crate::certificates::Pki;
use crate::compat::assert_described;

/// Answers each request with one document that has the fields of all its endpoints.
pub(crate) struct Provider {
    web: Web,
    pki: Pki,
}

impl Provider {
    pub(crate) fn start() -> Self {
        let provider = Self { web: Web::start(), pki: Pki::new() };
        provider.pki.openssl("genpkey -algorithm ed25519 -out key");
        provider.issue("", &json!({}));
        provider
    }

    pub(crate) fn method(&self, redirect: &str) -> Value {
        let config = json!({
            "OIDCDiscoveryURL": format!("http://{}", self.web.addr), "OIDCClientID": "tribune", "OIDCClientSecret": "hunter2",
            "AllowedRedirectURIs": [redirect], "ListClaimMappings": { "groups": "groups", "roles": "roles" },
        });
        json!({ "Name": "sso", "Type": "oidc", "MaxTokenTTL": "1h", "Config": config })
    }

    pub(crate) fn register(&self, agent: &Agent, redirect: &str) {
        let rule = json!({ "AuthMethod": "sso", "Selector": "shop in list.groups", "BindType": "policy", "BindName": "shop" });
        let policy =
            json!({ "Name": "shop", "Rules": r#"key_prefix "shop/" { policy = "write" }"# });
        for (kind, row) in
            [("auth-method", self.method(redirect)), ("policy", policy), ("binding-rule", rule)]
        {
            let response = agent.put(&format!("/v1/acl/{kind}"), row.to_string());
            assert_eq!(response.status, 200, "{}", response.text());
        }
    }

    /// Prepares the ID token for the login at `url`. The groups are only in the user's information.
    fn issue(&self, url: &str, changes: &Value) {
        self.web.answer("200 OK", &self.document(url, changes).to_string());
    }

    fn document(&self, url: &str, changes: &Value) -> Value {
        let own = format!("http://{}", self.web.addr);
        let claims = json!({ "iss": own, "sub": "u7", "aud": "tribune", "email": USER, "iat": 1, "exp": 9e9, "nonce": parameter(url, "nonce") });
        let parts = [json!({ "alg": "EdDSA" }), changed(claims, changes)];
        let message = parts.map(|it| base64_url(it.to_string().as_bytes())).join(".");
        fs::write(self.pki.file("message"), &message).unwrap();
        let signature =
            base64_url(&self.pki.openssl("pkeyutl -sign -rawin -inkey key -in message"));
        let key = base64_url(&self.pki.openssl("pkey -in key -pubout -outform DER")[12..]);
        json!({
            "issuer": own, "jwks_uri": own, "token_endpoint": own, "userinfo_endpoint": own,
            "authorization_endpoint": format!("{own}/?tenant=1"), "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": key }],
            "id_token": format!("{message}.{signature}"), "access_token": "a", "sub": "u7", "groups": ["shop"],
        })
    }

    /// Logs in, writes `shop/size`, and logs out.
    pub(crate) fn write_as_user(&self, agent: &Agent) {
        let url = begin(agent);
        self.issue(&url, &json!({}));
        let token = finish(agent, &url, &json!({})).json();
        let flag = format!("-token={}", token["SecretID"].as_str().unwrap());
        agent.run(&["kv", "put", &flag, "shop/size", "9"]);
        agent.run(&["logout", &flag]);
    }
}

fn changed(mut object: Value, changes: &Value) -> Value {
    object.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    object
}

fn parameter<'a>(url: &'a str, name: &str) -> &'a str {
    url.split('&').find_map(|it| it.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
}

fn post(agent: &Agent, path: &str, fields: &Value) -> Response {
    let body = changed(json!({ "AuthMethod": "sso" }), fields).to_string();
    let response = agent.call("POST", &format!("/v1/acl/{path}?token=ended"), body.as_bytes());
    if response.status == 200 {
        assert_described(agent, &format!("POST /v1/acl/{path} {body}"), response.text());
    }
    response
}

fn begin(agent: &Agent) -> String {
    let response =
        post(agent, "oidc/auth-url", &json!({ "RedirectURI": REDIRECT, "ClientNonce": "n" }));
    response.json()["AuthURL"].as_str().unwrap().to_owned()
}

fn finish(agent: &Agent, url: &str, changes: &Value) -> Response {
    let fields = json!({ "State": parameter(url, "state"), "Code": "c", "ClientNonce": "n" });
    post(agent, "oidc/callback", &changed(fields, changes))
}

#[track_caller]
fn assert_refused(response: &Response, status: u16, text: &str) {
    assert!(
        response.status == status && response.text().contains(text),
        "{text}: {} {}",
        response.status,
        response.text()
    );
}

fn start(redirect: &str) -> (Datacenter, Provider) {
    let all = Datacenter::start_with(Mode::Secure, |agent| {
        let path = agent.dir().join("audit.json");
        agent.add_argument(format!(
            "-hcl=audit {{ enabled = true, sink \"a\" {{ path = {path:?} }} }}"
        ));
        agent.arguments.extend(["-ui", HISTORY].map(str::to_owned));
    });
    let provider = Provider::start();
    provider.register(&all.client, redirect);
    (all, provider)
}

fn tokens(agent: &Agent) -> Value {
    agent.get("/v1/acl/tokens?authmethod=sso").json()
}

#[test]
#[ignore = "needs openssl: use .ci/run processes"]
fn each_wrong_part_of_a_login_is_named_and_gives_no_token() {
    let (all, provider) = start(REDIRECT);
    let (agent, same) = (&all.client, json!({}));
    let url = begin(agent);
    for (claims, text) in [
        (json!({ "nonce": parameter(&begin(agent), "nonce") }), "(nonce)"),
        (json!({ "nonce": null }), "(nonce)"),
        (json!({ "aud": "other" }), "audience"),
        (json!({ "aud": ["tribune", "other"], "azp": "other" }), "audience"),
        (json!({ "iss": "https://other" }), "(iss)"),
        (json!({ "exp": 2 }), "expired"),
        (json!({ "exp": null }), "expiry"),
        (json!({ "_claim_names": { "roles": "src1" } }), "withholds the claim"),
        (json!({ "sub": "u8" }), "another user"),
        (json!({ "groups": [] }), "grants anything to dev@example.com"),
        (json!({ "groups": [], "email_verified": false }), "grants anything to u7"),
    ] {
        provider.issue(&url, &claims);
        assert_refused(&finish(agent, &url, &same), 403, text);
    }
    provider.issue(&url, &same);
    for (fields, text) in [
        (json!({ "State": parameter(&url, "state").to_lowercase() }), "the state"),
        (json!({ "State": "" }), "the state"),
        (json!({ "ClientNonce": "" }), "ClientNonce"),
        (json!({ "AuthMethod": "other" }), "no auth method"),
    ] {
        assert_refused(&finish(agent, &url, &fields), 403, text);
    }
    let longer = json!({ "RedirectURI": format!("{REDIRECT}/x") });
    assert_refused(&post(agent, "oidc/auth-url", &longer), 403, "AllowedRedirectURIs");
    assert_refused(&post(agent, "login", &json!({ "BearerToken": "a.b.c" })), 400, "-type=oidc");
    provider.web.answer("400 Bad Request", r#"{ "error": "invalid_grant" }"#);
    assert_refused(&finish(agent, &url, &same), 403, "it is used");
    let described = r#"{ "error": "invalid_grant", "error_description": "AADSTS50076" }"#;
    provider.web.answer("400 Bad Request", described);
    assert_refused(&finish(agent, &url, &same), 403, "AADSTS50076");
    assert_eq!(tokens(agent), json!([]));

    let mut method = provider.method(REDIRECT);
    let update = |method: &Value| agent.put("/v1/acl/auth-method/sso", method.to_string());
    method["Config"]["OIDCClientSecret"] = "<hidden>".into();
    assert_eq!(update(&method).status, 200);
    assert_refused(
        &update(&changed(method.clone(), &json!({ "MaxTokenTTL": 0 }))),
        400,
        "MaxTokenTTL",
    );
    for (url, text) in
        [("https://other.invalid", "OIDCClientSecret again"), ("http://other.invalid", "https URL")]
    {
        method["Config"]["OIDCDiscoveryURL"] = url.into();
        assert_refused(&update(&method), 400, text);
    }
}

#[test]
#[ignore = "needs openssl: use .ci/run processes"]
fn logins_work_with_the_habits_of_common_providers() {
    let (all, mut provider) = start(REDIRECT);
    let (agent, same) = (&all.client, json!({}));
    let log_in = |provider: &Provider, claims: Value, answer: Value| {
        let url = begin(agent);
        let document = changed(provider.document(&url, &claims), &answer);
        provider.web.answer("200 OK", &document.to_string());
        finish(agent, &url, &same)
    };
    let name = |response: Response| response.json()["Description"].clone();
    let groups = Vec::from_iter((0..2_000).map(|n| format!("{n:048}")).chain(["shop".into()]));
    assert_eq!(name(log_in(&provider, json!({ "groups": groups }), json!({}))), USER);
    let whole = json!({ "groups": ["shop"], "roles": [] });
    assert_eq!(name(log_in(&provider, whole, json!({ "email_verified": false }))), "u7");
    assert_eq!(name(log_in(&provider, json!({ "email": "a\u{202e}b" }), json!({}))), "ab");

    // Without an access token, UserInfo cannot be asked.
    let fails = json!({ "access_token": null });
    let rule = json!({ "AuthMethod": "sso", "Selector": "guest not in list.roles", "BindType": "service", "BindName": "a" });
    assert_eq!(agent.put("/v1/acl/binding-rule", rule.to_string()).status, 200);
    let token = log_in(&provider, json!({ "groups": ["shop"] }), fails.clone()).json();
    assert_eq!([&token["Description"], &token["Policies"][0]["Name"]], ["u7", "shop"]);
    assert!(token["ServiceIdentities"].is_null(), "{token}");
    assert_refused(&log_in(&provider, json!({}), fails), 403, "UserInfo has failed");

    let mut method = provider.method(REDIRECT);
    method["Config"]["OIDCACRValues"] = json!(["mfa", "key"]);
    assert_eq!(agent.put("/v1/acl/auth-method/sso", method.to_string()).status, 200);
    for acr in [json!("0"), json!(null)] {
        assert_refused(&log_in(&provider, json!({ "acr": acr }), json!({})), 403, "(acr)");
    }
    provider.web.stop();
    provider.web.delay = Duration::from_secs(6);
    provider.web.restart();
    let claims = json!({ "acr": "key", "email_verified": true, "groups": ["shop"], "roles": [] });
    assert_eq!(name(log_in(&provider, claims, json!({}))), USER);
}

#[test]
#[ignore = "needs openssl: use .ci/run processes"]
fn the_log_and_the_diagnosis_say_why_logins_fail() {
    let (all, mut provider) = start(REDIRECT);
    let (agent, same) = (&all.servers[0], json!({}));
    let (url, findings) =
        (begin(agent), || all.client.get("/v1/operator/diagnose").text().to_owned());
    provider.web.answer("401 Unauthorized", r#"{ "error": "invalid_client" }"#);
    for cause in ["invalid_client", "connection refused"] {
        assert_refused(&finish(agent, &url, &same), 500, "no usable answer");
        eventually(cause, || {
            agent.log().lines().any(|it| it.contains("logins fail") && it.contains(cause))
                && findings().contains(cause)
        });
        provider.web.stop();
    }
    provider.web.restart();
    provider.write_as_user(agent);
    eventually("the finding ends", || !findings().contains("login_failed"));

    let (other, backup) = (Founder::start(), agent.dir().join("backup").display().to_string());
    agent.run(&["snapshot", "save", &backup]);
    other.cli("snapshot restore", &[&backup]);
    let diagnosis = format!("/v1/operator/diagnose?token={}", other.token);
    eventually("the lost secret is reported", || {
        other.server.get(&diagnosis).text().contains("OIDCClientSecret")
    });
}

#[test]
#[ignore = "needs openssl: use .ci/run processes"]
fn the_history_a_backup_and_the_audit_log_name_a_user_who_has_logged_out() {
    let (all, provider) = start(REDIRECT);
    provider.write_as_user(&all.client);
    assert_eq!(tokens(&all.client), json!([]));
    assert!(all.client.run(&["kv", "history", "shop/size"]).contains(USER));
    let audit = || {
        String::from_iter(
            all.agents().map(|it| fs::read_to_string(it.dir().join("audit.json")).unwrap()),
        )
    };
    for event in ["/v1/kv/shop/size", r#""subject":"u7""#] {
        eventually(event, || audit().lines().any(|it| it.contains(event) && it.contains(USER)));
    }
    let backup = all.client.dir().join("backup").display().to_string();
    all.client.run(&["snapshot", "save", &backup]);
    let content = clean_command("zcat").arg(&backup).output().unwrap().stdout;
    let content = String::from_utf8_lossy(&content);
    assert!(content.contains("OIDCClientID") && !content.contains("hunter2"));
    let restored = Agent::start(&["-dev", HISTORY]);
    restored.run(&["snapshot", "restore", &backup]);
    assert_eq!(restored.get("/v1/history/versions/shop/size").text().matches(USER).count(), 1);
}

#[test]
#[ignore = "needs openssl: use .ci/run processes"]
fn the_command_waits_for_its_own_login_which_outlives_the_server_that_began_it() {
    let ports = Ports::reserve();
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, ports.list()[0]));
    // The port of a loopback address may differ.
    let (mut all, provider) = start("http://127.0.0.1:1/oidc/callback");
    let sink = all.client.dir().join("sink");
    let mut command = all.client.command(&[
        "login",
        "-type=oidc",
        "-method=sso",
        "-meta=host=a",
        "-token-sink-file",
    ]);
    command.arg(&sink).arg(format!("-oidc-callback-listen-addr={address}"));
    command.env("BROWSER", "false").stderr(Stdio::piped());

    let mut mixed_up = command.spawn().unwrap();
    let mut lines = BufReader::new(mixed_up.stderr.take().unwrap()).lines().map(Result::unwrap);
    let url = lines.find(|it| it.contains("tenant=1&")).unwrap();
    provider.issue(&url, &json!({}));
    let back = format!("/oidc/callback?code=c&iss=https://b&state={}", parameter(&url, "state"));
    Agent::call_at(address, "GET", &back, b"").unwrap();
    assert!(lines.any(|it| it.contains("another provider has answered")));
    assert_eq!((mixed_up.wait().unwrap().code(), tokens(&all.client)), (Some(1), json!([])));

    let mut login = command.spawn().unwrap();
    let mut lines = BufReader::new(login.stderr.take().unwrap()).lines().map(Result::unwrap);
    let url = lines.find(|it| it.contains("tenant=1&")).unwrap();
    provider.issue(&url, &json!({}));
    let server = all.server_of_client();
    all.servers[server].kill();

    let _unused = TcpStream::connect(address).unwrap();
    for (state, status) in [("other", 400), (parameter(&url, "state"), 200)] {
        let response =
            Agent::call_at(address, "GET", &format!("/oidc/callback?code=c&state={state}"), b"");
        assert_eq!(response.unwrap().status, status);
    }
    assert!(login.wait().unwrap().success(), "{:?}", Vec::from_iter(lines));
    let token = all
        .client
        .get(&format!("/v1/acl/token/self?token={}", fs::read_to_string(sink).unwrap()))
        .json();
    assert_eq!(token["Description"], format!(r#"{USER}: {{"host":"a"}}"#));
}

#[test]
#[ignore = "needs openssl and curl: use .ci/run processes"]
fn behind_a_proxy_only_the_browser_that_began_a_sign_in_finishes_it() {
    let (all, provider) = start(REDIRECT);
    let browse = |page: &str, options: &[&str]| {
        let mut curl = clean_command("curl");
        curl.arg("-si").args(options).arg(format!("http://{}/ui/{page}", all.client.http));
        parse(&curl.output().unwrap().stdout).unwrap()
    };
    let cookie = |response: &Response| {
        let header = response.header("set-cookie").unwrap();
        assert!(header.ends_with("; HttpOnly; SameSite=Lax; Secure"), "{header}");
        header.split(';').next().unwrap().to_owned()
    };
    eventually("the page offers the method", || {
        browse("sign-in", &[]).text().contains("Continue with sso")
    });
    let begin_at = |page| browse("sign-on?method=sso&next=dc1/nodes", &["-e", page]);
    assert_refused(&begin_at("http://b/ui/sign-in"), 403, "http://b/ui/oidc/callback");
    assert_refused(&begin_at("https://wiki/"), 400, "on this page");
    let [own, other] = ["https://tools.example.com/tribune/sign-in?next=a/b"; 2].map(begin_at);
    let url = own.header("location").unwrap();
    provider.issue(url, &json!({}));
    let back = browse(&format!("oidc/callback?code=c&state={}", parameter(url, "state")), &[]);
    let back = back.header("location").unwrap().strip_prefix("../").unwrap();
    assert_refused(&browse(back, &[]), 400, "begun no sign-in");
    assert_refused(&browse(back, &["-b", &cookie(&other)]), 403, "another browser");
    assert_refused(&browse("sign-on?error=%3Cb%3E", &["-b", &cookie(&own)]), 400, "&lt;b&gt;");
    let done = browse(back, &["-b", &cookie(&own)]);
    assert_eq!(done.header("location"), Some("./dc1/nodes"));
    assert_eq!(tokens(&all.client)[0]["Description"], USER);
    for _ in 0..2 {
        let out =
            browse("sign-out", &["-XPOST", "-HSec-Fetch-Site: same-origin", "-b", &cookie(&done)]);
        assert_eq!((out.status, tokens(&all.client)), (303, json!([])));
    }
}

#[test]
#[ignore = "needs openssl, curl, nginx and haproxy: use .ci/run processes"]
fn behind_proxies_with_default_settings_a_person_signs_in_at_one_provider_and_signs_out() {
    let (all, provider) = start(REDIRECT);
    let promise = json!({ "authorization_response_iss_parameter_supported": true });
    let document = changed(provider.document("", &json!({})), &promise).to_string();
    let (http, jar) = (all.client.http, all.client.dir().join("cookies"));
    // `haproxy` passes the name on, and the agent takes no unknown name from a browser on its own machine.
    let proxies = [
        (ReverseProxy::nginx(http, ""), "http://tribune.test/ui"),
        (ReverseProxy::haproxy(http), "http://localhost/ui"),
    ];
    for (proxy, root) in proxies {
        let method = provider.method(&format!("{root}/oidc/callback"));
        assert_eq!(all.client.put("/v1/acl/auth-method/sso", method.to_string()).status, 200);
        // To such an address, a browser sends `Origin`, but no `Sec-Fetch-Site`.
        let browse = |page: &str, options: &[&str]| {
            let mut curl = clean_command("curl");
            curl.args(["-siA", "Gecko", "--connect-to", &format!("::{}", proxy.addr)]);
            curl.arg("-b").arg(&jar).arg("-c").arg(&jar).args(["-e", &format!("{root}/sign-in")]);
            parse(&curl.args(options).arg(format!("{root}/{page}")).output().unwrap().stdout)
                .unwrap()
        };
        // The agent may have moved to the leader, which has a cache of its own.
        provider.web.answer("200 OK", &document);
        let begun = browse("sign-on?method=sso", &[]);
        let url = begun.header("location").unwrap();
        provider.issue(url, &json!({}));
        let back = |iss: &str| {
            browse(&format!("sign-on?code=c&state={}{iss}", parameter(url, "state")), &[])
        };
        assert_refused(&back("&iss=https://other"), 400, "another provider");
        assert_refused(&back(""), 400, "has not named itself");
        assert_eq!(back(&format!("&iss=http://{}", provider.web.addr)).status, 303);
        assert_eq!(tokens(&all.client)[0]["Description"], USER);
        let origin = format!("-HOrigin: {}", root.trim_end_matches("/ui"));
        assert_refused(&browse("dc1/kv/a", &["-XPOST", "-HOrigin: http://b"]), 403, "header Host");
        assert_eq!(
            (browse("sign-out", &["-XPOST", &origin]).status, tokens(&all.client)),
            (303, json!([]))
        );
    }
}

pub(crate) const HISTORY: &str = r#"-hcl=kv_history { prefix = "shop/" }"#;
pub(crate) const REDIRECT: &str = "https://tools.example.com/tribune/oidc/callback";
pub(crate) const USER: &str = "dev@example.com";
