//! Finds credentials for AWS, in the places where its own programs look for them.

use std::collections::BTreeMap;

use roxmltree::Document;
use serde_json::Value;
use tribune_base::secret::Secret;

use super::SECRET_KEYS;
use super::request::{endpoint, form, send, text};
use crate::join::Provider;
use crate::{read, variable};

#[derive(Debug)]
pub(super) struct Credentials {
    pub(super) id: Secret,
    pub(super) secret: Secret,
    pub(super) token: Option<Secret>,
    /// Where they are from, for messages.
    pub(super) source: String,
}

/// The metadata service of an instance, in version 2.
#[derive(Default)]
pub(super) struct Metadata {
    token: Option<String>,
}

impl Credentials {
    /// Takes the first source that is configured. If that fails, no other one is tried.
    pub(super) async fn find(
        provider: &Provider,
        region: &str,
        metadata: &mut Metadata,
    ) -> Result<Self, String> {
        let settings = SECRET_KEYS.map(|it| provider.get(it).map(str::to_owned));
        let variables =
            ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"].map(variable);
        let relative = variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
            .map(|it| format!("http://169.254.170.2{it}"));
        let (parts, source) = if settings[0].is_some() {
            (Ok(settings), "the setting access_key_id".to_owned())
        } else if variables[0].is_some() {
            (Ok(variables), "the variable AWS_ACCESS_KEY_ID".to_owned())
        } else if let Some(path) = variable("AWS_WEB_IDENTITY_TOKEN_FILE") {
            (of_web_identity(&path, region).await, format!("the web identity in {path}"))
        } else if let Some(found) = of_shared_file() {
            found
        } else if let Some(url) =
            relative.or_else(|| variable("AWS_CONTAINER_CREDENTIALS_FULL_URI"))
        {
            (of_container(&url).await, "the role of the container".to_owned())
        } else {
            (metadata.credentials().await, "the role of the instance".to_owned())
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

async fn of_web_identity(path: &str, region: &str) -> Result<Parts, String> {
    let (role, token) = (variable("AWS_ROLE_ARN").ok_or("AWS_ROLE_ARN is not set")?, read(path)?);
    let body = form(&[
        ("Action", "AssumeRoleWithWebIdentity"),
        ("Version", "2011-06-15"),
        ("RoleArn", &role),
        ("RoleSessionName", variable("AWS_ROLE_SESSION_NAME").as_deref().unwrap_or("tribune")),
        ("WebIdentityToken", &token),
    ]);
    let answer = send("POST", &endpoint(None, "sts", region), Vec::new(), &body).await;
    let answer = answer.map_err(|it| it.without(&[&token]))?;
    let answer = Document::parse(&answer).map_err(|_| "STS answers with invalid XML")?;
    let field = |it| {
        text(answer.root_element(), &format!("AssumeRoleWithWebIdentityResult/Credentials/{it}"))
    };
    Ok(["AccessKeyId", "SecretAccessKey", "SessionToken"].map(field))
}

/// `None`: no profile is named, and there is no default one.
fn of_shared_file() -> Option<(Result<Parts, String>, String)> {
    let home = || std::env::home_dir().unwrap_or_default().join(".aws/credentials");
    let path = variable("AWS_SHARED_CREDENTIALS_FILE").map_or_else(home, Into::into);
    let named = variable("AWS_PROFILE");
    let profile = named.as_deref().unwrap_or("default");
    let found = if named.is_some() || path.exists() {
        read(&path).map(|it| section(&it, profile))
    } else {
        return None;
    };
    let parts = match found {
        Ok(keys) if keys.is_empty() && named.is_none() => return None,
        Ok(keys) if keys.is_empty() => Err("the file has no such profile".to_owned()),
        Ok(keys) if !keys.contains_key("aws_access_key_id") => Err(
            "it has no aws_access_key_id. Profiles with a role, SSO or a process are not supported"
                .to_owned(),
        ),
        Ok(mut keys) => Ok(["aws_access_key_id", "aws_secret_access_key", "aws_session_token"]
            .map(|it| keys.remove(it))),
        Err(error) => Err(error),
    };
    Some((parts, format!("the profile {profile} in {}", path.display())))
}

/// The settings in one section of an INI file.
fn section(text: &str, name: &str) -> BTreeMap<String, String> {
    let (mut found, mut is_inside) = (BTreeMap::new(), false);
    for line in text.split(['\n', '\r']).map(str::trim) {
        if let Some((title, _)) = line.strip_prefix('[').and_then(|it| it.split_once(']')) {
            is_inside = title.trim() == name;
        } else if let Some((key, value)) =
            line.split_once(['=', ':']).filter(|_| is_inside && !line.starts_with(['#', ';']))
        {
            // No credential has a space, so all that follows one is a comment.
            let value = value.split_whitespace().next().map(|it| it.trim_matches('"').to_owned());
            found.extend(value.map(|it| (key.trim().to_lowercase(), it)));
        }
    }
    found
}

async fn of_container(url: &str) -> Result<Parts, String> {
    let token = variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE").map(read).transpose()?;
    let token = token.or_else(|| variable("AWS_CONTAINER_AUTHORIZATION_TOKEN"));
    let headers = Vec::from_iter(token.clone().map(|it| ("authorization".to_owned(), it)));
    let answer = send("GET", url, headers, "").await;
    of_json(&answer.map_err(|it| it.without(&[&token.unwrap_or_default()]))?)
}

fn of_json(text: &str) -> Result<Parts, String> {
    let value: Value = serde_json::from_str(text).map_err(|_| "the answer is no JSON")?;
    let field = |key| value[key].as_str().filter(|it: &&str| !it.is_empty()).map(str::to_owned);
    Ok(["AccessKeyId", "SecretAccessKey", "Token"].map(field))
}

impl Metadata {
    pub(super) async fn get(&mut self, path: &str) -> Result<String, String> {
        if variable("AWS_EC2_METADATA_DISABLED").is_some_and(|it| it.eq_ignore_ascii_case("true")) {
            return Err("AWS_EC2_METADATA_DISABLED is set".to_owned());
        }
        let base = variable("AWS_EC2_METADATA_SERVICE_ENDPOINT");
        let base = base.as_deref().unwrap_or("http://169.254.169.254").trim_end_matches('/');
        if self.token.is_none() {
            let ttl = vec![("x-aws-ec2-metadata-token-ttl-seconds".to_owned(), "60".to_owned())];
            let token = send("PUT", &format!("{base}/latest/api/token"), ttl, "").await.map_err(|it| {
                format!("The metadata service gives no token ({}). In a container, it needs a hop limit of 2", it.without(&[]))
            })?;
            self.token = Some(token.trim().to_owned());
        }
        let headers = Vec::from_iter(
            self.token.clone().map(|it| ("x-aws-ec2-metadata-token".to_owned(), it)),
        );
        match send("GET", &format!("{base}/latest/meta-data/{path}"), headers, "").await {
            Ok(text) => Ok(text.trim().to_owned()),
            Err(it) if it.status == Some(404) && path == ROLES => {
                Err("it has no instance profile".to_owned())
            }
            Err(it) => Err(format!("The metadata service fails ({})", it.without(&[]))),
        }
    }

    async fn credentials(&mut self) -> Result<Parts, String> {
        let roles = self.get(ROLES).await?;
        of_json(&self.get(&format!("{ROLES}{}", roles.lines().next().unwrap_or_default())).await?)
    }
}

const ROLES: &str = "iam/security-credentials/";

#[test]
fn a_section_has_neither_comments_nor_the_keys_of_others() {
    let text = "[a]\r\nk=1\r\n[ b ] ; c\r\n# k = 2\r\n  K = x+/= # d\r\nempty =\r\n[c]\rk=3";
    assert_eq!(section(text, "b"), [("k".to_owned(), "x+/=".to_owned())].into());
}
