//! Reloads the configuration while the agent runs.

use std::convert::Infallible;
use std::sync::Arc;
use tokio::sync::{Notify, mpsc, oneshot};
use tracing::{error, info, warn};
use tribune_api::{acl, dns};
use tribune_base::time::Duration;
use tribune_core::Call;
use tribune_io::edge::dns::Settings;
use tribune_io::edge::http::Reloads;
use tribune_io::handle::AgentHandle;
use tribune_io::limit::Connections;
use tribune_local::Reload;

use super::checks::Checks;
use super::files::OpenFiles;
use super::security::Credentials;
use super::watches::Watches;
use super::{restore, settings, shown};
use crate::config::{BuildError, Config, Leave, WatchedFiles};
use crate::log;

/// Reads the configuration again from the same files and flags as at the start.
pub(crate) type ConfigLoader = Arc<dyn Fn() -> Result<Config, BuildError> + Send + Sync>;

/// The settings that can change while the agent runs, shared with the components that use them. Clones
/// share the same state.
#[derive(Clone, Debug)]
pub(super) struct LiveSettings {
    pub(super) dns: Settings,
    pub(super) connections: Connections,
    pub(super) checks: Checks,
    pub(super) credentials: Credentials,
}

impl LiveSettings {
    pub(super) fn new(config: &Config, credentials: Credentials, files: OpenFiles) -> Self {
        let per_address_max = config.limits.http_max_conns_per_client;
        let of_memory = tribune_api::memory::connections_max(settings::requests_max_size(config));
        let connections_max = files.clients_max().min(of_memory);
        Self {
            credentials,
            dns: Settings::new(settings::dns(config)),
            connections: Connections::new(per_address_max, connections_max).with_spare(),
            checks: Checks::new(config.check_connector.clone()),
        }
    }

    fn set(&self, config: &Config) {
        let before = self.dns.get();
        self.dns.set(dns::Config {
            // These settings cannot change without a restart.
            datacenter: before.datacenter.clone(),
            node: before.node.clone(),
            domain: before.domain.clone(),
            alt_domain: before.alt_domain.clone(),
            translate_wan_addrs: before.translate_wan_addrs,
            ..settings::dns(config)
        });
        self.connections.set_per_address_max(config.limits.http_max_conns_per_client);
        self.checks.set(config.check_connector.clone());
    }
}

/// A client's request for a reload. The channel takes the result.
pub(super) type ReloadRequest = oneshot::Sender<Result<(), String>>;

/// Applies changes of the configuration to a running agent.
pub(super) struct Reloader {
    loader: ConfigLoader,
    /// The configuration at the start. Settings that need a restart keep these values.
    started: Config,
    /// The configuration that was applied last.
    newest: Config,
    agent: AgentHandle,
    live: LiveSettings,
    watches: Watches,
    requests: mpsc::Receiver<ReloadRequest>,
}

impl Reloader {
    pub(super) fn new(
        loader: ConfigLoader,
        config: &Config,
        agent: AgentHandle,
        live: LiveSettings,
        requests: mpsc::Receiver<ReloadRequest>,
    ) -> Self {
        let watches = Watches::start(config);
        let (started, newest) = (config.clone(), config.clone());
        Self { loader, started, newest, agent, live, watches, requests }
    }

    /// Reloads at each request of a client, and at each notification of `hangups`.
    pub(super) async fn serve(&mut self, hangups: &Notify) -> Infallible {
        loop {
            tokio::select! {
                biased;
                // `reload` has logged the error.
                () = hangups.notified() => drop(self.reload().await),
                // The client may have disconnected.
                Some(request) = self.requests.recv() => drop(request.send(self.reload().await)),
            }
        }
    }

    /// Returns how the agent reacts to signals that stop it.
    pub(super) const fn leave(&self) -> Leave {
        self.started.leave
    }

    /// Reads the configuration, applies the settings that can change at runtime, and logs those that need a
    /// restart.
    ///
    /// # Errors
    ///
    /// The new configuration is invalid, and no setting has changed.
    async fn reload(&mut self) -> Result<(), String> {
        info!("Reloading configuration...");
        let reloaded = self.read_and_apply().await;
        match &reloaded {
            Ok(()) => info!("Configuration reloaded"),
            Err(reason) => error!("Configuration not reloaded, and no setting changed: {reason}"),
        }
        reloaded
    }

    async fn read_and_apply(&mut self) -> Result<(), String> {
        // The loader waits for files, and for the names of recursors.
        let loader = Arc::clone(&self.loader);
        let loaded = tokio::task::spawn_blocking(move || loader().map_err(|it| it.to_string()));
        let config = loaded.await.map_err(|it| it.to_string())??;
        let (services, checks) = restore::definitions(&config).map_err(|it| it.to_string())?;
        let reload = Reload {
            services,
            checks,
            meta: settings::meta(&config),
            discard_check_output: config.check.discard_output,
        };
        self.live.credentials.configure(&config).map_err(|it| it.to_string())?;
        // The whole configuration has been validated. From here on, only a stopped agent can cause an error.
        let acl = acl::Settings { primary: self.started.acl.primary.clone(), ..config.acl.clone() };
        for call in [Call::ReloadAcl(acl.into()), Call::Reload(Box::new(reload))] {
            self.agent.submit(call).await.map_err(|it| it.to_string())?;
        }
        self.live.set(&config);
        self.agent.protection().rates.set(config.rates);
        self.watches.set(&config.watches);
        log::set_level(config.log.level);
        self.agent.observer().configure(shown::observed(&self.started, &config));
        self.warn(&config);
        self.newest = config;
        Ok(())
    }

    /// Logs the settings that need a restart, and the warnings that are new.
    fn warn(&self, config: &Config) {
        for key in self.started.needing_restart(config) {
            warn!("{key} has changed, which takes effect after a restart");
        }
        for warning in config.warnings.iter().filter(|it| !self.newest.warnings.contains(it)) {
            warn!("{warning}");
        }
        for key in config.unsupported.iter().filter(|it| !self.newest.unsupported.contains(it)) {
            warn!("{key}");
        }
    }
}

/// Requests a reload whenever the files have changed and then stayed the same for a moment, so that a
/// certificate and its key are read together.
pub(super) async fn on_change(mut files: WatchedFiles, reloads: Reloads) {
    let (mut loaded, mut previous) = (files.digest, files.digest);
    loop {
        tokio::time::sleep(FILES_POLL).await;
        let Ok(read) = tokio::task::spawn_blocking(|| files.read_again()).await else { return };
        files = read;
        let current = files.digest;
        if current == previous && current != loaded {
            loaded = current;
            // The reloader logs the result.
            _ = reloads.send(oneshot::channel().0).await;
        }
        previous = current;
    }
}

const FILES_POLL: Duration = Duration::from_secs(1);
