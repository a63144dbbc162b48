//! The metadata service of an EC2 instance.

use super::request::{Headers, send};
use super::settings::Settings;

pub(super) struct Metadata<'a> {
    settings: &'a Settings,
    /// The token for version 2, or why version 1 is used. `None` before the first request.
    token: Option<Result<String, String>>,
}

impl<'a> Metadata<'a> {
    pub(super) const fn new(settings: &'a Settings) -> Self {
        Self { settings, token: None }
    }

    pub(super) async fn get(&mut self, path: &str) -> Result<String, String> {
        let settings = self.settings;
        if settings.is_on("ec2_metadata_disabled") {
            return Err("AWS_EC2_METADATA_DISABLED is set".to_owned());
        }
        let (own, mode) = (
            settings.get("ec2_metadata_service_endpoint"),
            settings.get("ec2_metadata_service_endpoint_mode"),
        );
        let base =
            own.as_deref().map_or_else(|| default_url(mode.as_deref()), Ok)?.trim_end_matches('/');
        let token = match self.token.take() {
            Some(it) => it,
            None => self.ask_for_token(base).await,
        };
        let token = self.token.insert(token);
        let headers = match token {
            Ok(it) => vec![("x-aws-ec2-metadata-token".to_owned(), it.trim().to_owned())],
            Err(why) if settings.is_on("ec2_metadata_v1_disabled") => return Err(why.clone()),
            Err(_) => Headers::new(),
        };
        match (
            send(settings, "GET", &format!("{base}/latest/meta-data/{path}"), headers, "").await,
            token,
        ) {
            (Ok(text), _) => Ok(text.trim().to_owned()),
            (Err(it), _) if it.status == Some(404) && path == ROLES => {
                Err("it has no instance profile".to_owned())
            }
            (Err(it), Ok(_)) => Err(format!("The metadata service fails ({})", it.without(&[]))),
            (Err(_), Err(why)) => Err(why.clone()),
        }
    }

    /// The credentials of the instance's role, in JSON.
    pub(super) async fn credentials(&mut self) -> Result<String, String> {
        let roles = self.get(ROLES).await?;
        self.get(&format!("{ROLES}{}", roles.lines().next().unwrap_or_default())).await
    }

    async fn ask_for_token(&self, base: &str) -> Result<String, String> {
        let ttl = vec![("x-aws-ec2-metadata-token-ttl-seconds".to_owned(), "60".to_owned())];
        let token = send(self.settings, "PUT", &format!("{base}/latest/api/token"), ttl, "").await;
        token.map_err(|it| {
            format!("The metadata service gives no token ({}). In a container, it needs a hop limit of 2", it.without(&[]))
        })
    }
}

fn default_url(mode: Option<&str>) -> Result<&str, &str> {
    match mode.map(str::to_lowercase).as_deref() {
        None | Some("ipv4") => Ok("http://169.254.169.254"),
        Some("ipv6") => Ok("http://[fd00:ec2::254]"),
        Some(_) => Err("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE must be IPv4 or IPv6"),
    }
}

const ROLES: &str = "iam/security-credentials/";

#[test]
fn the_mode_selects_the_family_of_the_address() {
    let is_ipv6 = |mode| default_url(mode).ok().map(|it| it.contains('['));
    assert_eq!([None, Some("IPv6"), Some("6")].map(is_ipv6), [Some(false), Some(true), None]);
}
