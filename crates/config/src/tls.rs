//! The TLS settings.
