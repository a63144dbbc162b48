//! Logins. No input is accepted without a signature, and no key, configuration or payload causes a panic.
#![cfg_attr(fuzzing, no_main)]

use tribune_api::acl::Settings;
use tribune_api::login::{ClaimRules, Config};
use tribune_base::hcl::Value;
use tribune_base::time::WallTime;
use tribune_fuzz::fuzz_target;
use tribune_io::edge::login::{Jwt, PublicKey};

/// The public key of RFC 8037, appendix A.2.
const KEY: &str =
    r#"{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}"#;

/// `{"alg":"EdDSA"}`.
const HEADER: &str = "eyJhbGciOiJFZERTQSJ9.";

fuzz_target!(|data: &[u8]| {
    let text = String::from_utf8_lossy(data);
    let mut lines = text.lines();
    let token = lines.next().unwrap_or_default();
    let [payload, jwk, config]: [Value; 3] =
        [(); 3].map(|()| lines.next().and_then(|it| it.parse().ok()).unwrap_or_default());
    let _ = Config::parse("kubernetes", &config, &Settings::default());
    let rules = match Config::parse("jwt", &config, &Settings::default()) {
        Ok((Config::Jwt(_, rules), _)) => rules,
        _ => ClaimRules::default(),
    };
    let _ = rules.check(&payload, WallTime(1_000_000));
    let trusted = [PublicKey::from_jwk(&KEY.parse().unwrap()).unwrap()];
    let others: Vec<_> =
        PublicKey::from_jwk(&jwk).into_iter().chain(PublicKey::from_der(data)).collect();
    for token in [token, &format!("{HEADER}{token}")] {
        if let Ok(jwt) = Jwt::parse(token, &rules) {
            assert_eq!(jwt.verify(&trusted), None);
            jwt.verify(&others);
        }
    }
});
