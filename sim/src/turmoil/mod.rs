//! Level B of the simulations: the production driver, HTTP edge and log format run in turmoil, with
//! simulated disks, crashes and restarts. Real HTTP clients run inside the simulation, and oracles
//! check their responses.
//!
//! [`scenario`] tests a single server, [`cluster`] several servers with [`fault`]s, [`datacenter`]
//! servers with client agents, [`outage`] a client agent without them, [`xds`] a gRPC program at a client agent,
//! [`overload`] small memory budgets, [`wan`] several datacenters, and [`federation`] a primary that moves.
//! [`host`] runs an agent, [`disk`]
//! simulates its disk, [`oracle`] checks responses, and [`client`] and [`dns_client`] send requests.
//! [`scenarios`] lists all scenarios by name.

pub mod checks;
pub mod client;
pub mod cluster;
pub mod datacenter;
pub mod disk;
pub mod dns_client;
pub mod fault;
pub mod federation;
pub mod host;
pub mod impatient;
pub(crate) mod links;
pub mod net;
pub mod oracle;
pub mod outage;
pub mod overload;
pub mod scenario;
pub mod scenarios;
pub mod tap;
pub mod trace;
pub mod wan;
pub mod writer;
pub mod xds;

/// Returns the simulated time, as a host or a client sees it.
pub(crate) fn now() -> tribune_base::time::Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}
