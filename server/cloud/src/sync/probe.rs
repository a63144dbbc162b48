//! Answers the liveness probes of Kubernetes.

use std::future::{pending, ready};

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::PAUSE;

/// Answers each request with 200 or 503. Any pod may ask, so the reason is only in the log.
pub(super) async fn serve(listener: Option<TcpListener>, is_working: impl Fn() -> bool) -> ! {
    let Some(listener) = listener else { pending().await };
    let mut connections = JoinSet::new();
    loop {
        if CONNECTIONS_MAX <= connections.len() {
            connections.join_next().await;
        }
        let Ok((stream, _)) = listener.accept().await else {
            sleep(PAUSE).await;
            continue;
        };
        let mut response = Response::new(String::new());
        if !is_working() {
            *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        }
        let service = service_fn(move |_| ready(Ok::<_, !>(response.clone())));
        let connection =
            http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
        connections.spawn(timeout(2 * PAUSE, connection));
    }
}

const CONNECTIONS_MAX: usize = 64;
