//! Whether a learner is ready to vote.

use std::time::Duration;

use crate::Replica;

/// The state of the leader's log, and the limits for a promotion that is not forced.
#[derive(Clone, Copy, Debug, Default)]
pub struct PromotionRules {
    /// The last entry in the log.
    pub last: u64,
    /// The last purged entry.
    pub purged: u64,
    /// The entries that a learner may be behind.
    pub lag_max: u64,
    /// A learner must have responded within this time.
    pub live_within: Duration,
}

impl PromotionRules {
    /// Why the learner at `address` may not vote yet. It completes the sentence "node 4 ...".
    pub fn obstacle(&self, learner: Replica<'_>, address: &str) -> Option<String> {
        // A small lag says nothing here: the missing entries are gone, however few they are.
        if let Some(snapshot) = learner.snapshot.filter(|snapshot| snapshot.is_needed()) {
            return Some(format!("is {snapshot}"));
        }
        let Some(matched) = learner.matched else {
            return Some(format!(
                "has not replicated any entries yet (if this persists, check its log and the leader's, and that it listens at {address})"
            ));
        };
        let lag = self.last.saturating_sub(matched);
        if matched < self.purged {
            Some("needs a snapshot".to_owned())
        } else if lag > self.lag_max {
            Some(format!("is {lag} entries behind, and at most {} are allowed", self.lag_max))
        } else if learner.silence > self.live_within {
            Some(format!("has not responded within {:?}", self.live_within))
        } else {
            None
        }
    }
}
