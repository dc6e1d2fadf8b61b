//! Limits how often a warning is logged, because a refused member retries with every heartbeat.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_mins(1);
/// Distinct messages per interval.
const MESSAGES_MAX: usize = 16;

/// The messages logged in the last minute.
#[derive(Default)]
pub struct Throttle(Mutex<BTreeMap<String, Instant>>);

impl Throttle {
    /// Whether `message` should be logged now.
    pub fn allows(&self, message: &str) -> bool {
        let (mut logged, now) = (self.0.lock(), Instant::now());
        logged.retain(|_, at| now.saturating_duration_since(*at) < INTERVAL);
        let allows = logged.len() < MESSAGES_MAX && !logged.contains_key(message);
        if allows {
            logged.insert(message.to_owned(), now);
        }
        allows
    }
}
