//! The keys and certificates of a running agent.
//!
//! ```text
//!   configured files ────────────────────────────┐
//!   server:       [ keys ] ──> cluster keys ─────┼──> Credentials ──> other agents, HTTPS, the core
//!                                └─> [ issuer ]  │
//!   client agent: [ renewal ] ──> certificate ───┘
//! ```
//!
//! `setup` prepares the data directory at the first start, and `store` has its files.

mod issuer;
mod keys;
mod renewal;
mod setup;
mod store;

use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::{Notify, watch};
use tokio::task::{JoinSet, block_in_place};
use tokio::time::sleep;
use tracing::{error, info, warn};
use tribune_base::id::NodeId;
use tribune_base::time::{Duration, WallTime};
use tribune_core::Encryption;
use tribune_core::background::enroll::Affiliation;
use tribune_core::security::Security;
use tribune_core::view::TlsStatus;
use tribune_io::clock;
use tribune_io::gossip::Guard;
use tribune_io::handle::AgentHandle;
use tribune_io::rpc::Rpc;
use tribune_io::tls::certificate::Node;
use tribune_io::tls::{AgentTls, Https, Material, Settings, SettingsError};

use super::Failed;
use super::task::boxed;
use crate::config::{Config, Issuance};
use keys::Authorities;
pub(super) use setup::prepare;
use store::{Federation, Store};

/// The keys and certificates in use. Clones share them.
#[derive(Clone, Debug)]
pub(super) struct Credentials {
    /// The configuration at the start.
    config: Arc<Config>,
    node: Node,
    store: Store,
    rpc: Rpc,
    /// The keys of the LAN pool and of the WAN pool.
    guards: (Guard, Guard),
    https: watch::Sender<Https>,
    state: Arc<Mutex<State>>,
    /// Wakes the task that maintains the cluster keys.
    changed: Arc<Notify>,
}

#[derive(Clone, Debug, Default)]
struct State {
    configured: Configured,
    /// The certificates of the cluster's own authority.
    issued: Material,
    authorities: Arc<Authorities>,
    key_version: u64,
    /// The other datacenters, at a server of a secure one.
    federation: Federation,
    /// `None` until the agent runs.
    agent: Option<AgentHandle>,
}

/// The settings of the two listeners, with the content of their files.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
struct Configured {
    rpc: (Settings, Material),
    https: (Settings, Material),
}

impl Credentials {
    /// Loads the keys and certificates, and applies them to `rpc`.
    pub(super) fn new(
        config: &Config,
        id: NodeId,
        rpc: &Rpc,
        guards: (Guard, Guard),
    ) -> Result<Self, Failed> {
        let (node, store) = (own_node(config, id), Store::new(config));
        let (https, state, changed) = Default::default();
        let this = Self {
            config: Arc::new(config.clone()),
            node,
            store,
            rpc: rpc.clone(),
            guards,
            https,
            state,
            changed,
        };
        if config.server {
            if config.tls.issuance == Issuance::Secure {
                let federation = this.store.federation()?;
                this.state().federation = federation;
            }
            this.use_keys(this.store.keys()?)?;
        } else if config.tls.issuance != Issuance::Off {
            let issued = this.store.identity()?.material()?;
            this.update(|it| it.issued = issued)?;
        }
        this.configure(config)?;
        this.warn_of_gaps();
        Ok(this)
    }

    /// Uses the settings and the files of a configuration. After an error, the previous ones stay in use.
    pub(super) fn configure(&self, config: &Config) -> Result<(), Failed> {
        if let Some(key) = self.config.protection_needing_restart(config) {
            let reason = format!("{key} needs a restart. Restart the agent, or undo that change");
            return Err(Failed::new("protection", reason));
        }
        let tls = &config.tls;
        let https = if self.config.serves_tls() { &tls.https } else { &Settings::default() };
        let configured = Configured::read(&tls.rpc, https)?;
        let needs_key = self.config.server && (config.acl.is_on() || tls.issuance != Issuance::Off);
        if needs_key && self.state().authorities.keys.0.is_empty() {
            self.store_keys(setup::first_keys(&self.config)?)?;
            self.changed.notify_one();
        }
        self.update(|it| it.configured = configured)
    }

    /// What the core needs to know.
    pub(super) fn security(&self) -> Security {
        self.state().security()
    }

    /// The newest settings for HTTPS.
    pub(super) fn https(&self) -> watch::Receiver<Https> {
        self.https.subscribe()
    }

    /// Starts the tasks that keep the keys and certificates up to date. Dropping the result stops them.
    pub(super) fn start(&self, agent: &AgentHandle) -> JoinSet<()> {
        self.state().agent = Some(agent.clone());
        let mut tasks = JoinSet::new();
        tasks.spawn(boxed(self.clone().watch_files()));
        if self.config.server {
            tasks.spawn(boxed(self.clone().maintain_keys(agent.clone())));
        }
        match self.config.tls.issuance {
            Issuance::Off => {}
            Issuance::AutoEncrypt | Issuance::Secure if self.config.server => {
                tasks.spawn(boxed(self.clone().issue_certificates(agent.clone())));
            }
            Issuance::AutoEncrypt | Issuance::Secure => {
                _ = tasks.spawn(boxed(self.clone().renew_certificate(agent.clone())));
            }
        }
        tasks
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no code panics while it holds the lock")
    }

