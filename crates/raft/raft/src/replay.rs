//! What a restart hands to apply: every complete entry above the checkpoint, checked against its messages.

use queen_model::{Append, Effect, Entry};
use queen_qlog::{Cut, MessageHead, OpenError, RecoveredEntry, Recovery};
use queen_record::hash::queue_id;
use queen_record::ids::{EntryIndex, PartitionId, QueueId};

use crate::cluster::{SKIPPED_BYTES, is_own, own_text};
use crate::too_new::{self, TooNew, Undecodable};

/// Why the logs cannot be replayed.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// The logs refuse.
    #[error(transparent)]
    Logs(#[from] OpenError),
    /// A newer release has written an entry.
    #[error(transparent)]
    TooNew(OpenError),
}

/// Why a recovered entry is not taken.
#[derive(Debug, thiserror::Error)]
pub enum Rejection {
    /// It raises the cluster version above that of this build.
    #[error(transparent)]
    TooNew(#[from] TooNew),
    /// It cannot be decoded.
    #[error("entry {0} cannot be decoded: {1}")]
    Undecodable(EntryIndex, Undecodable),
    /// It does not fit the logs or the state.
    #[error("{0}")]
    Other(String),
}

fn for_each(
    recovery: Recovery,
    each: &mut dyn FnMut(RecoveredEntry) -> Result<(), Rejection>,
) -> Result<Cut, ReplayError> {
    let mut is_too_new = false;
    let cut = recovery.for_each(&mut |recovered| {
        each(recovered).map_err(|rejection| {
            use Rejection::{TooNew, Undecodable as Unread};
            is_too_new = matches!(rejection, TooNew(_) | Unread(_, Undecodable::TooNew(_)));
            rejection.to_string()
        })
    });
    cut.map_err(if is_too_new { ReplayError::TooNew } else { ReplayError::Logs })
}

/// Takes an entry, or `None` for one that was left out, with its index and term.
pub type OnEntry<'a> = &'a mut dyn FnMut(EntryIndex, u64, Option<&Entry>) -> Result<(), Rejection>;

/// Hands each recovered entry to `apply` in order, then cuts what is incomplete.
///
/// # Errors
/// When the logs refuse, when an entry's bytes are none, when an append has no message record, or when `apply`
/// says so. Nothing was cut then.
pub fn replay(recovery: Recovery, apply: OnEntry<'_>) -> Result<Cut, ReplayError> {
    let cut = for_each(recovery, &mut |recovered| {
        let (index, term) = (recovered.index, recovered.term.max(1));
        if recovered.bytes == SKIPPED_BYTES {
            return apply(index, term, None);
        }
        let entry = too_new::decode(&recovered.bytes)
            .map_err(|error| Rejection::Undecodable(index, error))?;
        check_messages(&entry, &recovered).map_err(|append| {
            Rejection::Other(format!("entry {index} has no message record for {append}"))
        })?;
        apply(index, term, Some(&entry))
    })?;
    Ok(cut)
}

/// What a log holds as an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoredEntry {
    /// One that was planned; without payloads.
    Planned(Entry),
    /// One that changes no state: `blank`, `membership` and the members as JSON, or `left out`.
    Own(String),
}

impl StoredEntry {
    /// Reads the bytes of an entry record.
    ///
    /// # Errors
    /// What is wrong with them, for a person.
    pub fn read(bytes: &[u8]) -> Result<Self, Undecodable> {
        if is_own(bytes) {
            return own_text(bytes).map(Self::Own).map_err(Undecodable::Invalid);
        }
        too_new::decode(bytes).map(Self::Planned)
    }
}

/// What a member's logs hold above its checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Examined {
    /// What was delivered and cut.
    pub cut: Cut,
    /// The term of the last entry; `None` when there was none.
    pub last_term: Option<u64>,
    /// Partitions that these entries made: the state does not know them until they are applied.
    pub made: Vec<(PartitionId, QueueId, EntryIndex)>,
    /// The highest cluster version that one of these entries sets.
    pub version: Option<u32>,
}

/// Checks each recovered entry without applying any, then cuts what is incomplete: which of them are committed, the other
/// members decide.
///
/// # Errors
/// As [`replay`], and when an entry raises the cluster version above `supported`.
pub fn examine(recovery: Recovery, supported: u32) -> Result<Examined, ReplayError> {
    let (mut last_term, mut made) = (None, Vec::new());
    let mut version = None;
    let cut = for_each(recovery, &mut |recovered| {
        let index = recovered.index;
        last_term = Some(recovered.term);
        let stored = StoredEntry::read(&recovered.bytes)
            .map_err(|error| Rejection::Undecodable(index, error))?;
        let StoredEntry::Planned(entry) = stored else { return Ok(()) };
        if let Some(too_new) = TooNew::of_entry(&entry, supported) {
            return Err(too_new.into());
        }
        version = version.max(crate::cluster::raised_version(&entry));
        made.extend(entry.effects.iter().filter_map(|effect| match effect {
            Effect::PartitionCreate(create) => {
                Some((create.id, queue_id(create.tenant, &create.queue), index))
            }
            _ => None,
        }));
        check_messages(&entry, &recovered).map_err(|append| {
            Rejection::Other(format!("entry {index} has no message record for {append}"))
        })
    })?;
    Ok(Examined { cut, last_term, made, version })
}

/// Whether every append of the entry has its message record; the error names the one that has not.
fn check_messages(entry: &Entry, recovered: &RecoveredEntry) -> Result<(), String> {
    let key = |head: &MessageHead| (head.partition, head.base);
    let mut heads: Vec<&MessageHead> = recovered.messages.iter().collect();
    heads.sort_unstable_by_key(|head| key(head));
    let matches = |append: &Append| {
        let found = heads.binary_search_by_key(&(append.id, append.base), |head| key(head));
        let head = found.ok().and_then(|at| heads.get(at));
        head.is_some_and(|head| head.count == append.count() && head.created == append.created)
    };
    let mut appends = 0;
    for effect in &entry.effects {
        if let Effect::Append(append) = effect {
            appends += 1;
            if !matches(append) {
                return Err(format!("partition {} offset {}", append.id, append.base));
            }
        }
    }
    if appends != heads.len() {
        return Err(format!("{} records of {appends} appends", heads.len()));
    }
    Ok(())
}
