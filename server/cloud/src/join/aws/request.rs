//! Requests to AWS: their signatures and their responses.

use std::time::Duration;

use aws_lc_rs::{digest, hmac};
use chrono::{DateTime, Datelike as _, Timelike as _};
use data_encoding::HEXLOWER;
use hyper::Uri;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use roxmltree::{Document, Node};
use tribune_base::time::WallTime;
use tribune_io::fetch::Request;
use tribune_io::tls::Connector;

use super::credentials::Credentials;
use super::settings::Settings;
use crate::read;

pub(super) type Headers = Vec<(String, String)>;

/// A request has failed.
#[derive(Debug)]
pub(super) struct Refusal {
    host: String,
    pub(super) status: Option<u16>,
    /// The name that AWS has for the error.
    code: String,
    /// It may quote the request.
    message: String,
}

impl Refusal {
    pub(super) fn is_transient(&self) -> bool {
        matches!(self.status, Some(429 | 500..))
            || ["RequestLimitExceeded", "Throttling"].contains(&&*self.code)
    }

    pub(super) fn is_denial(&self) -> bool {
        ["UnauthorizedOperation", "AccessDenied"].contains(&&*self.code)
    }

    /// Describes the failure without any of these secrets.
    pub(super) fn without(&self, secrets: &[&str]) -> String {
        let Self { host, status, code, message } = self;
        // Shorter ones are placeholders, which occur in ordinary words too.
        let secrets = secrets.iter().filter(|it| 8 <= it.len());
        let message = secrets.fold(message.clone(), |text, it| text.replace(it, "hidden"));
        let message = format!("{:.300}", message.trim().trim_end_matches('.'));
        match status {
            None => format!("{host}: {message}"),
            Some(status) if code.is_empty() => format!("{host} answers {status}"),
            Some(status) => format!("{host} answers {status} {code:.60}: {message}"),
        }
    }
}

/// Encodes the parameters that have a value, in the same way as the libraries of AWS.
pub(super) fn form(parameters: &[(&str, &str)]) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    let pairs = parameters.iter().filter(|it| !it.1.is_empty());
    pairs
        .map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, ESCAPED)))
        .collect::<Vec<_>>()
        .join("&")
        .replace("%20", "+")
}

/// Returns the body of a response with the status 200. A `POST` has a [form] as its body.
pub(super) async fn send(
    settings: &Settings,
    method: &str,
    url: &str,
    mut headers: Headers,
    body: &str,
) -> Result<String, Refusal> {
    let is_post = method == "POST";
    headers.extend(
        is_post.then(|| ("content-type".into(), "application/x-www-form-urlencoded".into())),
    );
    let (method, body) = (method.to_owned(), body.to_owned().into());
    let request = Request {
        method,
        url: url.to_owned(),
        headers,
        body,
        body_max: BODY_MAX,
        ..Request::default()
    };
    let response = async {
        let (connector, limit) = if is_post {
            (connector(settings)?, SERVICE_MAX)
        } else {
            (Connector::default(), LOCAL_MAX)
        };
        let response = request.send(&connector, limit).await.map_err(|it| it.reason)?;
        let too_long = || format!("the answer has more than {} MiB", BODY_MAX >> 20);
        Some(response).filter(|it| it.body.len() < BODY_MAX).ok_or_else(too_long)
    };
    let host = url.parse::<Uri>().ok().and_then(|it| it.host().map(str::to_owned));
    let host = host.unwrap_or_else(|| "the endpoint".to_owned());
    match response.await {
        Ok(response) if response.status == 200 => Ok(response.body),
        Ok(response) => {
            let document = Document::parse(&response.body).ok();
            let find =
                |name| document.as_ref()?.descendants().find(|it| it.has_tag_name(name))?.text();
            let [code, message] =
                ["Code", "Message"].map(|it| find(it).unwrap_or_default().to_owned());
            Err(Refusal { host, status: Some(response.status.as_u16()), code, message })
        }
        Err(message) => Err(Refusal { host, status: None, code: String::new(), message }),
    }
}

fn connector(settings: &Settings) -> Result<Connector, String> {
    let bundle = settings.get("ca_bundle").map(|it| Connector::from_pem(Some(&read(it)?), None));
    Ok(bundle
        .transpose()
        .map_err(|it| format!("AWS_CA_BUNDLE: {it}"))?
        .unwrap_or_default()
        .with_proxy())
}

/// The headers of a `POST` to EC2, with a signature of version 4.
pub(super) fn sign(
    url: &str,
    body: &str,
    region: &str,
    credentials: &Credentials,
    now: WallTime,
) -> Result<Headers, String> {
    let url: Uri = url.parse().map_err(|_| "the endpoint is no URL")?;
    let host = url.authority().ok_or("the endpoint has no host")?.to_string();
    let now = DateTime::from_timestamp_millis(now.0.cast_signed()).unwrap_or_default();
    let day = format!("{:04}{:02}{:02}", now.year(), now.month(), now.day());
    let time = format!("{day}T{:02}{:02}{:02}Z", now.hour(), now.minute(), now.second());
    let mut headers = vec![("host".to_owned(), host), ("x-amz-date".to_owned(), time.clone())];
    headers.extend(
        credentials.token.iter().map(|it| ("x-amz-security-token".to_owned(), it.0.clone())),
    );

    let names = headers.iter().map(|it| &*it.0).collect::<Vec<_>>().join(";");
    let lines: String = headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
    let hash =
        |text: &str| HEXLOWER.encode(digest::digest(&digest::SHA256, text.as_bytes()).as_ref());
    let request = format!("POST\n{}\n\n{lines}\n{names}\n{}", url.path(), hash(body));
    let scope = format!("{day}/{region}/ec2/aws4_request");
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hash(&request));
    let first_key = format!("AWS4{}", credentials.secret.0).into_bytes();
    let signature = scope.split('/').chain([&*text]).fold(first_key, |key, part| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec()
    });
    let (id, signature) = (&credentials.id.0, HEXLOWER.encode(&signature));
    let value = format!(
        "AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}"
    );
    headers.push(("authorization".to_owned(), value));
    Ok(headers)
}

/// The elements at a path such as `a/b`.
pub(super) fn below<'a, 'text>(node: Node<'a, 'text>, path: &str) -> Vec<Node<'a, 'text>> {
    path.split('/').fold(vec![node], |nodes, name| {
        nodes.iter().flat_map(Node::children).filter(|it| it.has_tag_name(name)).collect()
    })
}

pub(super) fn text(node: Node<'_, '_>, path: &str) -> Option<String> {
    below(node, path).first()?.text().map(|it| it.trim().to_owned())
}

/// For EC2 and STS, and for the services on the instance itself.
const SERVICE_MAX: Duration = Duration::from_secs(10);
const LOCAL_MAX: Duration = Duration::from_secs(2);

const BODY_MAX: usize = 64 << 20;
