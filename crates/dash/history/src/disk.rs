//! Usage of the data volume in a history row.
//!
//! Rows of earlier releases lack it, so it counts its own samples and is stored and sent separately from the row's numbers.

use super::Level;

pub(super) const VALUES: usize = 6;

/// Usage of the data volume over some samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskUsage {
    /// Number of samples; at least 1.
    pub samples: u64,
    /// Bytes in use.
    pub used: Level,
    /// Size of the volume at the last sample.
    pub total_bytes: u64,
}

impl DiskUsage {
    /// One sample.
    #[must_use]
    pub fn new(used_bytes: u64, total_bytes: u64) -> Self {
        Self { samples: 1, used: Level::of(used_bytes), total_bytes }
    }

    pub(super) fn followed_by(self, later: Self) -> Self {
        Self {
            samples: self.samples.saturating_add(later.samples),
            used: self.used.followed_by(later.used),
            total_bytes: later.total_bytes,
        }
    }

    /// The stored form.
    #[must_use]
    pub fn values(self) -> [u64; VALUES] {
        let Level { least, most, last, total } = self.used;
        [self.samples, least, most, last, total, self.total_bytes]
    }

    /// Reads the stored form from the start of `values`; `None` if it has no sample.
    #[must_use]
    pub fn from_values(values: &[u64]) -> Option<Self> {
        let [samples, least, most, last, total, total_bytes] = *values.first_chunk()?;
        (samples > 0).then_some(Self {
            samples,
            used: Level { least, most, last, total },
            total_bytes,
        })
    }
}
