//! The agent's listeners for clients: HTTP, DNS and xDS.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;

use tokio::runtime::Builder;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tracing::info;
use tribune_api::admission::HttpAdmission;
use tribune_api::plan::Context;
use tribune_base::rng::Rng;
use tribune_io::edge::dns::{self as dns_server, Catalog, Recursion, Server as DnsServer};
use tribune_io::edge::http::{self, Api, Reloads};
use tribune_io::edge::protection::{AuditLog, Protection, RateLimiter};
use tribune_io::edge::xds;
use tribune_io::handle::AgentHandle;
use tribune_io::net::{Net as _, TokioNet, with_ipv6};
use tribune_io::tls::HttpsListener;

use super::reload::LiveSettings;
use super::task::boxed;
use super::{Failed, settings, socket};
use crate::client::own::OwnListener;
use crate::config::{Config, Listen, UnixSocket};
use crate::log;

/// The running HTTP and DNS servers.
#[derive(Debug)]
pub(super) struct Edge {
    http: JoinSet<()>,
    _dns: Vec<DnsServer>,
}

impl Edge {
    /// Starts to listen at all addresses in the configuration.
    pub(super) async fn start(
        config: &Config,
        context: &Context,
        seed: u64,
        agent: &AgentHandle,
        (live, reloads): (&LiveSettings, Reloads),
        stop: watch::Receiver<bool>,
    ) -> Result<Self, Failed> {
        // DNS is first, because programs wait for HTTP, and a packet that arrives too early is lost.
        let recursion = Some(Arc::new(Recursion::default()));
        let catalog = Arc::new(Catalog::new(agent.clone(), live.dns.clone(), recursion));
        let mut rng = Rng::stream(seed, "edge");
        let sockets = settings::fewer_threads()
            .unwrap_or_else(|| thread::available_parallelism().map_or(1, usize::from));
        let mut dns = Vec::new();
        for addr in &config.dns_listen {
            let addr = &with_ipv6(*addr, config.dns_listen.iter().copied());
            let failed = |it: io::Error| cannot_listen("DNS", addr, "ports.dns", &it);
            let source = Arc::clone(&catalog);
            let tcp =
                DnsServer::start(&TokioNet, *addr, source, &live.connections, rng.draw()).await;
            dns.push(tcp.map_err(failed)?);
            for _ in 0..sockets {
                let source = Arc::clone(&catalog);
                answer_packets(*addr, source, rng.draw()).await.map_err(failed)?;
            }
            info!(address = %addr, "Started DNS server");
        }
        let mut headers: Vec<_> = config.http.response_headers.clone().into_iter().collect();
        if context.translate_wan_addrs {
            headers.push(("X-Consul-Translate-Addresses".to_owned(), "true".to_owned()));
        }
        let api = Arc::new(Api {
            agent: agent.clone(),
            headers,
            connections: live.connections.clone(),
            head_len_max: config.http.max_header_bytes,
            timeouts: config.http.timeouts,
            reloads: Some(reloads),
            log: log::monitor(),
            join_port: config.ports.serf_lan,
            join_port_wan: config.ports.serf_wan.unwrap_or(WAN_PORT),
            date: true,
        });
        let mut http = JoinSet::new();
        listen_xds(config, live, &api, &stop, &mut http).await?;
        for listen in &config.http_listen {
            let all = config.http_listen.iter().filter_map(tcp);
            let wider = tcp(listen).map(|it| Listen::Tcp(with_ipv6(it, all)));
            listen_http(
                wider.as_ref().unwrap_or(listen),
                &config.http.unix_socket,
                &api,
                &stop,
                &mut http,
            )
            .await?;
        }
        listen_https(config, live, &api, &stop, &mut http).await?;
        if let Some(url) = ui_url(config) {
            info!("The web interface is at {url}");
        }
        Ok(Self { http, _dns: dns })
    }

    /// Waits until the HTTP servers have answered all requests in progress.
    pub(super) async fn drained(&mut self) {
        while self.http.join_next().await.is_some() {}
    }
}

