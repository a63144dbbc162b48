//! The region and the zone of an instance, or of a caller.

use minicbor::{Decode, Encode};
use serde_json::Value;

use super::Service;

/// Where something runs. An empty name is unknown.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, Ord, PartialEq, PartialOrd)]
pub struct Locality {
    /// A group of zones.
    #[n(0)]
    pub region: String,
    /// Calls within a zone are faster and cheaper than those between zones.
    #[n(1)]
    pub zone: String,
}

impl Locality {
    /// `None`: both names are empty.
    pub fn new(region: &str, zone: &str) -> Option<Self> {
        let locality = Self { region: region.to_owned(), zone: zone.to_owned() };
        (!locality.is_unknown()).then_some(locality)
    }

    /// Whether both names are empty.
    pub const fn is_unknown(&self) -> bool {
        self.region.is_empty() && self.zone.is_empty()
    }
}

impl Service {
    /// Parses the field `Locality`.
    pub fn locality(&self) -> Locality {
        let json = self.mesh.as_ref().and_then(|it| it.locality.as_deref());
        let fields: Value = json.and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default();
        let name = |field: &str| fields[field].as_str().unwrap_or_default().to_owned();
        Locality { region: name("Region"), zone: name("Zone") }
    }
}