    /// Changes the state and applies it. After an error, nothing has changed.
    fn update(&self, change: impl FnOnce(&mut State)) -> Result<(), Failed> {
        let mut state = self.state();
        let mut new = state.clone();
        change(&mut new);
        let (tls, https) = new.build(&self.config.dns.domain)?;
        // New settings replace connections and end TLS sessions, so equal ones are not applied.
        if (&new.configured.rpc, &new.issued) != (&state.configured.rpc, &state.issued)
            || new.federation != state.federation
        {
            self.rpc.set_tls(tls);
        }
        if (&new.configured.https, &new.issued) != (&state.configured.https, &state.issued) {
            self.https.send_replace(https);
        }
        if let Some(agent) = &new.agent {
            agent.set_security(new.security());
        }
        *state = new;
        Ok(())
    }

    /// Uses the configured files again when they change, and warns once a day before a certificate expires.
    async fn watch_files(self) {
        for minute in 0..u64::MAX {
            if minute.is_multiple_of(24 * 60) {
                self.state().configured.warn_of_expiry(clock::wall());
            }
            sleep(Duration::from_mins(1)).await;
            if let Err(error) = block_in_place(|| self.read_files_again()) {
                error!("the previous certificates stay in use: {error}");
            }
        }
    }

    fn read_files_again(&self) -> Result<(), Failed> {
        let old = self.state().configured.clone();
        let new = Configured::read(&old.rpc.0, &old.https.0)?;
        if new != old {
            self.update(|it| {
                // A reload in the meantime has priority.
                if it.configured == old {
                    it.configured = new;
                }
            })?;
            info!("the files of TLS have changed, and are in use");
        }
        Ok(())
    }

    /// Tells the operator what a gossip key alone leaves open.
    fn warn_of_gaps(&self) {
        let rpc = &self.config.tls.rpc;
        if self.config.server
            && !rpc.verify_incoming
            && self.guards.0.encryption() != Encryption::Off
        {
            warn!(
                "verify_incoming is off: connections between agents may be unencrypted, and any host \
                 with the gossip key can act as a server"
            );
        }
    }
}

impl State {
    fn build(&self, domain: &str) -> Result<(AgentTls, Https), SettingsError> {
        let (Configured { rpc, https }, issued) = (&self.configured, &self.issued);
        let Affiliation { authorities, .. } = self.federation.affiliation.clone();
        let tls = AgentTls::in_federation(&rpc.0, &issued.or(&rpc.1), domain, authorities)?;
        Ok((tls, Https::new(&https.0, &https.1.or_missing(issued))?))
    }

    fn security(&self) -> Security {
        let (settings, files) = &self.configured.rpc;
        let all = self.issued.or(files);
        let tls = TlsStatus {
            expires: all.certificate().map(|it| it.expires),
            authority_expires: files.authority_expires(),
            is_renewed: self.issued.certificate().is_some(),
            verify_outgoing: settings.verify_outgoing,
            verify_incoming: settings.verify_incoming,
            verify_server_hostname: settings.verify_server_hostname,
        };
        let signing_key = self.authorities.ids.first().copied().filter(|_| tls.is_renewed);
        Security {
            cluster_keys: self.authorities.keys.clone(),
            key_version: self.key_version,
            signing_key,
            tls,
        }
    }
}

impl Configured {
    fn read(rpc: &Settings, https: &Settings) -> Result<Self, Failed> {
        let read = |it: &Settings| Ok::<_, SettingsError>((it.clone(), it.read()?));
        Ok(Self { rpc: read(rpc)?, https: read(https)? })
    }

    fn warn_of_expiry(&self, now: WallTime) {
        for (listener, (_, files)) in [("internal_rpc", &self.rpc), ("https", &self.https)] {
            let own = files.certificate().map(|it| ("certificate", it.expires));
            for (what, at) in
                own.into_iter().chain(files.authority_expires().map(|it| ("authority", it)))
            {
                let verb = if at < now { "has expired" } else { "expires soon" };
                if at < now + DAY * 7 {
                    error!(listener, %at, "the TLS {what} {verb}: replace its file");
                } else if at < now + DAY * 30 {
                    warn!(listener, %at, "the TLS {what} {verb}: replace its file");
                }
            }
        }
    }
}

impl From<SettingsError> for Failed {
    fn from(error: SettingsError) -> Self {
        Self::new("tls", error)
    }
}

fn own_node(config: &Config, id: NodeId) -> Node {
    Node {
        datacenter: config.datacenter.clone(),
        is_server: config.server,
        name: config.node_name.clone(),
        id,
    }
}

const DAY: Duration = Duration::from_hours(24);