/// Where a browser on this machine finds the web interface.
pub(super) fn ui_url(config: &Config) -> Option<String> {
    let http = config.http_listen.iter().find_map(tcp).map(|it| ("http", it));
    let (scheme, addr) = http.or_else(|| Some(("https", *config.https_listen.first()?)))?;
    let is_any = addr.ip().is_unspecified();
    let host = if is_any { format!("localhost:{}", addr.port()) } else { addr.to_string() };
    config.ui.enabled.then(|| format!("{scheme}://{host}{}", config.ui.content_path))
}

/// Opens the audit log, and returns it with the restrictions and limits for clients.
pub(super) fn protection(config: &Config, seed: u64) -> Result<Arc<Protection>, Failed> {
    let admission = HttpAdmission {
        ui: config.ui.enabled.then(|| config.ui.content_path.clone()),
        ..config.http.admission.clone()
    };
    let rates = RateLimiter::new(config.rates, Rng::stream(seed, "rates").draw());
    let audit = AuditLog::open(&config.audit).map_err(|it| Failed::new("audit", it))?;
    let protection = Protection::new(admission, rates, audit, settings::REQUESTS_MAX);
    let protection = protection.with_memory(settings::requests_max_size(config));
    protection.follow_process().map_err(|it| Failed::new("threads cannot be started", it))?;
    Ok(Arc::new(protection))
}

/// Answers DNS packets at `addr` in a thread of its own, until the process ends. The kernel distributes the
/// packets over all sockets that are bound to the same address.
async fn answer_packets(addr: SocketAddr, source: Arc<Catalog>, seed: u64) -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let (bound, result) = oneshot::channel();
    thread::Builder::new().name("dns".into()).spawn(move || {
        runtime.block_on(async move {
            // The receiver is gone if the agent stops at this moment.
            match TokioNet.bind(addr).await {
                Ok(socket) if addr.ip().is_unspecified() => match dns_server::Wildcard::new(socket)
                {
                    Ok(socket) => {
                        _ = bound.send(Ok(()));
                        dns_server::serve_wildcard(socket, source, seed).await;
                    }
                    Err(error) => _ = bound.send(Err(error)),
                },
                Ok(socket) => {
                    _ = bound.send(Ok(()));
                    dns_server::serve_udp(socket, source, seed).await;
                }
                Err(error) => _ = bound.send(Err(error)),
            }
        });
    })?;
    result.await.unwrap_or_else(|_| Err(io::Error::other("the thread ended")))
}

async fn listen_http(
    listen: &Listen,
    owner: &UnixSocket,
    api: &Arc<Api>,
    stop: &watch::Receiver<bool>,
    tasks: &mut JoinSet<()>,
) -> Result<(), Failed> {
    let (api, stop) = (Arc::clone(api), stop.clone());
    match listen {
        Listen::Tcp(addr) => {
            let listener = TokioNet.listen(*addr).await;
            let listener = listener.map_err(|it| cannot_listen("HTTP", addr, "ports.http", &it))?;
            tasks.spawn(boxed(http::listen(listener, api, stop)));
            info!(address = %addr, "Started HTTP server");
        }
        Listen::Unix(path) => {
            let listener = socket::bind(path, owner)?;
            tasks.spawn(boxed(http::listen(listener, api, stop)));
            info!(address = %path.display(), "Started HTTP server");
        }
    }
    Ok(())
}

async fn listen_https(
    config: &Config,
    live: &LiveSettings,
    api: &Arc<Api>,
    stop: &watch::Receiver<bool>,
    tasks: &mut JoinSet<()>,
) -> Result<(), Failed> {
    for addr in &config.https_listen {
        let addr = &with_ipv6(*addr, config.https_listen.iter().copied());
        let listener = TokioNet.listen(*addr).await;
        let listener = listener.map_err(|it| cannot_listen("HTTPS", addr, "ports.https", &it))?;
        let listener =
            HttpsListener::new(listener, live.credentials.https(), config.tls.https_handshake_max);
        tasks.spawn(boxed(http::listen(listener, Arc::clone(api), stop.clone())));
        info!(address = %addr, "Started HTTPS server");
    }
    if config.http_listen.is_empty() {
        tasks.spawn(boxed(http::listen(OwnListener::install(), Arc::clone(api), stop.clone())));
    }
    Ok(())
}

