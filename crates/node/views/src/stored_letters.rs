//! Whole dead letters, read from the store where memory has only their entries.

use std::borrow::Cow;

use queen_api::CallError;
use queen_lookup::Known;
use queen_model::{DlqInsert, MessageMetadata};
use queen_record::hash::queue_id;
use queen_record::ids::Offset;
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
    Ok(load_with_metadata(views, entries)?.into_iter().map(|(found, _)| found).collect())
}

/// The same with the metadata of each message. The entries must be ordered by partition and offset.
///
/// # Errors
/// As [`load_letters`].
pub fn load_for_replay(
    views: &Views,
    entries: &[LetterEntry],
) -> Result<Vec<WithMetadata>, CallError> {
    load_from(views, entries, |keys| views.storage.letter_rows(keys))
}

/// The result of [`crate::Storage::letter_rows`].
pub(crate) type Rows = Result<Vec<Option<Vec<u8>>>, CallError>;

/// Like [`load_for_replay`], with the stored rows from `read`.
pub(crate) fn load_from(
    views: &Views,
    entries: &[LetterEntry],
    read: impl FnOnce(&[Vec<u8>]) -> Rows,
) -> Result<Vec<WithMetadata>, CallError> {
    let mut loaded = load_rows_from(views, entries, read)?;
    for of_partition in
        loaded.chunk_by_mut(|(a, _), (b, _)| a.letter.partition == b.letter.partition)
    {
        read_missing_metadata(views, of_partition);
    }
    loaded.into_iter().map(|(found, metadata)| Ok((decrypt(views, found)?, metadata))).collect()
}

/// The error text of a dead letter; `None` if it has been removed meanwhile.
pub fn load_error(views: &Views, entry: &LetterEntry) -> Result<Option<String>, CallError> {
    Ok(load_rows(views, std::slice::from_ref(entry))?.pop().map(|(found, _)| found.letter.error))
}

/// The metadata of a dead letter, if it has any.
pub fn load_metadata(
    views: &Views,
    entry: &LetterEntry,
) -> Result<Option<MessageMetadata>, CallError> {
    Ok(load_rows(views, std::slice::from_ref(entry))?.pop().and_then(|(_, metadata)| metadata))
}

/// The position and the transaction ID of each dead letter that still exists.
pub fn load_ids(views: &Views, entries: &[LetterEntry]) -> Result<Vec<(i64, String)>, CallError> {
    let letters = load_rows(views, entries)?.into_iter().map(|(found, _)| found.letter);
    Ok(letters.map(|letter| (letter.offset, letter.transaction_id)).collect())
}

pub(crate) type WithMetadata = (LoadedLetter, Option<MessageMetadata>);

/// Loads and decrypts dead letters in order, each with its stored metadata.
pub(crate) fn load_with_metadata(
    views: &Views,
    entries: &[LetterEntry],
) -> Result<Vec<WithMetadata>, CallError> {
    let loaded = load_rows(views, entries)?.into_iter();
    loaded.map(|(found, metadata)| Ok((decrypt(views, found)?, metadata))).collect()
}

fn decrypt(
    views: &Views,
    LoadedLetter { mut letter, partition }: LoadedLetter,
) -> Result<LoadedLetter, CallError> {
    let place = || place(&letter.queue, &partition, letter.offset);
    letter.payload = opened(views, (&letter.payload, letter.encrypted), place)?;
    Ok(LoadedLetter { letter, partition })
}

/// Dead letters from before cluster version 8 have no metadata. It is read from their originals, as long as those are stored.
fn read_missing_metadata(views: &Views, letters: &mut [WithMetadata]) {
    let _fatal = queen_api::panic::fatal();
    let Some((LoadedLetter { letter, .. }, _)) = letters.first() else { return };
    let known = Known::of(&views.state.read(), letter.partition);
    let log =
        views.reader.qlog().log_of(queue_id(letter.tenant, &letter.queue), Some(letter.partition));
    let offset_of = |found: &LoadedLetter| u64::try_from(found.letter.offset).ok().map(Offset);
    let missing = letters.iter().filter(|(_, metadata)| metadata.is_none());
    let mut offsets: Vec<Offset> = missing.filter_map(|(found, _)| offset_of(found)).collect();
    offsets.retain(|offset| {
        *offset >= known.from && !views.state.read().is_released(known.partition, *offset)
    });
    offsets.dedup();
    let mut read = std::collections::BTreeMap::new();
    let result = views.reader.read_frames(log, known.partition, &offsets, |offset, frame| {
        read.extend(MessageMetadata::of(frame).map(|metadata| (offset, metadata)));
        true
    });
    let result = known.unless_overtaken(&views.state.read(), result);
    if let Err(error) = result {
        // The damage is reported, but does not stop the replay: the dead letter may be the only sound copy.
        drop(views.damaged_read(&error));
    }
    for (found, metadata) in letters.iter_mut().filter(|(_, metadata)| metadata.is_none()) {
        *metadata = offset_of(found).and_then(|offset| read.get(&offset)).cloned();
    }
}

/// The dead letters with their payloads as they are stored.
fn load_rows(views: &Views, entries: &[LetterEntry]) -> Result<Vec<WithMetadata>, CallError> {
    load_rows_from(views, entries, |keys| views.storage.letter_rows(keys))
}

fn load_rows_from(
    views: &Views,
    entries: &[LetterEntry],
    read: impl FnOnce(&[Vec<u8>]) -> Rows,
) -> Result<Vec<WithMetadata>, CallError> {
    let _fatal = queen_api::panic::fatal();
    let keys: Vec<Vec<u8>> = entries.iter().filter_map(LetterEntry::stored_key).collect();
    let damaged = |error: &dyn std::fmt::Display| {
        views.damaged_read(format!("cannot read a dead letter from the store: {error}"))
    };
    let mut rows = Vec::new().into_iter();
    if !keys.is_empty() {
        rows = read(&keys)?.into_iter();
    }
    let mut loaded = Vec::with_capacity(entries.len());
    for entry in entries {
        let stored = entry.stored_key().map(|_| rows.next().flatten());
        let Some(partition) = partition_if_present(&views.state.read(), entry.header()) else {
            continue;
        };
        let (mut letter, metadata) = match stored {
            None => (entry.header().clone(), entry.metadata().cloned()),
            Some(Some(row)) => entry.load(&row).map_err(|error| damaged(&error))?,
            Some(None) => return Err(damaged(&format_args!("{} has no row", entry.header().id))),
        };
        if let Cow::Owned(error) = views.reader.vault().shown_error(&letter.error) {
            letter.error = error;
        }
        loaded.push((LoadedLetter { letter, partition }, metadata));
    }
    Ok(loaded)
}

fn partition_if_present(state: &State, letter: &DlqInsert) -> Option<String> {
    state.letter_entry(letter.partition, letter.id)?;
    Some(state.partition_name(state.partition(letter.partition)?).to_owned())
}
