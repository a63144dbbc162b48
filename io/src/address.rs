//! The addresses that users write: a host, with or without a port.

use std::net::{IpAddr, SocketAddr};

use tribune_api::error::Error;

/// Resolves `address`, which is a host name or an IP address. `port` applies if `address` has none.
/// A name may have several addresses.
///
/// # Errors
///
/// The name cannot be resolved, or it has no address.
pub async fn resolve(address: &str, port: u16) -> Result<Vec<SocketAddr>, Error> {
    let address = with_port(address, port);
    let failed =
        |why: &dyn std::fmt::Display| Error::Join(format!("Failed to resolve {address}: {why}"));
    let found = crate::resolver::resolve(&address).await.map_err(|it| failed(&it))?;
    if found.is_empty() { Err(failed(&"it has no address")) } else { Ok(found) }
}

/// Returns `address` as `host:port`. `address` is a name, an IP address or an IP address in
/// brackets, and may have a port already.
pub fn with_port(address: &str, port: u16) -> String {
    if let Ok(ip) = address.parse::<IpAddr>() {
        return SocketAddr::new(ip, port).to_string();
    }
    let has_port =
        address.rsplit_once(':').is_some_and(|(_, it)| it.bytes().all(|it| it.is_ascii_digit()));
    if has_port { address.to_owned() } else { format!("{address}:{port}") }
}

#[test]
fn an_address_without_a_port_gets_the_default_port() {
    let cases = [
        ("10.0.0.1", "10.0.0.1:8301"),
        ("10.0.0.1:9", "10.0.0.1:9"),
        ("n1.example.com", "n1.example.com:8301"),
        ("::1", "[::1]:8301"),
        ("[::1]", "[::1]:8301"),
        ("[::1]:9", "[::1]:9"),
    ];
    for (address, want) in cases {
        assert_eq!(with_port(address, 8_301), want, "{address}");
    }
}
