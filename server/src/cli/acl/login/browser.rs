//! `tribune login -type=oidc`: sends the user's browser to the provider, and waits for its return.

use std::future::ready;
use std::io;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tribune_api::login::oidc::{AUTH_URL, CALLBACK, Callback, ExpectedIssuer, LIFETIME};
use tribune_io::{entropy, platform};

use super::{post, text};
use crate::cli::client::Client;
use crate::cli::terminal::{Terminal, describe};

/// Returns the new token. `login` has the fields that all logins have.
pub(super) fn log_in(
    client: &Client,
    mut login: Value,
    address: &str,
    terminal: &mut Terminal<'_>,
) -> Result<Value, String> {
    let failed = |it: io::Error| {
        format!("listen on {address} (-oidc-callback-listen-addr): {}", describe(&it))
    };
    let listener = client.runtime.block_on(listen(address)).map_err(failed)?;
    login["RedirectURI"] = format!("http://{address}/oidc/callback").into();
    login["ClientNonce"] = format!("{:x}", entropy::draw().map_err(|it| describe(&it))?).into();
    let begun = post(client, AUTH_URL, &login)?;
    let url = text(&begun["AuthURL"]);
    // An opener would also run a file, or take the text as an option.
    let parts =
        url.split_once('?').filter(|_| url.starts_with("https://") || url.starts_with("http://"));
    let state = Callback::parse(parts.ok_or("the agent has sent no URL")?.1).state;
    terminal.note(format!("Sign in with your browser. If it does not open, go to:\n\n    {url}\n"));
    let mut browser = Command::new(terminal.env("BROWSER").unwrap_or(platform::URL_OPENER));
    _ = browser.arg(&url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();

    let query =
        client.runtime.block_on(async { timeout(LIFETIME, receive(listener, &state)).await });
    let query = query.map_err(|_| "the browser has not returned within ten minutes")?;
    let code = ExpectedIssuer::of(&begun).callback(&query.map_err(failed)?).code?;
    let body = json!({ "AuthMethod": login["AuthMethod"], "ClientNonce": login["ClientNonce"], "State": state, "Code": code.0 });
    post(client, CALLBACK, &body)
}

/// Takes the first address of the name that this machine has. If that is in use, the browser would reach the other program.
async fn listen(address: &str) -> io::Result<TcpListener> {
    let mut result = Err(io::ErrorKind::AddrNotAvailable.into());
    for address in tribune_io::resolver::resolve(address).await? {
        result = TcpListener::bind(address).await;
        if !result.as_ref().is_err_and(|it| it.kind() != io::ErrorKind::AddrInUse) {
            break;
        }
    }
    result
}

/// Returns the query with which the browser has returned. Browsers also open connections that they never use, and ask for icons.
async fn receive(listener: TcpListener, state: &str) -> io::Result<String> {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                connections.spawn(answer(accepted?.0, state.to_owned()));
            }
            Some(ended) = connections.join_next() => {
                if let Some(query) = ended? {
                    return Ok(query);
                }
            }
        }
    }
}

/// Answers one request. Returns its query if it belongs to this login.
async fn answer(stream: TcpStream, state: String) -> Option<String> {
    let received = OnceLock::new();
    let service = service_fn(|request| {
        let query = request.uri().query().unwrap_or_default();
        let (status, text) = if Callback::parse(query).state == state {
            _ = received.set(query.to_owned());
            (StatusCode::OK, "You can close this page. The login continues in your terminal.\n")
        } else {
            (StatusCode::BAD_REQUEST, "The state does not belong to the login that waits here.\n")
        };
        let mut response = Response::new(text.to_owned());
        *response.status_mut() = status;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        ready(Ok::<_, !>(response))
    });
    _ = http1::Builder::new()
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service)
        .await;
    received.into_inner()
}
