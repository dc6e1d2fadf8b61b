//! The retry policy that follows from the options of a queue, and the retry state of a cursor.

use queen_record::ids::{Micros, Offset};

use crate::{QueueOptions, Trial};

/// The default `retryDelay`. The first release stored it for every queue, so it counts only when it was set explicitly.
pub const RETRY_DELAY_DEFAULT_MS: i32 = 1000;
/// The cap on backoff when `retryDelayMax` is not set: one hour.
const DELAY_MAX_DEFAULT_MS: u32 = 3_600_000;
/// 1.0 in the thousandths that factors are stored in.
const ONE: u32 = 1000;

/// Where the delay of a policy comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DelaySource {
    /// The queue's options.
    Queue,
    /// The node's default.
    Node,
    /// Neither sets one: retries are immediate.
    None,
}

/// The retry policy in effect for a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryPolicy {
    /// The delay before the first retry.
    pub delay_ms: u32,
    /// The longest delay.
    pub delay_max_ms: u32,
    /// `retryBackoff`, in thousandths.
    pub backoff: u32,
    /// `retryJitter`, in thousandths.
    pub jitter: u32,
    /// Where `delay_ms` comes from.
    pub source: DelaySource,
}

impl RetryPolicy {
    /// Combines a queue's options with the node's default delay.
    pub fn new(options: &QueueOptions, node_delay_ms: u32) -> Self {
        let own = u32::try_from(options.retry_delay).unwrap_or(0);
        let is_named = options.is_delay_explicit || options.retry_delay != RETRY_DELAY_DEFAULT_MS;
        let (delay_ms, source) = match node_delay_ms {
            _ if is_named => (own, DelaySource::Queue),
            // Backoff needs a delay to start from.
            0 if options.retry_backoff > ONE => (own, DelaySource::Queue),
            0 => (0, DelaySource::None),
            _ => (node_delay_ms, DelaySource::Node),
        };
        let delay_max_ms = match options.retry_delay_max_ms {
            0 => DELAY_MAX_DEFAULT_MS.max(delay_ms),
            max => max,
        };
        Self {
            delay_ms: delay_ms.min(delay_max_ms),
            delay_max_ms,
            backoff: options.retry_backoff,
            jitter: options.retry_jitter,
            source,
        }
    }

    /// The delay before retry number `retry`, counted from 1. `random` is called only with jitter.
    pub fn delay_us(&self, retry: u32, random: impl FnOnce() -> u64) -> i64 {
        let (one, max) = (i64::from(ONE), i64::from(self.delay_max_ms) * 1000);
        let mut delay = i64::from(self.delay_ms) * 1000;
        for _ in 1..retry {
            let next = (delay.saturating_mul(self.backoff.into()) / one).min(max);
            if next <= delay {
                break;
            }
            delay = next;
        }
        match delay.saturating_mul(self.jitter.into()) / one {
            0 => delay,
            spread => delay - random().cast_signed().rem_euclid(spread + 1),
        }
    }
}

/// What a cursor records about deliveries that did not complete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetryState {
    /// The partition delivers nothing to the group before this time.
    pub not_before: Option<Micros>,
    /// The end of a batch that was not completed: messages up to here have been delivered before.
    pub redeliver_until: Option<Offset>,
    /// The message that was delivered alone on its last permitted delivery.
    pub final_delivery: Option<Offset>,
    /// Leases that have expired since the cursor last moved.
    pub expired_leases: u32,
    /// Deliveries that a key delay, a wait for room or a requested wait has ended. They raise the
    /// attempt, and do not count towards `maxDeliveries`. Needs cluster version 10.
    pub delays: u32,
    /// The message that `delays` belongs to; 0 without any.
    pub delayed: Offset,
    /// Set if a stopped unordered partition has started the job of this span. Needs
    /// cluster version 13.
    pub trial: Option<Trial>,
}

impl RetryState {
    /// Expired leases in a row after which a partition is reported as stuck.
    pub const STUCK_AFTER: u32 = 3;

    /// The deliveries of a message that a key delay has ended.
    pub fn delays_of(&self, offset: Offset) -> u32 {
        if self.delayed == offset { self.delays } else { 0 }
    }

    /// Whether leases keep expiring without progress.
    pub fn is_stuck(&self) -> bool {
        self.expired_leases >= Self::STUCK_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(retry_delay: i32, options: &QueueOptions, node: u32) -> RetryPolicy {
        RetryPolicy::new(&QueueOptions { retry_delay, ..options.clone() }, node)
    }

    #[test]
    fn the_stored_default_delay_counts_only_when_it_was_named() {
        let plain = &QueueOptions::default();
        let named = &QueueOptions { is_delay_explicit: true, ..QueueOptions::default() };
        for (stored, options, node, expected) in [
            (1000, plain, 0, 0),
            (1000, plain, 250, 250),
            (1000, named, 250, 1000),
            (60_000, plain, 250, 60_000),
            (0, plain, 250, 0),
            (-5, plain, 250, 0),
        ] {
            assert_eq!(policy(stored, options, node).delay_ms, expected, "{stored} {node}");
        }
    }

    #[test]
    fn backoff_grows_to_the_cap_and_jitter_only_shortens() {
        let options = QueueOptions {
            retry_backoff: 1500,
            retry_delay_max_ms: 300,
            ..QueueOptions::default()
        };
        let delays =
            [1, 2, 3, 4, u32::MAX].map(|retry| policy(100, &options, 0).delay_us(retry, || 7));
        assert_eq!(delays, [100_000, 150_000, 225_000, 300_000, 300_000]);
        let jittered = policy(100, &QueueOptions { retry_jitter: 500, ..options }, 0);
        assert_eq!(jittered.delay_us(1, || 0), 100_000);
        assert_eq!(jittered.delay_us(1, || 50_000), 50_000);
        assert!((150_000..=300_000).contains(&jittered.delay_us(9, || u64::MAX)));
    }
}
