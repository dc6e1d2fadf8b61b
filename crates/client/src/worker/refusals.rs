//! Decides whether a 403 for a job's writes is the fault of its message or of the worker's token.

use std::collections::BTreeSet;

use super::job::Message;

/// The token is at fault if it is refused in so many partitions, without a commit in between.
const PARTITIONS_MAX: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Refusals {
    /// The partitions with a refusal since the last commit. Each unordered message counts as one,
    /// and has its offset here.
    partitions: BTreeSet<(String, Option<u64>)>,
    has_committed: bool,
}

pub(super) enum Verdict {
    FailMessage,
    /// Other partitions may show that the token is at fault, so no attempt is spent yet.
    RetryMessage,
    EndWorker,
}

impl Refusals {
    pub(super) fn committed(&mut self) {
        self.has_committed = true;
        self.partitions.clear();
    }

    pub(super) fn refused(&mut self, message: &Message) -> Verdict {
        let offset = message.is_unordered.then_some(message.offset);
        let is_new = self.partitions.insert((message.partition.clone(), offset));
        if self.partitions.len() >= PARTITIONS_MAX {
            Verdict::EndWorker
        } else if is_new && !self.has_committed {
            Verdict::RetryMessage
        } else {
            Verdict::FailMessage
        }
    }
}
