//! The DNS settings of an agent.

use std::sync::Arc;

use arc_swap::ArcSwap;
use tribune_api::dns::Config;

/// The current DNS settings. All DNS tasks share them, and a reload of the configuration replaces
/// them.
#[derive(Clone, Debug)]
pub struct Settings(pub(super) Arc<ArcSwap<Config>>);

impl Settings {
    /// Returns shared settings with the initial value `config`.
    pub fn new(config: Config) -> Self {
        Self(Arc::new(ArcSwap::from_pointee(config)))
    }

    /// Returns the current settings.
    pub fn get(&self) -> Arc<Config> {
        self.0.load_full()
    }

    /// Replaces the settings.
    pub fn set(&self, config: Config) {
        self.0.store(Arc::new(config));
    }
}
