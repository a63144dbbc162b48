//! Finds credentials for AWS, in the places where its own programs look for them.
//!
//! A profile that assumes a role or uses SSO fails the join if `AWS_PROFILE` names it. For the default profile, the agent
//! warns and goes on to the next source.

use roxmltree::Document;
use serde_json::Value;
use tracing::warn;
use tribune_base::secret::Secret;
use tribune_client::program::Program;

use super::SECRET_KEYS;
use super::metadata::Metadata;
use super::request::{form, send, text};
use super::settings::{Section, Settings};
use crate::join::Provider;
use crate::{credential_helper, read, variable};

#[derive(Debug)]
pub(super) struct Credentials {
    pub(super) id: Secret,
    pub(super) secret: Secret,
    pub(super) token: Option<Secret>,
    /// Where they are from, for messages.
    pub(super) source: String,
}

impl Credentials {
    /// Takes the first source that is configured. If that fails, no other one is tried.
    pub(super) async fn find(
        provider: &Provider,
        settings: &Settings,
        region: &str,
        metadata: &mut Metadata<'_>,
    ) -> Result<Self, String> {
        let own = SECRET_KEYS.map(|it| provider.get(it).map(str::to_owned));
        let variables = KEYS.map(|it| variable(&it.to_uppercase()));
        let (parts, source) = if own[0].is_some() {
            (Ok(own), "the setting access_key_id".to_owned())
        } else if variables[0].is_some() {
            (Ok(variables), "the variable AWS_ACCESS_KEY_ID".to_owned())
        } else if let Some(path) = settings.get("web_identity_token_file") {
            (of_web_identity(settings, &path, region).await, format!("the web identity in {path}"))
        } else {
            of_profile_or_machine(settings, metadata).await
        };
        let lacking = |why: &str| format!("there are no credentials from {source}: {why}");
        let [id, secret, token] = parts.map_err(|it| lacking(&it))?.map(|it| it.map(Secret));
        let (id, secret) =
            id.zip(secret).ok_or_else(|| lacking("the access key or its secret is missing"))?;
        Ok(Self { id, secret, token, source })
    }
}

/// The id of the access key, its secret, and the session token.
type Parts = [Option<String>; 3];

async fn of_web_identity(settings: &Settings, path: &str, region: &str) -> Result<Parts, String> {
    let (role, token) = (settings.get("role_arn").ok_or("AWS_ROLE_ARN is not set")?, read(path)?);
    let body = form(&[
        ("Action", "AssumeRoleWithWebIdentity"),
        ("Version", "2011-06-15"),
        ("RoleArn", &role),
        ("RoleSessionName", settings.get("role_session_name").as_deref().unwrap_or("tribune")),
        ("WebIdentityToken", &token),
    ]);
    let answer =
        send(settings, "POST", &settings.endpoint(None, "sts", region), Vec::new(), &body).await;
    let answer = answer.map_err(|it| it.without(&[&token]))?;
    let answer = Document::parse(&answer).map_err(|_| "STS answers with invalid XML")?;
    let field = |it| {
        text(answer.root_element(), &format!("AssumeRoleWithWebIdentityResult/Credentials/{it}"))
    };
    Ok(["AccessKeyId", "SecretAccessKey", "SessionToken"].map(field))
}

/// Also returns the source. A profile without credentials leaves them to the machine.
async fn of_profile_or_machine(
    settings: &Settings,
    metadata: &mut Metadata<'_>,
) -> (Result<Parts, String>, String) {
    let profile = format!("the profile {}", settings.profile_name());
    let keys =
        |it: &Section| it.contains_key(KEYS[0]).then(|| KEYS.map(|key| it.get(key).cloned()));
    let [first, second] = settings.sections.each_ref().map(|it| it.as_ref().and_then(keys));
    let unsupported = UNSUPPORTED.into_iter().find(|it| settings.of_profile(it).is_some());
    let mut skipped = settings.problem.clone().or_else(|| {
        Some(format!("{} in {profile} is not supported. Use credential_process", unsupported?))
    });
    let relative = variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
        .map(|it| format!("http://169.254.170.2{it}"));
    let (parts, source) = if let Some(parts) = first {
        (Ok(parts), profile)
    } else if let Some(line) = settings.of_profile("credential_process") {
        (of_process(line).await, format!("credential_process in {profile}"))
    } else if let Some(parts) = second {
        (Ok(parts), profile)
    } else if settings.named_profile.is_some()
        && (skipped.is_some() || settings.sections == [None, None])
    {
        (Err(skipped.take().unwrap_or_else(|| "no file has such a profile".to_owned())), profile)
    } else if let Some(url) = relative.or_else(|| variable("AWS_CONTAINER_CREDENTIALS_FULL_URI")) {
        (of_container(settings, &url).await, "the role of the container".to_owned())
    } else {
        (
            metadata.credentials().await.and_then(|it| of_json(&it)),
            "the role of the instance".to_owned(),
        )
    };
    let Some(skipped) = skipped else { return (parts, source) };
    warn!("provider=aws tries {source}: {skipped}");
    (parts, format!("{source} ({skipped})"))
}

async fn of_process(line: String) -> Result<Parts, String> {
    // The account of a service often has no login shell.
    let program = Program::Words(vec!["/bin/sh".to_owned(), "-c".to_owned(), line]);
    Ok(parts_of(&credential_helper::run(&program, &[]).await?, "SessionToken"))
}

async fn of_container(settings: &Settings, url: &str) -> Result<Parts, String> {
    let token = variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE").map(read).transpose()?;
    let token = token.or_else(|| variable("AWS_CONTAINER_AUTHORIZATION_TOKEN"));
    let headers = Vec::from_iter(token.clone().map(|it| ("authorization".to_owned(), it)));
    let answer = send(settings, "GET", url, headers, "").await;
    of_json(&answer.map_err(|it| it.without(&[&token.unwrap_or_default()]))?)
}

fn of_json(text: &str) -> Result<Parts, String> {
    Ok(parts_of(&serde_json::from_str(text).map_err(|_| "the answer is no JSON")?, "Token"))
}

fn parts_of(answer: &Value, token_field: &str) -> Parts {
    let field = |key| answer[key].as_str().filter(|it: &&str| !it.is_empty()).map(str::to_owned);
    ["AccessKeyId", "SecretAccessKey", token_field].map(field)
}

const KEYS: [&str; 3] = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];

/// These keys of a profile select other sources.
const UNSUPPORTED: [&str; 4] = ["role_arn", "sso_session", "sso_start_url", "login_session"];
