//! How the calls to a service are divided: among zones, and by the weights of instances.

mod draw;
mod parameters;
mod zones;

use tribune_state::{Service, Status};

pub(crate) use self::draw::{by_weight, in_weighted_order};
pub use self::zones::{ZoneShares, Zones};

/// The weight of an instance that clients get. One that is kept although it is critical counts as passing.
pub(crate) fn weight(service: &Service, status: Status) -> u16 {
    let weights = service.weights;
    let weight = if status == Status::Warning { weights.warning } else { weights.passing };
    u16::try_from(weight.max(0)).unwrap_or(u16::MAX)
}
