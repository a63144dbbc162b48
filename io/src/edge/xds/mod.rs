//! Serves gRPC programs and Envoy.

mod authority;
mod server;
mod stream;

pub use self::server::Server;
pub use self::stream::listen;
