//! The progress and the checkpoint of a job that a group has not finished.
//!
//! Each is a KV row of the internal tenant. Its key is `PARTITION/GROUP/OFFSET/KIND`, with the
//! numbers of the partition and the group. Its value is a byte that is 1 if the rest is encrypted,
//! and then the JSON or its envelope.

use std::fmt;

use queen_model::INTERNAL_TENANT;
use queen_record::ids::{Micros, Offset, PartitionId};

use crate::{DeliveryStatus, GroupNumber, KvView, State};

/// The namespace of the rows. Clients cannot name it, because it contains a space.
pub const JOB_NOTES_NAMESPACE: &str = "job notes";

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

impl NoteKey {
    /// Reads what `Display` has written.
    pub fn parse(key: &str) -> Option<Self> {
        let mut parts = key.split('/');
        Some(Self {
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

    /// The start of the keys of one partition.
    pub fn prefix(partition: PartitionId) -> String {
        format!("{}/", partition.0)
    }
}

impl fmt::Display for NoteKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            NoteKind::Progress => "progress",
            NoteKind::Checkpoint => "checkpoint",
        };
        write!(f, "{}/{}/{}/{kind}", self.partition.0, self.group.0, self.offset.0)
    }
}

/// The value of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredNote<'a> {
    /// JSON, or its envelope.
    pub data: &'a [u8],
    /// Whether it is an envelope.
    pub is_encrypted: bool,
}

impl<'a> StoredNote<'a> {
    /// Reads a row's value.
    pub fn read(value: &'a [u8]) -> Option<Self> {
        let (flag, data) = value.split_first()?;
        Some(Self { data, is_encrypted: *flag == 1 })
    }

    /// The row's value.
    pub fn to_bytes(self) -> Vec<u8> {
        [&[u8::from(self.is_encrypted)], self.data].concat()
    }
}

impl State {
    /// The row of a note. It can outlive its job by a moment.
    pub fn job_note(&self, key: NoteKey) -> Option<KvView<'_>> {
        self.kv(INTERNAL_TENANT, JOB_NOTES_NAMESPACE, &key.to_string())
    }

    /// Whether the group of a note has yet to finish its job.
    pub fn is_note_needed(&self, key: NoteKey) -> bool {
        let status = || {
            let (id, row) = (key.partition, self.partition(key.partition)?);
            let queue =
                self.queue_by_number(row.queue).filter(|_| key.offset >= row.log_start())?;
            let group = queue.groups().find(|group| group.number == key.group)?;
            let reader = (group, self.done_by(queue, group, (id, row))?);
            let message = (key.offset, row.last_created);
            Some(self.delivery_status((queue, id), reader, message, Micros(0)).0)
        };
        matches!(status(), Some(DeliveryStatus::Pending | DeliveryStatus::Processing))
    }
}
