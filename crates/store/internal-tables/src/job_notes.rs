//! The progress and the checkpoint of a job that a group has not finished.

use std::borrow::Cow;

use queen_record::ids::Uuid;
use queen_record::ids::{Offset, PartitionId};

use super::{InternalTable, ListedTable, Prefix};
use crate::GroupNumber;

/// What a handler has stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoteKind {
    /// A value that is only shown.
    Progress,
    /// A value for the group's next attempt.
    Checkpoint,
}

/// The key of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoteKey {
    /// The job's partition.
    pub partition: PartitionId,
    /// The group that runs it.
    pub group: GroupNumber,
    /// Its offset.
    pub offset: Offset,
    /// Which of its two rows this is.
    pub kind: NoteKind,
}

/// The value of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredNote<'a> {
    /// JSON, or its envelope.
    pub data: &'a [u8],
    /// Whether it is an envelope.
    pub is_encrypted: bool,
}

/// The notes. Clients cannot name the namespace, because it contains a space.
///
/// A key is `PARTITION/GROUP/OFFSET/KIND`, with the numbers of the partition and the group. A value
/// is a byte that is 1 if the rest is encrypted, and then the JSON or its envelope.
#[derive(Clone, Copy, Debug)]
pub struct JobNoteTable;

impl InternalTable for JobNoteTable {
    const NAMESPACE: &'static str = "job notes";
    type Key<'a> = NoteKey;
    type Value<'a> = StoredNote<'a>;

    fn encode_key(key: NoteKey) -> Cow<'static, str> {
        let kind = match key.kind {
            NoteKind::Progress => "progress",
            NoteKind::Checkpoint => "checkpoint",
        };
        format!("{}/{}/{}/{kind}", key.partition.0, key.group.0, key.offset.0).into()
    }

    fn encode(note: &StoredNote<'_>) -> Vec<u8> {
        [&[u8::from(note.is_encrypted)], note.data].concat()
    }

    fn decode(bytes: &[u8]) -> Option<StoredNote<'_>> {
        let (flag, data) = bytes.split_first()?;
        Some(StoredNote { data, is_encrypted: *flag == 1 })
    }
}

impl ListedTable for JobNoteTable {
    fn decode_key(text: &str) -> Option<NoteKey> {
        let mut parts = text.split('/');
        Some(NoteKey {
            partition: PartitionId(parts.next()?.parse().ok()?),
            group: GroupNumber(parts.next()?.parse().ok()?),
            offset: Offset(parts.next()?.parse().ok()?),
            kind: match parts.next()? {
                "progress" => NoteKind::Progress,
                "checkpoint" => NoteKind::Checkpoint,
                _ => return None,
            },
        })
    }
}

impl JobNoteTable {
    /// The notes of one partition.
    pub fn of_partition(partition: PartitionId) -> Prefix<Self> {
        Prefix::new(format!("{}/", partition.0))
    }
}

/// A dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LetterKey {
    /// Its partition.
    pub partition: PartitionId,
    /// Its ID.
    pub id: Uuid,
}

/// The checkpoints of jobs that have become dead letters. The rows need cluster version 15.
///
/// A key is `PARTITION/ID`. A value is that of [`JobNoteTable`], or empty if there was no room to
/// keep the checkpoint.
#[derive(Clone, Copy, Debug)]
pub struct LetterCheckpointTable;

impl InternalTable for LetterCheckpointTable {
    const NAMESPACE: &'static str = "letter checkpoints";
    type Key<'a> = LetterKey;
    type Value<'a> = Option<StoredNote<'a>>;

    fn encode_key(key: LetterKey) -> Cow<'static, str> {
        format!("{}/{}", key.partition.0, key.id).into()
    }

    fn encode(note: &Option<StoredNote<'_>>) -> Vec<u8> {
        note.as_ref().map(JobNoteTable::encode).unwrap_or_default()
    }

    fn decode(bytes: &[u8]) -> Option<Option<StoredNote<'_>>> {
        Some(JobNoteTable::decode(bytes))
    }
}

impl ListedTable for LetterCheckpointTable {
    fn decode_key(text: &str) -> Option<LetterKey> {
        let (partition, id) = text.split_once('/')?;
        Some(LetterKey { partition: PartitionId(partition.parse().ok()?), id: Uuid::parse(id)? })
    }
}
