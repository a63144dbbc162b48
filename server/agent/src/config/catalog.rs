//! Checks the settings for cached reads, zones, external nodes, mass failures and the service mesh.

use std::ops::RangeInclusive;
use std::time::Duration;

use serde::Deserialize;
use tribune_core::saved_cache::{AGE_MAX, CacheScope};
use tribune_state::Locality;
use tribune_state::mass_failure::Settings;
use tribune_state::mesh::ConfigEntry;

use super::check::Checker;

/// The settings for cached reads, zones, external nodes, mass failures and the service mesh.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Catalog {
    /// Whether `?cached` has an effect.
    pub use_cache: bool,
    /// What a client agent saves of its cache.
    pub saved_cache: CacheScope,
    /// The age up to which the saved cache answers.
    pub saved_cache_age_max: Duration,
    /// Where the agent and its clients are.
    pub locality: Option<Locality>,
    /// Whether the leader runs the checks of external nodes.
    pub external_checks: bool,
    /// `None`: mass failures are not detected.
    pub mass_failure: Option<Settings>,
    /// The ports for sidecars that name none.
    pub sidecar_ports: RangeInclusive<u16>,
    /// The configuration entries that a new leader creates, unless they exist.
    pub config_entries: Vec<ConfigEntry>,
}

/// The block `locality`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a block with a region and a zone")]
struct Place {
    #[serde(alias = "Region")]
    region: String,
    #[serde(alias = "Zone")]
    zone: String,
}

impl Checker<'_> {
    pub(crate) fn catalog(&mut self) -> Catalog {
        let external_checks = self.flag("enable_external_checks", false);
        let first = self.within("ports.sidecar_min_port", 21_000, 0..=u16::MAX);
        let last = self.within("ports.sidecar_max_port", 21_255, first..=u16::MAX);
        let mut config_entries = Vec::new();
        for block in self.settings.blocks(ENTRIES).unwrap_or_default() {
            match tribune_api::config::parse(block) {
                Ok(entry) => config_entries.push(entry),
                Err(error)
                    if error.status() == 501
                        && is_intentions(block)
                        && !self.flag("allow_unguarded", false) =>
                {
                    let advice = "The entry would be skipped, with all that it denies. Change it, or accept that with allow_unguarded = true";
                    self.report(ENTRIES, format!("{ENTRIES}: {error}. {advice}"));
                }
                Err(error) if error.status() == 501 => self.warn(format!("{ENTRIES}: {error}")),
                Err(error) => self.report(ENTRIES, format!("{ENTRIES}: {error}")),
            }
        }
        Catalog {
            locality: self.locality(),
            saved_cache: self.saved_cache(),
            saved_cache_age_max: self.settings.span("cache.max_age").unwrap_or(AGE_MAX),
            use_cache: self.flag("http_config.use_cache", true),
            external_checks,
            mass_failure: self.mass_failure(),
            sidecar_ports: first..=last,
            config_entries,
        }
    }

    fn locality(&mut self) -> Option<Locality> {
        match Place::deserialize(self.settings.raw("locality")?) {
            Ok(place) => Locality::new(&place.region, &place.zone),
            Err(error) => {
                self.report("locality", format!("locality: {error}"));
                None
            }
        }
    }

    fn saved_cache(&mut self) -> CacheScope {
        match self.settings.text(PERSIST).unwrap_or("discovery") {
            "discovery" => CacheScope::Discovery,
            "all" => CacheScope::All,
            "off" => CacheScope::Off,
            other => {
                self.report(
                    PERSIST,
                    format!("{PERSIST} cannot be {other:?}. Use discovery, all or off"),
                );
                CacheScope::Off
            }
        }
    }

    fn mass_failure(&mut self) -> Option<Settings> {
        let action = self.settings.text(ACTION).unwrap_or("report");
        if !["keep", "report", "off"].contains(&action) {
            self.report(ACTION, format!("{ACTION} cannot be {action:?}. Use keep, report or off"));
        }
        let settings = Settings {
            keeps: action == "keep",
            percent: self.within("mass_failure.percent", 50, 1..=99).into(),
            instances_min: self.within("mass_failure.min_instances", 3, 1..=u16::MAX).into(),
            window: self.span("mass_failure.window", "30s"),
            duration: self.span("mass_failure.duration", "5m"),
        };
        (action != "off").then_some(settings)
    }

    /// Returns a number that must be in `range`.
    fn within(&mut self, path: &str, default: u16, range: RangeInclusive<u16>) -> u16 {
        let number = self.settings.int(path).unwrap_or_else(|| default.into());
        u16::try_from(number).ok().filter(|it| range.contains(it)).unwrap_or_else(|| {
            let (min, max) = range.into_inner();
            self.report(
                path,
                format!("{path} cannot be {number}. Must be between {min} and {max}"),
            );
            default
        })
    }
}

const ACTION: &str = "mass_failure.action";
fn is_intentions(entry: &serde_json::Value) -> bool {
    ["Kind", "kind"].iter().any(|it| entry[*it] == "service-intentions")
}

const ENTRIES: &str = "config_entries.bootstrap";
const PERSIST: &str = "cache.persist";
