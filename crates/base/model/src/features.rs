//! The features that decoding, applying, reclaiming or mirroring asks for, each with the cluster
//! version that adds it. A cluster uses a feature only once every member can read what it writes.
//!
//! Those four also work on data below [`crate::FLOOR_VERSION`], so their features stay. A leader
//! plans only at the floor or above, and may use everything up to it without asking.
//!
//! Add a feature of a version above the floor here. Planning asks for it with
//! [`Features::has`], or refuses a request with [`Features::require`]. Delete that branch when the
//! floor reaches the version, and the variant too unless one of the four asks for it.

use crate::Refusal;

/// Something that members of earlier releases cannot read, or would not obey.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Standby clusters.
    Standby,
    /// Notes about the standby link in entries.
    LinkNotes,
    /// Payloads that leave before their hashes, and merged log files.
    StrippedRecords,
    /// The rows that record where confirmed writes may have been lost.
    Truncations,
    /// The rows of cancelled messages that stay while a purged message can be acknowledged.
    LeasedCancels,
    /// The rows that list the clusters with a copy of the data.
    LinkedClusters,
    /// A cursor that moves back forgets that it had settled the cancelled messages above it.
    RewoundCancels,
    /// The operation `enqueue` with all that it stores: batches, the broker's own headers, the traits of partitions and timers, the
    /// kinds in stripped records, and the rows of cancelled messages until their hashes go.
    Jobs,
    /// A part of a batch is identified by the whole name of an ordered partition such as
    /// `bedspread-1`.
    WholePartNames,
    /// The header that says how late a job's timer has fired, which a replay must remove.
    LateJobs,
    /// Lines, with their traits and the kinds of their queue, and the traits that set a normal level.
    Lines,
    /// The stored rows that each have a block of a cursor's spans.
    SpanBlocks,
}

impl Feature {
    /// The first cluster version that has it.
    pub const fn version(self) -> u32 {
        match self {
            Self::Standby => 7,
            Self::LinkNotes => 8,
            Self::StrippedRecords | Self::Truncations => 9,
            Self::LeasedCancels | Self::LinkedClusters => 10,
            Self::RewoundCancels => 12,
            Self::Jobs => 15,
            Self::WholePartNames | Self::LateJobs | Self::Lines | Self::SpanBlocks => 16,
        }
    }
}

/// The features of one cluster version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Features(u32);

impl Features {
    /// Those of a cluster version.
    pub const fn of(version: u32) -> Self {
        Self(version)
    }

    /// Whether the cluster may use a feature.
    pub const fn has(self, feature: Feature) -> bool {
        self.0 >= feature.version()
    }

    /// `what` names the part of a request that needs the feature.
    ///
    /// # Errors
    /// The cluster may not use it yet. The code is `cluster_version`.
    pub fn require(self, feature: Feature, what: &str) -> Result<(), Refusal> {
        if self.has(feature) {
            Ok(())
        } else {
            Err(Refusal::needs_version(what, feature.version()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_feature_is_refused_with_its_own_code() {
        assert_eq!(Features::of(7).require(Feature::Standby, "a link"), Ok(()));
        let refusal = Features::of(6).require(Feature::Standby, "a link").unwrap_err();
        assert_eq!(refusal.code(), "cluster_version");
        assert_eq!(refusal.to_string(), "a link needs cluster version 7: upgrade every node first");
    }
}
