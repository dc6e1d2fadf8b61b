//! What a handler stores about its job: progress, a checkpoint and a result.
//!
//! A result is a KV row of its tenant. From cluster version 14 its stored value names the job's
//! partition, so that an erasure finds it, and is encrypted if that queue is:
//!
//! ```text
//! "\0QJR" | encrypted u8 | length u32, queue | length u32, partition | JSON or its envelope
//! ```
//!
//! Lengths are little-endian. The names are empty if the partition is not known. JSON cannot start
//! with a zero byte, so any other value is the JSON itself.

use bytes::{BufMut, Bytes};
use queen_record::ids::{Offset, Uuid};
pub use queen_state::internal::NoteKind;

/// The KV namespace of results. A key is `GROUP/MESSAGE_ID`.
pub const RESULTS_NAMESPACE: &str = "queen-results";

const RESULT_MARK: &[u8] = b"\0QJR";

/// A message, as one group runs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobPlace {
    /// Queue name.
    pub queue: String,
    /// Partition name.
    pub partition: String,
    /// Group name.
    pub group: String,
    /// The message.
    pub offset: Offset,
}

/// The progress or the checkpoint that a transaction stores for a running job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobNote {
    /// The job.
    pub place: JobPlace,
    /// The lease that must still hold it.
    pub lease: Uuid,
    /// Which of the two it is.
    pub kind: NoteKind,
    /// JSON, or its envelope.
    pub value: Bytes,
    /// Whether it is an envelope. Only the broker sets this.
    pub is_encrypted: bool,
}

/// The stored value of a result that names its partition or is encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredResult<'a> {
    /// The job's queue and partition, if they are known.
    pub origin: Option<(&'a str, &'a str)>,
    /// JSON, or its envelope.
    pub data: &'a [u8],
    /// Whether it is an envelope.
    pub is_encrypted: bool,
}

impl<'a> StoredResult<'a> {
    /// `None` for a value that is plain JSON.
    pub fn read(value: &'a [u8]) -> Option<Self> {
        let (flag, rest) = value.strip_prefix(RESULT_MARK)?.split_first()?;
        let (queue, rest) = name(rest)?;
        let (partition, data) = name(rest)?;
        let origin = (!queue.is_empty()).then_some((queue, partition));
        Some(Self { origin, data, is_encrypted: *flag == 1 })
    }

    /// The row's value.
    pub fn to_bytes(self) -> Bytes {
        let names = <[&str; 2]>::from(self.origin.unwrap_or_default());
        let names_len: usize = names.iter().map(|name| size_of::<u32>() + name.len()).sum();
        let mut out = Vec::with_capacity(RESULT_MARK.len() + 1 + names_len + self.data.len());
        out.put_slice(RESULT_MARK);
        out.put_u8(self.is_encrypted.into());
        for name in names {
            out.put_u32_le(u32::try_from(name.len()).unwrap_or(u32::MAX));
            out.put_slice(name.as_bytes());
        }
        out.put_slice(self.data);
        out.into()
    }
}

fn name(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (name, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    Some((str::from_utf8(name).ok()?, rest))
}
