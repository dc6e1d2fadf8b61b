//! The cases that a run must reach, so that no check is idle.

use std::collections::BTreeMap;

use super::lookup::STATUSES;

/// A way in which a tenant's bytes or partitions grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Way {
    Push,
    /// A push that is planned before the earlier ones are committed.
    RacingPush,
    /// A push in an open transaction, as a Kafka producer makes it.
    UncommittedPush,
    Transaction,
    Link,
    Timer,
    Replay,
    Import,
    Position,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Case {
    AdmittedByQuota(Way),
    RefusedForBytes(Way),
    RefusedForPartitions(Way),
    JobWithinMargin,
    JobBeyondMargin,
    WritesOfCancelledJob,
    JobAtCap,
    JobRefusedByCap,
    /// A job has waited for room more often than `maxDeliveries`.
    LongWait,
    CommitAfterLongWait,
    LagShowsWait,
    /// A message is retried because the disk has no room to give it up.
    FailedOnFullDisk,
    ExhaustedOnFullDisk,
    /// A limit keeps one partition of a group back, while another is leased or can be popped.
    LimitBesideUnexcused,
    /// A handler has asked for a wait, without an error.
    RequestedWait,
    UndeclaredGroup,
    PopAtQuota,
    AckTransactionAtQuota,
    DeadLetterAtQuota,
    DeletionAtQuota,
    /// A tenant has written while the other one was at its quota.
    WriteBesideFullTenant,
    /// A waiting pop got a message in the entry that stores it.
    HandoverInNewPartition,
    HandoverWithoutCursor,
    HandoverEncrypted,
    HandoverPlainWithKey,
    /// A lookup has reported this status, or this reason for a skip.
    LookedUp(&'static str),
    /// An import has moved a group past a message that had this status.
    Imported(&'static str),
}

/// How often each case has occurred.
#[derive(Debug, Default)]
pub(super) struct Cases(BTreeMap<Case, u64>);

impl Cases {
    pub(super) fn note(&mut self, case: Case) {
        *self.0.entry(case).or_default() += 1;
    }

    pub(super) fn note_if(&mut self, has_occurred: bool, case: Case) {
        if has_occurred {
            self.note(case);
        }
    }

    pub(super) fn add(&mut self, other: Self) {
        for (case, count) in other.0 {
            *self.0.entry(case).or_default() += count;
        }
    }

    pub(super) fn missing(&self) -> Vec<Case> {
        use Way::{
            Import, Link, Position, Push, RacingPush, Replay, Timer, Transaction, UncommittedPush,
        };
        let mut all = vec![
            Case::JobWithinMargin,
            Case::JobBeyondMargin,
            Case::WritesOfCancelledJob,
            Case::JobAtCap,
            Case::JobRefusedByCap,
            Case::LongWait,
            Case::CommitAfterLongWait,
            Case::LagShowsWait,
            Case::FailedOnFullDisk,
            Case::ExhaustedOnFullDisk,
            Case::LimitBesideUnexcused,
            Case::RequestedWait,
            Case::UndeclaredGroup,
            Case::PopAtQuota,
            Case::AckTransactionAtQuota,
            Case::DeadLetterAtQuota,
            Case::DeletionAtQuota,
            Case::WriteBesideFullTenant,
            Case::HandoverInNewPartition,
            Case::HandoverWithoutCursor,
            Case::HandoverEncrypted,
            Case::HandoverPlainWithKey,
        ];
        let ways =
            [Push, RacingPush, UncommittedPush, Transaction, Link, Timer, Replay, Import, Position];
        for way in ways {
            all.push(Case::AdmittedByQuota(way));
            // A position stores no bytes, and the model replays into the same partition.
            all.extend((way != Position).then_some(Case::RefusedForBytes(way)));
            all.extend((way != Replay).then_some(Case::RefusedForPartitions(way)));
        }
        all.extend(STATUSES.map(|(_, name)| Case::LookedUp(name)));
        all.extend(["before_start", "seek", "conflated", "filtered"].map(Case::LookedUp));
        all.extend(
            ["completed", "dead_letter", "purged", "replayed", "skipped"].map(Case::Imported),
        );
        all.retain(|case| !self.0.contains_key(case));
        all
    }
}