async fn listen_xds(
    config: &Config,
    live: &LiveSettings,
    api: &Arc<Api>,
    stop: &watch::Receiver<bool>,
    tasks: &mut JoinSet<()>,
) -> Result<(), Failed> {
    if config.xds_listen.is_empty() {
        return Ok(());
    }
    let shown = config.xds_listen.iter().map(|it| {
        let address = match &it.address {
            Listen::Tcp(addr) => addr.to_string(),
            // Clients have other working directories.
            Listen::Unix(path) => {
                format!("unix://{}", std::path::absolute(path).as_ref().unwrap_or(path).display())
            }
        };
        tribune_xds::status::Listener { address, has_tls: it.has_tls }
    });
    let shown: Vec<_> = shown.collect();
    let server = xds::Server::new(Arc::clone(api), (*live.dns.get()).clone(), shown.clone());
    for (listen, shown) in config.xds_listen.iter().zip(shown) {
        let (server, stop) = (Arc::clone(&server), stop.clone());
        match &listen.address {
            Listen::Unix(path) => tasks.spawn(boxed(xds::listen(
                socket::bind(path, &config.http.unix_socket)?,
                server,
                stop,
            ))),
            Listen::Tcp(addr) => {
                let addr =
                    &with_ipv6(*addr, config.xds_listen.iter().filter_map(|it| tcp(&it.address)));
                let listener = TokioNet.listen(*addr).await;
                let listener =
                    listener.map_err(|it| cannot_listen("xDS", addr, "ports.xds", &it))?;
                if listen.has_tls {
                    let (https, handshake_max) =
                        (live.credentials.https(), config.tls.https_handshake_max);
                    let listener = HttpsListener::new(listener, https, handshake_max).for_http2();
                    tasks.spawn(boxed(xds::listen(listener, server, stop)))
                } else {
                    tasks.spawn(boxed(xds::listen(listener, server, stop)))
                }
            }
        };
        info!(address = %shown.address, tls = shown.has_tls, "Started xDS server");
    }
    Ok(())
}

const fn tcp(listen: &Listen) -> Option<SocketAddr> {
    if let Listen::Tcp(addr) = listen { Some(*addr) } else { None }
}

/// Describes why the agent cannot listen for `what` at `addr`, and what the operator can do. `key` sets the
/// port.
pub(super) fn cannot_listen(what: &str, addr: &SocketAddr, key: &str, why: &io::Error) -> Failed {
    #[allow(clippy::wildcard_enum_match_arm)] // `ErrorKind` has many variants.
    let advice = match why.kind() {
        io::ErrorKind::AddrInUse => {
            format!("Stop the process that listens there, or choose another port with {key}")
        }
        io::ErrorKind::AddrNotAvailable => {
            "This machine does not have that address: correct bind_addr, client_addr or addresses"
                .to_owned()
        }
        io::ErrorKind::PermissionDenied => format!(
            "Ports below 1024 need the capability CAP_NET_BIND_SERVICE: grant it, or choose another \
             port with {key}"
        ),
        _ => format!("Check the address and {key}"),
    };
    Failed::new(format!("cannot listen for {what} at {addr}"), format!("{why}. {advice}"))
}

/// The default port for joining the WAN pool, on an agent that has no WAN port itself.
const WAN_PORT: u16 = 8_302;

#[test]
fn a_listen_error_comes_with_advice_for_its_cause() {
    let addr = "10.9.9.9:80".parse().unwrap();
    let text =
        |kind: io::ErrorKind| cannot_listen("DNS", &addr, "ports.dns", &kind.into()).to_string();
    let taken = text(io::ErrorKind::AddrInUse);
    assert!(taken.starts_with("cannot listen for DNS at 10.9.9.9:80: "), "{taken}");
    assert!(taken.ends_with("or choose another port with ports.dns"), "{taken}");
    assert!(text(io::ErrorKind::AddrNotAvailable).contains("does not have that address"));
    assert!(text(io::ErrorKind::PermissionDenied).contains("CAP_NET_BIND_SERVICE"));
}
