//! Carries the requests of `queen-client` to a broker (rules R1 to R12). Applications use that crate.
//!
//! ```text
//!   Connection   failover, backoff and tokens
//!     Transport  one HTTP exchange: reqwest, or the caller's own
//! ```
//!
//! It knows nothing of messages or jobs. `queen-client` exports some of its types, whose hidden
//! methods are only for that crate.
#![forbid(unsafe_code)]
#![allow(clippy::missing_errors_doc, reason = "`ErrorKind` describes the errors of all calls")]

mod background;
pub mod clock;
pub mod connection;
pub mod error;
#[cfg(feature = "reqwest")]
pub mod http;
mod platform;
pub mod token;
pub mod transport;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// No code of the caller runs under the library's locks, so a panic cannot leave their data half changed.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A unique ID for a message, a transaction or the owner of a lock.
pub fn new_id() -> String {
    uuid::Uuid::now_v7().hyphenated().encode_lower(&mut uuid::Uuid::encode_buffer()).to_owned()
}
