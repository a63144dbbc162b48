//! Tests of logins and of the audit log, with a server and a client agent.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::web::Web;

use crate::certificates::Pki;

pub(crate) const KEY: &str = "MCowBQYDK2VwAyEANZiAauexcrCSKTBKUpHXk2ptoTrHMXRNXavX16aEJ7M=";

/// The subject `web`, signed with that key.
pub(crate) const JWT: &str = "eyJhbGciOiJFZERTQSJ9.eyJzdWIiOiJ3ZWIiLCJpYXQiOjEsImV4cCI6OTk5OTk5OTk5OX0.\
    eraCuqFMpb4DycIWfMVv_NvOegu9j2oNDg1vmq8RUGXbqLaIZKN4IrHd-RXwr8aAhtCQemMdNRFmQvEMWXMTBQ";

const ACL: &str = r#"acl { enabled = true, default_policy = "deny"
    tokens { initial_management = "root", default = "root" } }"#;

fn start(node: &str, arguments: &[&str]) -> Agent {
    let mut agent =
        Agent::prepare_as(node, &[arguments, &["-bind=127.0.0.1", "-hcl", ACL]].concat());
    let path = agent.dir().join("audit.json");
    agent
        .add_argument(format!("-hcl=audit {{ enabled = true, sink \"a\" {{ path = {path:?} }} }}"));
    agent.spawn();
    agent.wait_until_ready();
    agent
}

