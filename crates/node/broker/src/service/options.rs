//! The settings with which a [`Broker`](super::Broker) is built.

use std::time::Duration;

/// Settings of the front door.
#[derive(Clone, Copy, Debug)]
pub struct BrokerOptions {
    /// Compression level of payloads; 0 turns it off.
    pub zstd_level: i32,
    /// Bytes of pushes and transactions admitted and not answered; 0 sets no limit.
    pub admit_bytes_max: usize,
    /// How long a push waits for room before it is refused.
    pub admit_hold: Duration,
    /// Seconds for which traces are kept.
    pub traces_kept_s: i32,
    /// From when on a command is told of as slow; zero for never.
    pub slow_after: Duration,
}
