//! The progress of snapshots.
//!
//! The leader knows the phase from its own attempts, so no decision needs the member's report. The
//! report adds the space that the member lacks.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Member, Members};

/// How long a member or a transfer may make no progress before it counts as stalled.
pub(crate) const STALL_MAX: Duration = Duration::from_mins(1);
/// The same for the steps that send no data: copying the store, verifying, and the restart.
const QUIET_STEP_MAX: Duration = Duration::from_mins(10);

/// How far a member that needed a snapshot has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SnapshotPhase {
    /// No data is being sent: an attempt is being prepared, or the last one has failed.
    #[default]
    Waiting,
    /// The data is being sent, or verified by the member.
    Transferring,
    /// The member has the snapshot, and restarts to load it.
    Loading,
    /// The member has loaded it, and receives the entries that were written meanwhile.
    CatchingUp,
}

impl SnapshotPhase {
    /// Its name in the HTTP API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Transferring => "transferring",
            Self::Loading => "loading",
            Self::CatchingUp => "catchingUp",
        }
    }
}

/// The snapshot for one member. A report has only the sizes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SnapshotProgress {
    /// The bytes that the member has so far.
    pub received_bytes: u64,
    /// The size of the snapshot; 0 while it is unknown.
    pub total_bytes: u64,
    /// The space that the member lacks for it.
    pub missing_bytes: u64,
    /// The current phase.
    #[serde(skip)]
    pub phase: SnapshotPhase,
    /// Whether the leader is connecting, or copying its store, for another attempt.
    #[serde(skip)]
    pub is_preparing: bool,
    /// The time since data last moved, or an attempt began or ended.
    #[serde(skip)]
    pub idle: Duration,
    /// Why the last attempt failed.
    #[serde(skip)]
    pub error: Option<String>,
}

impl SnapshotProgress {
    /// Whether the member cannot store entries yet.
    pub fn is_needed(&self) -> bool {
        self.phase != SnapshotPhase::CatchingUp
    }

    /// Whether the snapshot is on its way, and has not stalled.
    pub(crate) fn is_moving(&self) -> bool {
        match self.phase {
            SnapshotPhase::Waiting if !self.is_preparing => false,
            SnapshotPhase::CatchingUp => false,
            SnapshotPhase::Transferring if self.received_bytes < self.total_bytes => {
                self.idle <= STALL_MAX
            }
            _ => self.idle <= QUIET_STEP_MAX,
        }
    }
}

/// Completes the sentence "node 3 is ...".
impl fmt::Display for SnapshotProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.phase, &self.error) {
            (SnapshotPhase::Waiting, _) if self.missing_bytes > 0 => {
                let mib = self.missing_bytes.div_ceil(1 << 20);
                write!(f, "waiting for a snapshot: its volume lacks {mib} MiB")
            }
            (SnapshotPhase::Waiting, Some(error)) => write!(f, "waiting for a snapshot ({error})"),
            (SnapshotPhase::Waiting, None) => f.write_str("waiting for a snapshot"),
            (SnapshotPhase::Transferring, _) => {
                let percent = self.received_bytes.saturating_mul(100) / self.total_bytes.max(1);
                write!(f, "receiving a snapshot ({}%)", percent.min(100))
            }
            (SnapshotPhase::Loading, _) => f.write_str("restarting to load a snapshot"),
            (SnapshotPhase::CatchingUp, _) => f.write_str("catching up after a snapshot"),
        }
    }
}

impl Member {
    /// Whether it stores no entries until it has loaded a snapshot. It may respond all the same.
    pub fn needs_snapshot(&self) -> bool {
        self.snapshot.as_ref().is_some_and(SnapshotProgress::is_needed)
    }

    /// Sets the snapshot from the leader's own record, with the missing space from the report.
    pub fn set_snapshot(&mut self, mut sent: Option<SnapshotProgress>) {
        let reported = self.report.as_ref().and_then(|report| report.snapshot.as_ref());
        if let (Some(sent), Some(reported)) = (&mut sent, reported)
            && sent.phase == SnapshotPhase::Waiting
        {
            sent.total_bytes = reported.total_bytes;
            sent.missing_bytes = reported.missing_bytes;
        }
        self.snapshot = sent;
    }
}

impl Members {
    /// Whether a leader change would waste a snapshot. That lasts until the member has caught up,
    /// because the other voters may have purged the entries that follow the snapshot.
    pub(crate) fn keeps_leader(&self) -> bool {
        self.members.iter().any(|member| {
            member.snapshot.as_ref().is_some_and(|snapshot| match snapshot.phase {
                SnapshotPhase::Waiting => false,
                SnapshotPhase::Transferring | SnapshotPhase::Loading => snapshot.is_moving(),
                SnapshotPhase::CatchingUp => member.is_live,
            })
        })
    }
}

#[cfg(test)]
impl SnapshotProgress {
    /// A snapshot of which 60% were sent.
    pub(crate) fn in_phase(phase: SnapshotPhase, idle_s: u64) -> Self {
        let idle = Duration::from_secs(idle_s);
        Self { received_bytes: 6, total_bytes: 10, phase, idle, ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::SnapshotPhase::{CatchingUp, Loading, Transferring, Waiting};
    use super::*;

    #[test]
    fn only_a_snapshot_that_advances_keeps_the_leader() {
        let keeps = |(phase, idle_s)| {
            let mut view = Members::with_room(&[0, 9, 9]);
            view.members[2].set_snapshot(Some(SnapshotProgress::in_phase(phase, idle_s)));
            view.keeps_leader()
        };
        assert_eq!([(Transferring, 60), (Loading, 600), (CatchingUp, 900)].map(keeps), [true; 3]);
        assert_eq!([(Transferring, 61), (Loading, 601), (Waiting, 0)].map(keeps), [false; 3]);
    }

    #[test]
    fn the_report_adds_the_missing_space_to_a_snapshot_that_waits() {
        let mut member = Members::with_room(&[9]).members.remove(0);
        member.report.as_mut().unwrap().snapshot =
            Some(SnapshotProgress { missing_bytes: 40 << 20, ..SnapshotProgress::default() });
        let shown = [Waiting, Transferring].map(|phase| {
            member.set_snapshot(Some(SnapshotProgress::in_phase(phase, 0)));
            member.snapshot.as_ref().unwrap().to_string()
        });
        let lacks = "waiting for a snapshot: its volume lacks 40 MiB";
        assert_eq!(shown, [lacks, "receiving a snapshot (60%)"]);
    }
}
