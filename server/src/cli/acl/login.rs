//! `tribune login` and `tribune logout`.

mod browser;

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;

use bytes::Bytes;
use clap::Args;
use hyper::Method;
use serde_json::{Value, json};

use super::{connect, missing, text};
use crate::cli::assignment;
use crate::cli::client::{Client, Reply};
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal, describe};

/// Exchange the credential of an auth method for a token
#[derive(Args, Debug)]
pub(crate) struct Login {
    /// The name of the auth method. Required.
    #[arg(long, value_name = "name")]
    method: Option<String>,
    /// The type of the auth method. With oidc, you sign in with a browser.
    #[arg(long = "type", value_name = "type")]
    kind: Option<String>,
    /// The file with the credential, such as a JWT. Required unless the type is oidc.
    #[arg(long, value_name = "path")]
    bearer_token_file: Option<String>,
    /// The file that receives the secret of the new token. Required.
    #[arg(long, value_name = "path")]
    token_sink_file: Option<String>,
    /// The address to which the OIDC provider sends the browser back.
    #[arg(
        long,
        conflicts_with = "bearer_token_file",
        default_value = "localhost:8550",
        value_name = "address"
    )]
    oidc_callback_listen_addr: String,
    /// An addition to the token's description. May be repeated.
    #[arg(long, value_name = "key=value", value_parser = assignment)]
    meta: Vec<(String, String)>,
    #[command(flatten)]
    target: Target,
}

/// Delete a token that login has created
#[derive(Args, Debug)]
pub(crate) struct Logout {
    #[command(flatten)]
    target: Target,
}

impl Login {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let method = self.method.as_ref().ok_or_else(|| missing("method"))?;
        let sink = self.token_sink_file.as_ref().ok_or_else(|| missing("token-sink-file"))?;
        if self.target.token.is_some() || self.target.token_file.is_some() {
            return Err(Failure::new(
                "A login sends no token. Name its credential with -bearer-token-file",
            ));
        }
        let meta: BTreeMap<_, _> = self.meta.iter().cloned().collect();
        let mut body = json!({ "AuthMethod": method, "Meta": meta });
        let uses_browser = self.kind.as_deref() == Some("oidc") && self.bearer_token_file.is_none();
        if !uses_browser {
            body["BearerToken"] = self.bearer()?.into();
        }
        // `CONSUL_HTTP_TOKEN_FILE` often names the sink, which is still missing or has an expired token.
        let client =
            connect(&Target { token: Some(String::new()), ..self.target.clone() }, terminal)?;
        let token = if uses_browser {
            browser::log_in(&client, body, &self.oidc_callback_listen_addr, terminal)
        } else {
            post(&client, "/v1/acl/login", &body)
        };
        let token = token.map_err(|error| format!("Error logging in: {error}"))?;
        let secret = text(&token["SecretID"]);
        write_secret(sink, &secret).map_err(|error| {
            // Otherwise each attempt would leave a token behind.
            _ = Logout { target: Target { token: Some(secret), ..self.target.clone() } }
                .run(terminal);
            format!("Error writing token to file sink: {sink}: {}", describe(&error)).into()
        })
    }

    fn bearer(&self) -> Result<String, Failure> {
        let advice = "Missing required '-bearer-token-file' flag\nFor single sign-on, use -type=oidc instead.";
        let source = self.bearer_token_file.as_ref().ok_or_else(|| advice.to_owned())?;
        let bearer = crate::text::read(source)
            .map_err(|error| format!("open {source}: {}", describe(&error)))?;
        match bearer.trim() {
            "" => Err(format!("No bearer token found in {source}").into()),
            bearer => Ok(bearer.to_owned()),
        }
    }
}

fn post(client: &Client, path: &str, body: &Value) -> Result<Value, String> {
    let reply = client.request(&Method::POST, path, &[], body.to_string().into());
    reply.and_then(Reply::json).map_err(|it| it.to_string())
}

impl Logout {
    pub(crate) fn run(&self, terminal: &Terminal<'_>) -> Result<(), Failure> {
        let client = connect(&self.target, terminal)?;
        let reply = client.request(&Method::POST, "/v1/acl/logout", &[], Bytes::new());
        reply.and_then(Reply::ok).map_err(|error| format!("Error destroying token: {error}"))?;
        Ok(())
    }
}

/// Replaces a file in one step by one that only its owner may read.
fn write_secret(path: &str, secret: &str) -> io::Result<()> {
    if path == "/dev/stdout" || fs::metadata(path).is_ok_and(|it| !it.is_file()) {
        return fs::write(path, secret);
    }
    let temporary = format!("{path}.{:x}.tmp", tribune_io::entropy::draw()?);
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    let written = file.write_all(secret.as_bytes()).and_then(|()| file.sync_all());
    written
        .and_then(|()| fs::rename(&temporary, path))
        .inspect_err(|_| _ = fs::remove_file(&temporary))
}
