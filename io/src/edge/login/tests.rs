//! Credentials of three kinds of issuers: a static key, a key set over HTTPS, and Kubernetes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use rcgen::KeyPair;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tribune_api::login::Config;

use super::request::DOCUMENT_LEN_MAX;
use super::verifier::*;
use super::*;

fn parse(kind: &str, config: &Value) -> Config {
    Config::parse(kind, config, &tribune_api::acl::Settings::default()).unwrap().0
}

/// An HTTPS server with a document for each path. It records its requests.
#[derive(Default)]
struct Issuer {
    url: String,
    certificate: String,
    documents: Mutex<BTreeMap<&'static str, Value>>,
    requests: Mutex<Vec<String>>,
    /// The issuer answers only while this is not locked.
    gate: tokio::sync::Mutex<()>,
}

impl Issuer {
    async fn start() -> Arc<Self> {
        let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let key = own.signing_key.serialize_der().try_into().unwrap();
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let config = rustls::ServerConfig::builder_with_provider(provider.into());
        let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let config = config.with_single_cert(vec![own.cert.der().clone()], key).unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let issuer = Arc::new(Self { url, certificate: own.cert.pem(), ..Self::default() });
        let this = Arc::clone(&issuer);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(stream) = acceptor.accept(stream).await else { continue };
                _ = http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), service_fn(|it| this.answer(it)))
                    .await;
            }
        });
        issuer
    }

    async fn answer(
        &self,
        request: hyper::Request<Incoming>,
    ) -> http::Result<hyper::Response<String>> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        self.requests.lock().unwrap().push(format!("{head:?} {}", String::from_utf8_lossy(&body)));
        drop(self.gate.lock().await);
        match self.documents.lock().unwrap().get(head.uri.path()) {
            Some(document) => hyper::Response::builder().body(document.to_string()),
            None => hyper::Response::builder()
                .status(302)
                .header("Location", "/keys")
                .body(String::new()),
        }
    }

    fn publish(&self, path: &'static str, document: Value) {
        self.documents.lock().unwrap().insert(path, document);
    }

    /// Replaces the key set by a new key, and returns a JWT of that key.
    fn rotate(&self, id: &str) -> String {
        let key = EncodingKey::from_ec_der(
            &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_der(),
        );
        let mut jwk = json!(Jwk::from_encoding_key(&key, Algorithm::ES256).unwrap());
        jwk["kid"] = id.into();
        self.publish("/keys", json!({ "keys": [{ "kty": "unknown" }, jwk] }));
        sign(&key, Algorithm::ES256, id, &self.url)
    }
}

fn sign(key: &EncodingKey, algorithm: Algorithm, id: &str, issuer: &str) -> String {
    let header = Header { kid: Some(id.to_owned()), ..Header::new(algorithm) };
    jsonwebtoken::encode(&header, &json!({ "iss": issuer, "iat": 1, "exp": u32::MAX }), key)
        .unwrap()
}

async fn advance(minutes: u64) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_mins(minutes)).await;
    tokio::time::resume();
}

#[tokio::test]
async fn a_static_key_accepts_only_its_own_signatures() {
    for (kind, algorithm) in [
        (&rcgen::PKCS_RSA_SHA256, Algorithm::RS256),
        (&rcgen::PKCS_ECDSA_P384_SHA384, Algorithm::ES384),
        (&rcgen::PKCS_ED25519, Algorithm::EdDSA),
    ] {
        let pair = KeyPair::generate_for(kind).unwrap();
        let readers =
            [EncodingKey::from_rsa_pem, EncodingKey::from_ec_pem, EncodingKey::from_ed_pem];
        let key =
            readers.iter().find_map(|read| read(pair.serialize_pem().as_bytes()).ok()).unwrap();
        let [jwt, other] = ["a", "b"].map(|it| sign(&key, algorithm, "", it));
        let payload = other.split('.').nth(1).unwrap();
        let forged = [
            jwt.replace(jwt.split('.').nth(1).unwrap(), payload),
            sign(
                &EncodingKey::from_secret(pair.public_key_raw()).unwrap(),
                Algorithm::HS256,
                "",
                "a",
            ),
            format!("eyJhbGciOiJub25lIn0.{payload}."), // {"alg":"none"}
        ];
        let certificate = rcgen::CertificateParams::default().self_signed(&pair).unwrap();
        for pem in [pair.public_key_pem(), certificate.pem()] {
            let config = parse("jwt", &json!({ "JWTValidationPubKeys": [pem] }));
            Verifier::default().verify(&config, &jwt).await.unwrap();
            for jwt in &forged {
                Verifier::default().verify(&config, jwt).await.unwrap_err();
            }
        }
    }
}

#[tokio::test]
async fn an_unknown_key_is_fetched_once_a_minute_and_a_removed_one_expires() {
    let (issuer, verifier) = (Issuer::start().await, Verifier::default());
    let config =
        json!({ "JWKSURL": format!("{}/keys", issuer.url), "JWKSCACert": issuer.certificate });
    let config = parse("jwt", &config);
    let login = async |jwt: &str| {
        (verifier.verify(&config, jwt).await.is_ok(), issuer.requests.lock().unwrap().len())
    };
    assert_eq!(login(&issuer.rotate("1")).await, (true, 1));
    assert_eq!(login(&issuer.rotate("2")).await, (true, 2));
    let third = issuer.rotate("3");
    assert_eq!(login(&third).await, (false, 2));
    advance(1).await;
    assert_eq!(login(&third).await, (true, 3));
    issuer.rotate("4");
    assert_eq!(login(&third).await, (true, 3));
    advance(5).await;
    assert_eq!(login(&third).await, (false, 4));
}

