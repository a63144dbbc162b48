//! HTTP checks, which send a request and judge the status of the response.
//!
//! A check fails if the server offers only TLS before 1.2, CBC ciphers, RSA key exchange, or a P-521 key with TLS 1.2.

use tribune_base::time::Duration;
use tribune_local::{CheckOutcome, CheckSpec};
use tribune_state::Status;

use super::critical;
use crate::fetch::Request;
use crate::tls::Connector;

/// Executes an HTTP check.
pub(super) async fn run(
    connector: &Connector,
    spec: &CheckSpec,
    timeout: Duration,
) -> CheckOutcome {
    let CheckSpec::Http { url, method, headers, body, follow_redirects, tls, output_max } =
        spec.clone()
    else {
        panic!("not an HTTP check: {spec:?}")
    };
    let mut request = Request {
        method,
        url,
        headers,
        body: body.into(),
        follows_redirects: follow_redirects,
        tls,
        body_max: output_max,
    };
    for (name, value) in DEFAULTS {
        if !request.headers.iter().any(|it| it.0.eq_ignore_ascii_case(name)) {
            request.headers.push((name.to_owned(), value.to_owned()));
        }
    }
    match request.send(connector, timeout).await {
        Ok(response) => {
            let status = match response.status.as_u16() {
                200..300 => Status::Passing,
                429 => Status::Warning,
                _ => Status::Critical,
            };
            CheckOutcome { status, output: response.summary(&request) }
        }
        Err(error) => critical(error.to_string()),
    }
}

const DEFAULTS: [(&str, &str); 2] =
    [("User-Agent", "Consul Health Check"), ("Accept", "text/plain, text/*, */*")];
