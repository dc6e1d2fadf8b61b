//! What the operator sets, and the options of a queue under it.

use queen_model::{BatchWindow, EphemeralOptions, FullPolicy};

/// Seconds of a lease at most.
const LEASE_S_MAX: u32 = 86_400;
/// Deliveries of a message at most.
const RETRIES_MAX: u32 = 1000;
/// A fuller batch is waited for no longer, and is never more.
const WINDOW_MS_MAX: u32 = 60_000;
const WINDOW_COUNT_MAX: u32 = 10_000;

/// The bounds of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of all queues at most, with everything kept for them.
    pub bytes_max: u64,
    /// Bytes of payloads that one queue holds: at most, and when it does not say.
    pub queue_bytes_max: u64,
    /// The same of its messages.
    pub queue_length_max: u32,
    /// Seconds of a lease when the queue does not say.
    pub lease_s: u32,
    /// Deliveries of a message when the queue does not say.
    pub retry_limit: u32,
    /// Seconds after which a queue goes that was not declared and is empty; 0 never.
    pub idle_s: u32,
    /// Messages that a tenant pushes a second at most; 0 sets no limit.
    pub rate: u32,
    /// Messages that it may push at once.
    pub burst: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            bytes_max: 256 << 20,
            queue_bytes_max: 16 << 20,
            queue_length_max: 10_000,
            lease_s: 30,
            retry_limit: 5,
            idle_s: 300,
            rate: 5000,
            burst: 10_000,
        }
    }
}

/// The options that a declaration names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GivenOptions {
    /// Bytes of payloads at most.
    pub bytes_max: Option<i64>,
    /// Messages at most.
    pub length_max: Option<i64>,
    /// What happens then.
    pub policy: Option<FullPolicy>,
    /// Seconds after which a message goes; 0 is never.
    pub ttl_s: Option<i64>,
    /// Seconds of a lease.
    pub lease_s: Option<i64>,
    /// Deliveries of a message at most.
    pub retry_limit: Option<i64>,
    /// Milliseconds for which a waiting pop waits for a fuller batch, and messages that are enough.
    pub window: Option<(i64, Option<i64>)>,
}

impl Limits {
    /// All options of a queue that names these: what it leaves out has its default, the rest is moved into its range.
    pub fn options(&self, given: &GivenOptions) -> EphemeralOptions {
        let within = |value: Option<i64>, default: u32, max: u32| {
            let value = value.map_or(default, |value| u32::try_from(value.max(1)).unwrap_or(max));
            value.clamp(1, max.max(1))
        };
        let bytes = given.bytes_max.map(|bytes| u64::try_from(bytes.max(1)).unwrap_or(1));
        let ttl_s = given.ttl_s.filter(|ttl| *ttl > 0);
        self.held_to(EphemeralOptions {
            bytes_max: bytes.unwrap_or(self.queue_bytes_max),
            length_max: within(given.length_max, self.queue_length_max, self.queue_length_max),
            policy: given.policy.unwrap_or(FullPolicy::Reject),
            ttl_s: ttl_s.map(|ttl| u32::try_from(ttl).unwrap_or(u32::MAX)),
            lease_s: within(given.lease_s, self.lease_s, LEASE_S_MAX),
            retry_limit: within(given.retry_limit, self.retry_limit, RETRIES_MAX),
            window: given.window.map(|(ms, count)| BatchWindow {
                ms: within(Some(ms), 1, WINDOW_MS_MAX),
                count: within(count, WINDOW_COUNT_MAX, WINDOW_COUNT_MAX),
            }),
        })
    }

    /// Options that were declared under other limits, under these.
    pub(crate) fn held_to(&self, options: EphemeralOptions) -> EphemeralOptions {
        EphemeralOptions {
            bytes_max: options.bytes_max.min(self.queue_bytes_max),
            length_max: options.length_max.min(self.queue_length_max),
            ..options
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_out_has_its_default_and_the_rest_is_moved_into_its_range() {
        let limits = Limits::default();
        let plain = limits.options(&GivenOptions::default());
        let expected = EphemeralOptions {
            bytes_max: 16 << 20,
            length_max: 10_000,
            policy: FullPolicy::Reject,
            ttl_s: None,
            lease_s: 30,
            retry_limit: 5,
            window: None,
        };
        assert_eq!(plain, expected);
        let all = |value: i64| {
            limits.options(&GivenOptions {
                bytes_max: Some(value),
                length_max: Some(value),
                policy: Some(FullPolicy::DropOldest),
                ttl_s: Some(value),
                lease_s: Some(value),
                retry_limit: Some(value),
                window: Some((value, Some(value))),
            })
        };
        let least = EphemeralOptions {
            bytes_max: 1,
            length_max: 1,
            policy: FullPolicy::DropOldest,
            ttl_s: None,
            lease_s: 1,
            retry_limit: 1,
            window: Some(BatchWindow { ms: 1, count: 1 }),
        };
        assert_eq!((all(0), all(i64::MIN)), (least, least));
        let most = EphemeralOptions {
            bytes_max: 16 << 20,
            length_max: 10_000,
            policy: FullPolicy::DropOldest,
            ttl_s: Some(u32::MAX),
            lease_s: 86_400,
            retry_limit: 1000,
            window: Some(BatchWindow { ms: 60_000, count: 10_000 }),
        };
        assert_eq!(all(i64::MAX), most);
        let strict = Limits { queue_bytes_max: 7, queue_length_max: 3, ..limits };
        let held = strict.held_to(most);
        assert_eq!((held.bytes_max, held.length_max, held.lease_s), (7, 3, 86_400));
    }
}