#[tokio::test]
async fn the_last_keys_work_for_an_hour_while_the_issuer_fails() {
    let (issuer, verifier) = (Issuer::start().await, Verifier::default());
    let config =
        json!({ "JWKSURL": format!("{}/keys", issuer.url), "JWKSCACert": issuer.certificate });
    let config = parse("jwt", &config);
    let login = async |jwt: &str| verifier.verify(&config, jwt).await.map(drop);
    let (other, jwt) = (issuer.rotate("0"), issuer.rotate("1"));
    assert_eq!(login(&jwt).await, Ok(()));
    issuer.publish("/keys", json!("down"));
    for minutes in [6, 50] {
        advance(minutes).await;
        assert_eq!(login(&jwt).await, Ok(()));
        assert!(matches!(login(&other).await, Err(VerifyError::Issuer(_))));
    }
    advance(4).await;
    assert!(matches!(login(&jwt).await, Err(VerifyError::Issuer(_))));
    advance(1).await;
    assert_eq!(login(&issuer.rotate("2")).await, Ok(()));
}

#[tokio::test]
async fn a_login_with_a_known_key_does_not_wait_for_a_silent_issuer() {
    let (issuer, verifier) = (Issuer::start().await, Verifier::default());
    let config =
        json!({ "JWKSURL": format!("{}/keys", issuer.url), "JWKSCACert": issuer.certificate });
    let config = parse("jwt", &config);
    // The login is polled once.
    let at_once = async |jwt: &str| {
        tokio::select! {
            biased;
            result = verifier.verify(&config, jwt) => Some(result.is_ok()),
            () = std::future::ready(()) => None,
        }
    };
    let old = issuer.rotate("1");
    verifier.verify(&config, &old).await.unwrap();
    let (new, silence) = (issuer.rotate("2"), issuer.gate.lock().await);
    assert_eq!([at_once(&new).await, at_once(&old).await], [None, Some(true)]);
    drop(silence);
    verifier.verify(&config, &new).await.unwrap();
    // Shortly before the keys expire, a login causes a request and does not wait for it.
    advance(4).await;
    let newest = issuer.rotate("3");
    assert_eq!(at_once(&new).await, Some(true));
    while issuer.requests.lock().unwrap().len() < 3 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    verifier.verify(&config, &newest).await.unwrap();
    assert_eq!(issuer.requests.lock().unwrap().len(), 3);
}

#[tokio::test]
async fn discovery_accepts_only_a_short_direct_answer_of_the_trusted_issuer() {
    let (issuer, stranger) = (Issuer::start().await, Issuer::start().await);
    let (url, jwt) = (issuer.url.as_str(), issuer.rotate("1"));
    issuer.publish("/long", json!({ "keys": [], "more": "x".repeat(DOCUMENT_LEN_MAX) }));
    let config = json!({ "OIDCDiscoveryURL": url, "OIDCDiscoveryCACert": issuer.certificate });
    let config = parse("jwt", &config);
    for (name, keys, want) in [
        (url, format!("{url}/keys"), "Ok("),
        ("https://other", format!("{url}/keys"), "calls itself"),
        (url, format!("{url}/moved"), "status 302"),
        (url, format!("{url}/long"), "at most 1048576 bytes"),
        (url, "http://127.0.0.1:8500/v1/kv/a?raw".to_owned(), "not an https URL"),
        (url, stranger.url.clone(), "x509: "),
    ] {
        issuer.publish(
            "/.well-known/openid-configuration",
            json!({ "issuer": name, "jwks_uri": keys }),
        );
        let result = format!("{:?}", Verifier::default().verify(&config, &jwt).await);
        assert!(result.contains(want), "{want}: {result}");
    }
}

#[tokio::test]
async fn kubernetes_names_the_service_account_of_a_token() {
    let api = Issuer::start().await;
    let config =
        json!({ "Host": api.url, "CACert": api.certificate, "ServiceAccountJWT": "a.b.c\n" });
    let config = parse("kubernetes", &config);
    api.publish("/api/v1/namespaces/shop/serviceaccounts/web", json!({}));
    let annotations = json!({ "consul.hashicorp.com/service-name": "new" });
    api.publish(
        "/api/v1/namespaces/shop/serviceaccounts/old",
        json!({ "metadata": { "annotations": annotations } }),
    );
    for (is_valid, user, want) in [
        (true, "system:serviceaccount:shop:web", Some("web")),
        (true, "system:serviceaccount:shop:old", Some("new")),
        (false, "system:serviceaccount:shop:web", None),
        (true, "system:node:shop:web", None),
        (true, "system:serviceaccount:shop:web?", None),
    ] {
        let status = json!({ "authenticated": is_valid, "user": { "username": user, "uid": "7" } });
        api.publish("/apis/authentication.k8s.io/v1/tokenreviews", json!({ "status": status }));
        let claims = Verifier::default().verify(&config, "x.y.z").await;
        assert_eq!(
            claims.ok(),
            want.map(|it| Claims::of_service_account("shop", it, "7")),
            "{user}"
        );
    }
    let review = &api.requests.lock().unwrap()[0];
    assert!(
        ["POST", "\"Bearer a.b.c\"", r#""spec":{"token":"x.y.z"}"#]
            .iter()
            .all(|it| review.contains(it)),
        "{review}"
    );
}
