//! Items of earlier releases that the reclaimer no longer uses.

use queen_record::ids::{LogId, Offset, PartitionId};

use crate::policy::{Fate, Options};

impl Options {
    /// The share of dead bytes from which release 0.2.0 rewrote a file, percent; 0 is the first dead message.
    pub fn dead_pct(&self, is_shared: bool) -> u32 {
        self.dead_pct_min.unwrap_or(if is_shared { 50 } else { 0 })
    }
}

/// Sampled records that are dead at least in part.
pub fn dying(
    sample: &[(PartitionId, Offset)],
    log: LogId,
    mut fate: impl FnMut(PartitionId) -> Fate,
) -> usize {
    sample
        .iter()
        .filter(|(partition, base)| fate(*partition).is_dead(log, Offset(base.0.saturating_add(1))))
        .count()
}

/// Whether a sample is reason to look at the whole file: half of what is asked for, since a sample may be off.
pub fn is_worth_a_look(dying: usize, sampled: usize, dead_pct: u32) -> bool {
    dying > 0 && 200 * dying as u64 >= sampled as u64 * u64::from(dead_pct)
}
