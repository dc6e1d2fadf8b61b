//! Loads and reloads certificates, and makes TLS connections.