/// Starts a server and a client agent, and creates the auth method `m`.
fn cluster() -> (Agent, Agent) {
    let server = start("n1", &["-dev"]);
    let client = start("n2", &[&format!("-retry-join={}", server.lan)]);
    let pem = format!("-----BEGIN PUBLIC KEY-----\n{KEY}\n-----END PUBLIC KEY-----");
    let config = json!({ "JWTValidationPubKeys": [pem], "ClaimMappings": { "sub": "app" } });
    let method = json!({ "Name": "m", "Type": "jwt", "MaxTokenTTL": "5m", "Config": config });
    assert_eq!(client.put("/v1/acl/auth-method", method.to_string()).status, 200);
    run(&client, "acl binding-rule create -method m -bind-type role -bind-name ${value.app}");
    run(&client, r#"acl policy create -name p -rules {"key":{"a":{"policy":"write"}}}"#);
    (server, client)
}

fn audit_log(agent: &Agent) -> String {
    fs::read_to_string(agent.dir().join("audit.json")).unwrap()
}

fn run(agent: &Agent, line: &str) {
    let output = agent.cli(&line.split(' ').collect::<Vec<_>>());
    assert!(output.status.success(), "{line}: {output:?}");
}

/// Returns the token, or the status of the refusal.
fn login(agent: &Agent, jwt: &str) -> Result<Value, u16> {
    let body = json!({ "AuthMethod": "m", "BearerToken": jwt }).to_string();
    let response = agent.call("POST", "/v1/acl/login?token=expired", body.as_bytes());
    response.text().parse().map_err(|_| response.status)
}

fn write(agent: &Agent, key: &str, token: &Value) -> u16 {
    agent
        .put(&format!("/v1/kv/{key}?token={}", token["SecretID"].as_str().unwrap()), "hunter2")
        .status
}

/// A new RSA key as a careless issuer publishes it, and a JWT that it has signed.
fn issue(key_id: &str) -> (Value, String) {
    let (pki, encode) = (Pki::new(), |it: &[u8]| BASE64_URL_SAFE_NO_PAD.encode(it));
    pki.openssl("genrsa -out key 2048");
    // The modulus is followed by the five bytes of the exponent, and begins with a zero as its sign.
    let der = pki.openssl("rsa -in key -pubout -outform DER");
    let modulus = &der[der.len() - 5 - 257..der.len() - 5];
    let key = json!({ "kty": "RSA", "kid": "1", "alg": "", "n": encode(modulus), "e": "AQAB" });
    let header = json!({ "alg": "RS256", "kid": key_id }).to_string();
    let message = format!("{}.{}", encode(header.as_bytes()), JWT.split('.').nth(1).unwrap());
    fs::write(pki.file("message"), &message).unwrap();
    (key, format!("{message}.{}", encode(&pki.openssl("dgst -sha256 -sign key message"))))
}

/// Creates the auth method `m` with a key set, and a rule for it. Returns the refusal, if there is one.
fn trust(server: &Agent, url: &str) -> Option<String> {
    let method = json!({ "Name": "m", "Type": "jwt", "Config": { "JWKSURL": url } });
    let created = server.put("/v1/acl/auth-method", method.to_string());
    if created.status != 200 {
        return Some(format!("{} {}", created.status, created.text()));
    }
    run(server, "acl binding-rule create -method m -bind-type service -bind-name web");
    None
}

#[test]
#[ignore = "needs openssl: use .ci/run processes"]
fn a_careless_key_set_works_also_after_it_has_reused_the_id_of_a_key() {
    let (server, issuer) = (start("n1", &["-dev"]), Web::start());
    assert_eq!(trust(&server, &format!("http://{}", issuer.addr)), None);
    let unknown = json!({ "kty": "EC", "crv": "secp256k1", "kid": "koblitz" });
    let ((old_key, old), (new_key, new)) = (issue(""), issue("1"));
    issuer.answer("200 OK", &json!({ "keys": [unknown, old_key] }).to_string());
    login(&server, &old).unwrap();
    eventually("the log names the unusable key", || server.log().contains("koblitz"));
    issuer.answer("200 OK", &json!({ "keys": [new_key] }).to_string());
    login(&server, &new).unwrap();
    assert_eq!(login(&server, &old), Err(403));
}

#[test]
#[ignore = "needs openssl: use .ci/run processes"]
fn a_key_set_without_tls_needs_the_setting_that_the_error_names() {
    let (issuer, (key, jwt)) = (Web::start(), issue("1"));
    issuer.answer("200 OK", &json!({ "keys": [key] }).to_string());
    // This address reaches the issuer, and is not that of loopback.
    let (url, setting) =
        (format!("http://0.0.0.0:{}", issuer.addr.port()), "enable_plain_http_key_sets");
    let refusal = trust(&start("n1", &["-dev"]), &url).unwrap();
    assert!(
        refusal.starts_with("400 ") && refusal.contains(&format!("acl.{setting}")),
        "{refusal}"
    );
    let server = start("n1", &["-dev", &format!("-hcl=acl {{ {setting} = true }}")]);
    assert_eq!(trust(&server, &url), None);
    login(&server, &jwt).unwrap();
    // Kubernetes gets a secret, so it still needs TLS.
    let pem = "-----BEGIN CERTIFICATE-----\nMAEA\n-----END CERTIFICATE-----";
    let config = json!({ "Host": url, "CACert": pem, "ServiceAccountJWT": "a.b.c" });
    let method = json!({ "Name": "k", "Type": "kubernetes", "Config": config }).to_string();
    eventually("the method is refused", || {
        server.put("/v1/acl/auth-method", &method).text().contains("must be an https URL")
    });
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_selector_asks_whether_the_jwt_has_a_mapped_claim() {
    let (server, _) = cluster();
    let mut method: Value = server.get("/v1/acl/auth-method/m").text().parse().unwrap();
    method["Config"]["ClaimMappings"]["absent"] = "task".into();
    assert_eq!(server.put("/v1/acl/auth-method/m", method.to_string()).status, 200);
    for (n, selector) in ["app in value", "app not in value", "task in value", "task not in value"]
        .iter()
        .enumerate()
    {
        let selector = selector.replace("app", "\"app\"").replace("task", "\"task\"");
        let rule = json!({ "AuthMethod": "m", "Selector": selector, "BindType": "service", "BindName": format!("s{n}") });
        assert_eq!(server.put("/v1/acl/binding-rule", rule.to_string()).status, 200, "{selector}");
    }
    let granted = json!([{ "ServiceName": "s0" }, { "ServiceName": "s3" }]);
    assert_eq!(login(&server, JWT).unwrap()["ServiceIdentities"], granted);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_login_gets_an_existing_role_until_its_auth_method_is_deleted() {
    let (server, client) = cluster();
    assert_eq!(login(&client, JWT), Err(403));
    run(&client, "acl role create -name web -policy-name p");
    assert_eq!(login(&client, &JWT[..JWT.len() - 2]), Err(403));
    let token = login(&client, JWT).unwrap();
    assert!(token["Local"] == true && token["ExpirationTime"].is_string(), "{token}");
    assert_eq!([write(&client, "a", &token), write(&client, "b", &token)], [200, 403]);
    let rule = r#"{"AuthMethod":"m","BindType":"role","BindName":"${value.other}"}"#;
    assert!(server.put("/v1/acl/binding-rule", rule).text().contains("unknown variable"));
    run(&server, "acl auth-method delete -name m");
    assert_eq!(write(&client, "a", &token), 403);
}

#[test]
#[ignore = "use .ci/run processes"]
fn each_request_has_two_audit_records_with_its_accessor() {
    let (server, client) = cluster();
    run(&client, "acl role create -name web -policy-name p");
    let token = login(&client, JWT).unwrap();
    let own: Value = client.get("/v1/acl/token/self").text().parse().unwrap();
    let requests = [
        ("a", &token, "allowed"),
        ("b", &token, "lacks permission 'key:write' on \"b\""),
        ("c", &json!({ "SecretID": "hunter2" }), "ACL not found"),
        ("d", &json!({ "SecretID": "", "AccessorID": own["AccessorID"] }), "allowed"),
    ];
    Agent::call_at(server.server, "GET", "/", b"").unwrap_err();
    eventually("the stranger at the port for agents is recorded", || {
        audit_log(&server).contains("PeerRefusedEvent")
    });
    let statuses = requests.map(|(key, token, _)| write(&client, key, token));
    for (mut agent, is_server) in [(client, false), (server, true)] {
        agent.signal("TERM");
        agent.wait();
        let log = audit_log(&agent);
        for secret in ["hunter2", JWT, token["SecretID"].as_str().unwrap()] {
            assert!(!log.contains(secret), "{log}");
        }
        let records = log.lines().map(|it| it.parse::<Value>().unwrap()["payload"].take());
        let (records, events): (Vec<_>, Vec<_>) = records.partition(|it| it["type"] == "HTTPEvent");
        assert_eq!(
            events.iter().any(|it| it["details"]["accessor_id"] == token["AccessorID"]),
            is_server
        );
        let mut stages = BTreeMap::<_, Vec<_>>::new();
        records
            .iter()
            .for_each(|it| stages.entry(it["id"].as_str()).or_default().push(&it["stage"]));
        assert!(stages.values().all(|it| *it == ["OperationStart", "OperationComplete"]), "{log}");
        for ((key, token, decision), status) in requests.into_iter().zip(statuses) {
            let found =
                records.iter().filter(|it| it["request"]["endpoint"] == format!("/v1/kv/{key}"));
            let [start, end] = *found.collect::<Vec<_>>() else { panic!("{key}: {log}") };
            assert_eq!(end["auth"]["accessor_id"], token["AccessorID"], "{end}");
            assert!(!is_server || start["auth"] == end["auth"], "{start}");
            assert_eq!(end["response"]["status"], status.to_string());
            assert!(end["decision"].as_str().unwrap().ends_with(decision), "{end}");
        }
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn only_a_management_token_gets_the_credential_of_a_kubernetes_auth_method() {
    let server = start("n1", &["-dev"]);
    let [api, other] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [api, other] = [&api, &other].map(|it| format!("https://{}", it.local_addr().unwrap()));
    // Only logins look into a certificate.
    let pem = |der| format!("-----BEGIN CERTIFICATE-----\n{der}\n-----END CERTIFICATE-----");
    let put = |path: &str, host: &str, der, jwt: &str| {
        let config = json!({ "Host": host, "CACert": pem(der), "ServiceAccountJWT": jwt });
        let method = json!({ "Name": "k", "Type": "kubernetes", "Config": config });
        server.put(&format!("/v1/acl/auth-method{path}"), method.to_string())
    };
    eventually("the server has its key", || put("", &api, "MAEA", "a.hunter2.c").status == 200);
    server.put("/v1/acl/policy", r#"{"Name":"reader","Rules":"acl = \"read\""}"#);
    let reader =
        server.put("/v1/acl/token", r#"{"Policies":[{"Name":"reader"}]}"#).json()["SecretID"]
            .clone();
    let as_reader = format!("/k?token={}", reader.as_str().unwrap());
    for (path, is_shown) in [("/k", true), ("s", false), (&as_reader, false)] {
        let shown = server.get(&format!("/v1/acl/auth-method{path}"));
        assert!(
            shown.status == 200 && shown.text().contains("hunter2") == is_shown,
            "{path}: {}",
            shown.text()
        );
    }
    for path in ["", "/k"] {
        for (host, der, jwt, want) in [
            (&other, "MAEA", "", 400),
            (&other, "MAEA", "<hidden>", 400),
            (&api, "MAEB", "", 400),
            (&api, "MAEA", "<hidden>", 200),
        ] {
            assert_eq!(put(path, host, der, jwt).status, want, "{path} {host} {der} {jwt}");
        }
    }
    assert_eq!(put("/k", &other, "MAEB", "d.e.f").status, 200);
}
