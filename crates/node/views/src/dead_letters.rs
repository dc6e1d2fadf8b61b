//! Pages of dead letters.

mod selection;

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use queen_api::{CallError, DeadLetterQuery, ListedLetter, ListedLetters, escaped_len};
use queen_model::Partitions;
use queen_record::ids::{Micros, Uuid};
use queen_state::{LetterEntry, State};

use super::stored_letters::{LoadedLetter, WithMetadata, load_with_metadata};
use super::walk::{self, Target};
use crate::Views;
use selection::Selection;

/// Bytes of a page of dead letters as JSON at most; one letter is always shown.
const BYTES_MAX: u64 = 16 << 20;
/// Letters looked at under one hold of the state's lock: a fraction of a millisecond.
const LETTERS_PER_HOLD: usize = 1024;
/// Bytes of a letter in an answer at most, its payload and its texts aside.
const LETTER_JSON_MAX: u64 = 600;

/// A page of dead letters, newest failure first; shorter than asked for when its payloads are large.
///
/// # Errors
/// A payload of the page does not open.
pub fn list_dead_letters(
    views: &Views,
    query: &DeadLetterQuery,
    scope: &Partitions,
) -> Result<ListedLetters, CallError> {
    let (entries, total) = page(views, &Selection::of(views, query, scope)?);
    let rows = load_with_metadata(views, &entries)?.into_iter().map(dead_letter).collect();
    Ok(ListedLetters { rows, total })
}

/// The ids of the dead letters that [`list_dead_letters`] lists. A limit of `usize::MAX` stands for all pages.
///
/// # Errors
/// A dead letter whose content decides cannot be read.
pub fn listed_letters(
    views: &Views,
    query: &DeadLetterQuery,
    scope: &Partitions,
) -> Result<Vec<Uuid>, CallError> {
    let selection = Selection::of(views, query, scope)?;
    if query.limit == usize::MAX {
        let (places, _) = newest(views, &selection, &targets(views, query));
        return Ok(places.into_iter().map(|(_, id, _)| id).collect());
    }
    Ok(page(views, &selection).0.iter().map(|entry| entry.header().id).collect())
}

/// Up to `query.limit` matching dead letters by partition and offset, and how many match in all.
///
/// # Errors
/// As [`listed_letters`].
pub fn oldest_letters(
    views: &Views,
    query: &DeadLetterQuery,
    scope: &Partitions,
) -> Result<(Vec<LetterEntry>, usize), CallError> {
    let (mut found, mut total) = (Vec::new(), 0);
    Selection::of(views, query, scope)?.for_each_step(views, |entries| {
        total += entries.len();
        found.extend(entries.into_iter().take(query.limit - found.len()));
        Ok(())
    })?;
    Ok((found, total))
}

/// A letter's place among all: when it failed, its id, and which of the queues has it.
type Place = (Micros, Uuid, usize);

fn targets(views: &Views, query: &DeadLetterQuery) -> Vec<Target> {
    let is_asked = |target: &Target| query.queue.as_ref().is_none_or(|name| **name == *target.name);
    walk::queues(views, query.tenant).into_iter().filter(is_asked).collect()
}

/// The entries of a page, and how many match in all.
fn page(views: &Views, selection: &Selection<'_>) -> (Vec<LetterEntry>, usize) {
    let queues = targets(views, selection.query);
    let (places, total) = newest(views, selection, &queues);
    let state = views.state.read();
    // One that was replayed or removed since is not shown.
    let entry = |(_, id, at): Place| queues.get(at)?.queue(&state)?.letters().entry(id);
    let mut left = BYTES_MAX;
    let fits = |entry: &&LetterEntry| {
        let had = left;
        let bytes = json_len(&state, entry);
        left = left.saturating_sub(bytes);
        had == BYTES_MAX || bytes <= had
    };
    (places.into_iter().filter_map(entry).take_while(fits).cloned().collect(), total)
}

/// Where the letters of the page are, newest failure first, and how many match in all. Lets the writer in between.
fn newest(views: &Views, selection: &Selection<'_>, queues: &[Target]) -> (Vec<Place>, usize) {
    let (query, is_every) = (selection.query, selection.is_every());
    let most = query.offset.saturating_add(query.limit);
    let mut found: BinaryHeap<Reverse<Place>> = BinaryHeap::new();
    let mut total = 0;
    for (at, target) in queues.iter().enumerate() {
        let mut before = query.to.map(|to| (to, Uuid([0; 16])));
        let mut matching = 0;
        loop {
            let state = views.state.read();
            let Some(queue) = target.queue(&state) else { break };
            let is_recent =
                |row: &&LetterEntry| query.from.is_none_or(|from| row.header().failed >= from);
            let (letters, group) = (queue.letters(), query.group.as_deref());
            let of_group = group.map(|name| letters.of_group_before(name, before));
            let of_all = group.is_none().then(|| letters.entries_before(before));
            let rows = of_group.into_iter().flatten().chain(of_all.into_iter().flatten());
            let mut seen = 0;
            for row in rows.take(LETTERS_PER_HOLD).take_while(is_recent) {
                seen += 1;
                let (failed, id) = (row.header().failed, row.header().id);
                before = Some((failed, id));
                if selection.matches(&state, row) {
                    matching += 1;
                    found.push(Reverse((failed, id, at)));
                    if found.len() > most {
                        found.pop();
                    }
                }
            }
            if is_every && (matching >= most || seen < LETTERS_PER_HOLD) {
                // The others are older, and are counted already.
                let count = group.map_or(letters.count(), |name| letters.count_of_group(name));
                matching = usize::try_from(count).unwrap_or(usize::MAX);
                break;
            }
            if seen < LETTERS_PER_HOLD {
                break;
            }
        }
        total += matching;
    }
    let places = found.into_sorted_vec().into_iter().map(|Reverse(place)| place);
    (places.skip(query.offset).collect(), total)
}

/// Bytes of a letter in an answer at most.
fn json_len(state: &State, entry: &LetterEntry) -> u64 {
    let letter = entry.header();
    let row = state.partition(letter.partition);
    let queue = row
        .and_then(|row| state.queue_by_number(row.queue))
        .map_or(0, |queue| escaped_len(&*queue.name));
    let names = queue
        + row.map_or(0, |row| escaped_len(state.partition_name(row)))
        + escaped_len(entry.group());
    // The payload is shown twice, and an escape has up to six bytes.
    let unloaded =
        2 * entry.payload_bytes() + 6 * (entry.transaction_bytes() + entry.header_bytes());
    LETTER_JSON_MAX + names + (unloaded + entry.error_json_bytes()) as u64
}

fn dead_letter((LoadedLetter { letter, partition }, metadata): WithMetadata) -> ListedLetter {
    ListedLetter {
        id: letter.id,
        queue: letter.queue,
        partition,
        partition_id: letter.partition,
        group: letter.group,
        offset: letter.offset,
        message_id: letter.message_id,
        transaction_id: letter.transaction_id,
        headers: metadata.map(|it| it.headers).unwrap_or_default(),
        payload: letter.payload,
        error: letter.error,
        retries: letter.retries,
        failed: letter.failed,
        created: letter.message_id.map(created_of),
    }
}

/// A `UUIDv7` begins with its time.
fn created_of(id: Uuid) -> Micros {
    let millis = queen_planner_ingest::push::tick_of(id) >> 12;
    Micros(i64::try_from(millis).unwrap_or(0).saturating_mul(1000))
}
