//! Pieces of byte forms that nodes of one cluster show each other: little-endian; a blob is its length as u32 and its bytes, a
//! list its count as u32 and its items, an option a byte 0 or 1 and the value.
#![expect(
    clippy::missing_errors_doc,
    reason = "every reader fails with `Unread` on short or invalid bytes"
)]

use bytes::{Buf, BufMut, Bytes, TryGetError};
use queen_ops::enqueue::{Home, TimerVerdict};
use queen_planner_ingest::overlay::Original;
use queen_planner_ingest::push::PushVerdict;
use queen_record::ids::{Micros, Offset, Uuid};

/// Bytes that are not what they should be.
#[derive(Debug)]
pub struct Unread;

impl From<TryGetError> for Unread {
    fn from(_: TryGetError) -> Self {
        Self
    }
}

/// The result of a reader.
pub type Read<T> = Result<T, Unread>;

/// The fields of [`PushVerdict::LeftOut`]. It has the tag of a duplicate, and no original has these.
const NO_ORIGINAL: [u8; 32] = [0; 32];

/// Writes the verdict on a pushed item. That on a job must be relative to its former partition.
pub fn put_verdict(out: &mut Vec<u8>, verdict: &PushVerdict) {
    match verdict {
        PushVerdict::Queued { offset, id } => {
            out.put_u8(0);
            out.put_u64_le(offset.0);
            out.put_slice(&id.0);
        }
        PushVerdict::Duplicate(Original { offset, created, id }) => {
            out.put_u8(1);
            out.put_u64_le(offset.0);
            out.put_i64_le(created.0);
            out.put_slice(&id.0);
        }
        PushVerdict::LeftOut => {
            out.put_u8(1);
            out.put_slice(&NO_ORIGINAL);
        }
        PushVerdict::Elsewhere(home, original) => {
            match *home {
                Home::Former => {}
                Home::FormerAt(level) => out.put_slice(&[3, level as u8]),
                // No job is in a line below cluster version 16.
                Home::Line(level) => out.put_slice(&[4, level as u8]),
            }
            put_verdict(out, original);
        }
        PushVerdict::Timer(timer) => {
            out.put_u8(2);
            out.put_slice(&timer.id.0);
            out.put_i64_le(timer.due.0);
            out.put_u8(timer.is_duplicate.into());
            out.put_u8(timer.has_second_key.into());
        }
    }
}

/// Reads the verdict on a pushed item.
pub fn verdict(from: &mut Bytes) -> Read<PushVerdict> {
    Ok(match from.try_get_u8()? {
        0 => PushVerdict::Queued { offset: Offset(from.try_get_u64_le()?), id: uuid(from)? },
        1 if from.starts_with(&NO_ORIGINAL) => {
            from.advance(NO_ORIGINAL.len());
            PushVerdict::LeftOut
        }
        1 => PushVerdict::Duplicate(Original {
            offset: Offset(from.try_get_u64_le()?),
            created: Micros(from.try_get_i64_le()?),
            id: uuid(from)?,
        }),
        2 => PushVerdict::Timer(TimerVerdict {
            id: uuid(from)?,
            due: Micros(from.try_get_i64_le()?),
            is_duplicate: flag(from)?,
            has_second_key: flag(from)?,
        }),
        tag @ (3 | 4) if !matches!(from.get(1), Some(3 | 4)) => {
            let level = queen_model::Priority::numbered(from.try_get_u8()?).ok_or(Unread)?;
            let home = if tag == 3 { Home::FormerAt(level) } else { Home::Line(level) };
            PushVerdict::Elsewhere(home, Box::new(verdict(from)?))
        }
        _ => return Err(Unread),
    })
}

/// Writes a list.
pub fn put_list<T>(out: &mut Vec<u8>, items: &[T], mut put: impl FnMut(&mut Vec<u8>, &T)) {
    put_len(out, items.len());
    for item in items {
        put(out, item);
    }
}

/// Writes an option.
pub fn put_option<T>(out: &mut Vec<u8>, value: Option<&T>, put: impl FnOnce(&mut Vec<u8>, &T)) {
    out.put_u8(value.is_some().into());
    if let Some(value) = value {
        put(out, value);
    }
}

/// Writes a blob.
pub fn put_blob(out: &mut Vec<u8>, bytes: &[u8]) {
    put_len(out, bytes.len());
    out.put_slice(bytes);
}

/// Writes a length or a count.
pub fn put_len(out: &mut Vec<u8>, len: usize) {
    // A command is far below 4 GiB.
    out.put_u32_le(u32::try_from(len).unwrap_or(u32::MAX));
}

/// Reads a list.
pub fn list<T>(from: &mut Bytes, mut item: impl FnMut(&mut Bytes) -> Read<T>) -> Read<Vec<T>> {
    let count = from.try_get_u32_le()?;
    // Grown as the items are read: the count is not believed.
    let mut items = Vec::new();
    for _ in 0..count {
        items.push(item(from)?);
    }
    Ok(items)
}

/// Reads an option.
pub fn option<T>(from: &mut Bytes, value: impl FnOnce(&mut Bytes) -> Read<T>) -> Read<Option<T>> {
    if flag(from)? { value(from).map(Some) } else { Ok(None) }
}

/// Reads a boolean.
pub fn flag(from: &mut Bytes) -> Read<bool> {
    Ok(from.try_get_u8()? != 0)
}

/// Reads a blob.
pub fn blob(from: &mut Bytes) -> Read<Bytes> {
    let len = from.try_get_u32_le()? as usize;
    if len <= from.len() { Ok(from.split_to(len)) } else { Err(Unread) }
}

/// Reads a blob that must be UTF-8.
pub fn text(from: &mut Bytes) -> Read<String> {
    String::from_utf8(blob(from)?.to_vec()).map_err(|_| Unread)
}

/// Reads a UUID.
pub fn uuid(from: &mut Bytes) -> Read<Uuid> {
    let mut id = [0; 16];
    from.try_copy_to_slice(&mut id)?;
    Ok(Uuid(id))
}
