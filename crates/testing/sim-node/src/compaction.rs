//! What the crash script and the cluster's client share about compaction: their records, their cleaner and their rule.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::RwLock;
use queen_broker::cipher::Vault;
use queen_broker::cleanup::{Cleaner, CleanupError, Source, Task, key_of};
use queen_model::OptionChanges;
use queen_planner::retention::RetentionTerms;
use queen_qlog::Qlog;
use queen_record::ids::Micros;
use queen_state::State;

use crate::rng::Rng;

/// The compacted queue.
pub const QUEUE: &str = "changelog";
const KEYS: u64 = 7;

/// The options of that queue.
pub fn options() -> OptionChanges {
    OptionChanges::default().compaction(true).tombstone_retention_seconds(2).dedup_window_seconds(1)
}

/// An envelope with one of a few keys. Every fifth is a tombstone.
pub fn record(rng: &mut Rng) -> Vec<u8> {
    let key = rng.below(KEYS);
    let value = match rng.below(5) {
        0 => "null".to_owned(),
        _ => format!("\"{:016x}{:016x}\"", rng.draw(), rng.draw()),
    };
    format!(r#"{{"k":"{key:08}","t":1,"v":{value}}}"#).into_bytes()
}

/// A cleaner whose passes fill their map, and take several entries.
pub(crate) fn cleaner() -> Cleaner {
    let terms = RetentionTerms { hash_window_min_s: 0, cleanup_s: None };
    Cleaner::new(Duration::ZERO, terms).with_limits(5, 6)
}

pub(crate) fn step(
    cleaner: &mut Cleaner,
    (state, qlog): (&RwLock<State>, &Qlog),
    now: Micros,
) -> Result<Option<Task>, CleanupError> {
    let vault = Vault::without_key();
    cleaner.step(Source::new(state, qlog), &|frame| key_of(&vault, frame), now)
}

/// Whether a reader of the messages that remain ends with the same values as a reader of all. Each item is a payload of
/// [`record`] and whether it was removed, in the order of the offsets.
pub fn keeps_values<'a>(messages: impl Iterator<Item = (&'a [u8], bool)>) -> bool {
    let (mut all, mut remaining) = (BTreeMap::new(), BTreeMap::new());
    for (payload, is_removed) in messages {
        let key = payload.split(|byte| *byte == b',').next();
        let value = Some(payload).filter(|payload| !payload.ends_with(b"null}"));
        all.insert(key, value);
        if !is_removed {
            remaining.insert(key, value);
        }
    }
    all.iter().all(|(key, value)| remaining.get(key).copied().flatten() == *value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_value_and_a_returning_one_are_found() {
        let (old, new, tombstone) = (&b"a,1}"[..], &b"a,2}"[..], &b"a,null}"[..]);
        assert!(keeps_values([(old, true), (new, false)].into_iter()));
        assert!(keeps_values([(old, true), (tombstone, true)].into_iter()));
        assert!(!keeps_values([(old, false), (new, true)].into_iter()));
        assert!(!keeps_values([(old, false), (tombstone, true)].into_iter()));
    }
}
