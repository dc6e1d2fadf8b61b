//! How many file descriptors the process may have, and how many of them connections may take.
//!
//! Connections and logs draw from one number, and a log that gets no descriptor stops the node. So the limit
//! is raised as far as the system lets it, and connections get what the logs leave.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::{info, warn};

/// Descriptors kept from connections at least: logs written to, the store, directories.
const RESERVE_MIN: u64 = 256;
/// Descriptors kept beside the log files that are open for reading.
const RESERVE_BESIDE_CACHE: u64 = 128;
/// Log files of a process that may have next to no descriptors.
const LOG_FILES_MIN: u64 = 8;
/// Connections of a process that may have next to no descriptors; enough to look after it.
const CONNECTIONS_MIN: u64 = 16;
/// macOS has a soft limit of 256 and no hard one, but may refuse a soft limit above this.
const MACOS_OPEN_MAX: u64 = 10_240;

/// Raises the limit; the connections that may be open at once, `wanted` at most.
pub fn connections_max(wanted: u32, fd_cache: u64, is_member: bool) -> u32 {
    let limit = raise();
    let available = connections_within(limit, u32::MAX, fd_cache);
    let connections = if is_member { with_forwarding(available) } else { available }.min(wanted);
    let shown = limit.map_or_else(|| "unlimited".to_owned(), |limit| limit.to_string());
    info!(descriptors = shown, connections, "limits");
    if connections < wanted {
        warn!("connections are limited by RLIMIT_NOFILE (ulimit -n): {wanted} were requested");
    }
    connections
}

/// Log files that may be open at once, `wanted` at most: what one write touches has to be open until it is synced, and a process
/// that may have few descriptors needs some for everything else.
pub fn log_files_max(wanted: u64) -> u64 {
    log_files_within(raise(), wanted)
}

fn log_files_within(limit: Option<u64>, wanted: u64) -> u64 {
    let most = limit.map_or(u64::MAX, |limit| (limit / 4).max(LOG_FILES_MIN));
    if wanted > most {
        warn!("open log files are limited by RLIMIT_NOFILE (ulimit -n): {most} of {wanted}");
    }
    wanted.min(most)
}

/// Raises the soft limit to the hard one; the limit in force, none when there is none.
pub fn raise() -> Option<u64> {
    let now = getrlimit(Resource::Nofile);
    if now.current == now.maximum {
        return now.current;
    }
    let set = |current| setrlimit(Resource::Nofile, Rlimit { current, ..now }).map(|()| current);
    let set_lower = |error| match (now.current, now.maximum) {
        (Some(..MACOS_OPEN_MAX), None | Some(MACOS_OPEN_MAX..)) => set(Some(MACOS_OPEN_MAX)),
        _ => Err(error),
    };
    match set(now.maximum).or_else(set_lower) {
        Ok(limit) => limit,
        Err(error) => {
            warn!(%error, "RLIMIT_NOFILE cannot be raised to its hard limit");
            now.current
        }
    }
}

/// A cluster member needs a second descriptor for each request that it forwards, also on overflow connections.
fn with_forwarding(available: u32) -> u32 {
    (available.saturating_sub(queen_api::OVERFLOW_CONNECTIONS_MAX) / 2).max(available / 4)
}

fn connections_within(limit: Option<u64>, wanted: u32, fd_cache: u64) -> u32 {
    let reserve = RESERVE_MIN.max(fd_cache.saturating_add(RESERVE_BESIDE_CACHE));
    let left = limit.map_or(u64::MAX, |limit| limit.saturating_sub(reserve));
    u32::try_from(left.max(CONNECTIONS_MIN)).unwrap_or(u32::MAX).min(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_get_what_the_logs_leave() {
        for (limit, fd_cache, expected) in [
            (None, 256, 16_384),
            (Some(1 << 20), 256, 16_384),
            (Some(1024), 256, 640),
            (Some(1024), 1, 768),
            (Some(1024), u64::MAX, 16),
            (Some(64), 256, 16),
        ] {
            assert_eq!(
                connections_within(limit, 16_384, fd_cache),
                expected,
                "{limit:?} {fd_cache}"
            );
        }
    }

    #[test]
    fn few_descriptors_are_not_all_for_log_files() {
        for (limit, expected) in [(None, 256), (Some(1024), 256), (Some(200), 50), (Some(16), 8)] {
            assert_eq!(log_files_within(limit, 256), expected, "{limit:?}");
        }
    }

    #[test]
    fn a_member_keeps_descriptors_for_forwarding() {
        assert_eq!([640, 16].map(with_forwarding), [296, 4]);
    }

    #[test]
    fn the_limit_is_raised() {
        let limit = raise();
        let now = getrlimit(Resource::Nofile);
        assert_eq!(now.current, limit);
        assert_eq!(now.current, now.maximum);
    }
}
