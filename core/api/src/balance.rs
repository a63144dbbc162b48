//! Which instances of a service get calls, and how many.
//!
//! `selection` has the rules, and `zones` their arithmetic. `lookup` applies them to the state, and `draw` puts the result
//! into a random order. DNS, prepared queries, HTTP, xDS and templates only render that.

mod draw;
mod lookup;
mod parameters;
mod ports;
mod selection;
mod zones;

pub use tribune_state::Weights;
pub use tribune_state::catalog::Condition;

pub(crate) use self::draw::{Order, shuffle};
pub(crate) use self::lookup::ServiceLookup;
pub use self::ports::{TagAndPort, port_named};
pub use self::selection::{InstanceGroup, InstanceState, Placement, Rules, Usage};
pub use self::zones::{ZoneShares, Zones};
