//! Whole dead letters, read from the store where memory has only their entries.

use queen_api::CallError;
use queen_model::DlqInsert;
use queen_state::{LetterEntry, State};

use super::opened::{opened, place};
use crate::Views;

/// A dead letter with its payload as it was pushed.
pub struct LoadedLetter {
    /// The dead letter.
    pub letter: DlqInsert,
    /// The name of its partition.
    pub partition: String,
}

/// Loads dead letters in order, without those that have been removed meanwhile. The caller must not hold the state's lock.
///
/// # Errors
/// A row is damaged or missing, or a payload cannot be decrypted.
pub fn load_letters(
    views: &Views,
    entries: &[LetterEntry],
) -> Result<Vec<LoadedLetter>, CallError> {
    let _fatal = queen_api::panic::fatal();
    let keys: Vec<Vec<u8>> = entries.iter().filter_map(LetterEntry::stored_key).collect();
    let damaged = |error: &dyn std::fmt::Display| {
        views.damaged_read(format!("cannot read a dead letter from the store: {error}"))
    };
    let mut rows = Vec::new().into_iter();
    if !keys.is_empty() {
        rows = views.storage.letter_rows(&keys)?.into_iter();
    }
    let mut loaded = Vec::with_capacity(entries.len());
    for entry in entries {
        let stored = entry.stored_key().map(|_| rows.next().flatten());
        let Some(partition) = partition_if_present(&views.state.read(), entry.header()) else {
            continue;
        };
        let mut letter = match stored {
            None => entry.header().clone(),
            Some(Some(row)) => entry.load(&row).map_err(|error| damaged(&error))?,
            Some(None) => return Err(damaged(&format_args!("{} has no row", entry.header().id))),
        };
        let place = || place(&letter.queue, &partition, letter.offset);
        letter.payload = opened(views, (&letter.payload, letter.encrypted), place)?;
        loaded.push(LoadedLetter { letter, partition });
    }
    Ok(loaded)
}

fn partition_if_present(state: &State, letter: &DlqInsert) -> Option<String> {
    state.letter_entry(letter.partition, letter.id)?;
    Some(state.partition_name(state.partition(letter.partition)?).to_owned())
}
