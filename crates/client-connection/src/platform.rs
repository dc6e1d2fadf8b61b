//! The clock and the host name of each operating system.

#[cfg(not(unix))]
pub(crate) use portable::{host_name, monotonic_time};
#[cfg(unix)]
pub(crate) use unix::{host_name, monotonic_time};

#[cfg(unix)]
mod unix {
    use std::time::Duration;

    use rustix::time::{ClockId, clock_gettime};

    /// The first counts a suspend on Linux, and the second on macOS.
    #[cfg(target_os = "linux")]
    const CLOCK: ClockId = ClockId::Boottime;
    #[cfg(not(target_os = "linux"))]
    const CLOCK: ClockId = ClockId::Monotonic;

    pub(crate) fn monotonic_time() -> Duration {
        // The clock is never negative.
        clock_gettime(CLOCK).try_into().unwrap_or_default()
    }

    pub(crate) fn host_name() -> Vec<u8> {
        rustix::system::uname().nodename().to_bytes().to_vec()
    }
}

#[cfg(any(test, not(unix)))]
mod portable {
    use std::sync::LazyLock;
    use std::time::{Duration, Instant, SystemTime};

    /// The wall clock is read once, so that processes agree on the time unless it is set between their starts.
    pub(crate) fn monotonic_time() -> Duration {
        static START: LazyLock<(Duration, Instant)> = LazyLock::new(|| {
            (SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(), Instant::now())
        });
        START.0 + START.1.elapsed()
    }

    pub(crate) fn host_name() -> Vec<u8> {
        let named = ["COMPUTERNAME", "HOSTNAME"].into_iter().find_map(std::env::var_os);
        named
            .filter(|name| !name.is_empty())
            .unwrap_or_else(|| "unknown".into())
            .into_encoded_bytes()
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn the_fallbacks_give_a_rising_time_and_a_name() {
            let first = monotonic_time();
            assert!(first > Duration::from_hours(24));
            assert!(std::iter::repeat_with(monotonic_time).any(|time| time > first));
            assert!(!host_name().is_empty());
        }
    }
}
