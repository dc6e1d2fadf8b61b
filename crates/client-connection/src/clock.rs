//! The clock of lease deadlines.
//!
//! `std::time::Instant` does not fit: it stands still while a Linux machine is suspended, although the lease keeps
//! running on the broker, and it cannot be sent to another process.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::platform;

/// A time on a monotonic clock that all processes of the machine share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub struct Moment(Duration);

impl Moment {
    /// A time that has always passed.
    #[doc(hidden)]
    pub const PAST: Self = Self(Duration::ZERO);

    /// The current time.
    pub fn now() -> Self {
        Self(platform::monotonic_time())
    }

    /// A later time. It saturates instead of overflowing.
    #[must_use]
    pub fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration))
    }

    /// An earlier time. It saturates instead of overflowing.
    #[must_use]
    pub fn minus(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(duration))
    }

    /// The time from now until then, or zero.
    pub fn remaining(self) -> Duration {
        self.0.saturating_sub(Self::now().0)
    }

    /// Whether the clock has reached this time.
    pub fn has_passed(self) -> bool {
        self.remaining().is_zero()
    }
}

/// The API counts TTLs and leases in whole seconds. This rounds up.
pub fn seconds(duration: Duration) -> u64 {
    duration.as_secs().saturating_add((duration.subsec_nanos() > 0).into())
}

/// A random time between half of `duration` and all of it.
pub fn jittered(duration: Duration) -> Duration {
    // The last byte of the ID is random.
    let [.., random] = uuid::Uuid::now_v7().into_bytes();
    duration.saturating_sub(duration / 512 * u32::from(random))
}

/// It saturates instead of overflowing.
pub fn millis(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}
