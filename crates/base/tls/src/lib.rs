//! Loads and reloads certificates, and makes TLS connections. It knows no application protocol.
//!
//! [`ServerTls`] is a listener's configuration for clients, and [`PeerTls`] is mutual TLS between nodes. Both keep their
//! last good files in use when [`Reload::reload`] finds bad ones. A reload affects new connections only.
//!
//! A node announces itself with its own ALPN protocol, so [`accept`] can serve clients and nodes on one port
//! with unrelated certificates and CAs.
//!
//! The `testing` feature adds the module `testing`, which generates certificates for tests and benchmarks.

#![forbid(unsafe_code)]

mod ec_key;
mod handshake;
mod material;
mod metrics;
mod peer;
mod pem;
mod reload;
mod server;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

pub use handshake::{Handshake, accept, starts_with_handshake};
pub use peer::{PeerMode, PeerOptions, PeerTls};
pub use pem::{KeyPairFiles, PemFile, TlsError};
pub use reload::{Reload, reload_every};
pub use server::{ClientCertificates, ServerTls};
pub use tokio_rustls::client::TlsStream as ClientStream;
pub use tokio_rustls::rustls;
pub use tokio_rustls::server::TlsStream as ServerStream;
