//! The refusals and errors in the leader's answer to a relayed push.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use queen_api::{CallError, Unserved};
use queen_model::{Refusal, RefusalKind};

use super::{Read, Unread, put_blob, text};

/// In the order of their numbers on the wire, from 1.
const UNSERVED: [Unserved; 4] =
    [Unserved::MemoryPressure, Unserved::Standby, Unserved::KeysDiffer, Unserved::NoKey];

pub(super) fn put_refusal(out: &mut Vec<u8>, refusal: &Refusal) {
    let (kind, numbers) = match (refusal, refusal.kind()) {
        (Refusal::NameTooLong { bytes, max }, _) => (0, [*bytes as u64, *max as u64]),
        (Refusal::TooLarge { bytes, max }, _) => (1, [*bytes as u64, *max as u64]),
        (_, RefusalKind::BacklogFull { room, is_whole_queue }) => {
            (3, [room.unwrap_or(0), is_whole_queue.into()])
        }
        (_, RefusalKind::QuotaExceeded) => (4, [0; 2]),
        (_, RefusalKind::ClusterVersion) => (5, [0; 2]),
        _ => (6, [0; 2]),
    };
    out.put_u8(kind);
    out.extend(numbers.into_iter().flat_map(u64::to_le_bytes));
    let text = if refusal.is_about_size() { String::new() } else { refusal.to_string() };
    put_blob(out, text.as_bytes());
}

pub(super) fn refusal(from: &mut Bytes) -> Read<Refusal> {
    let (kind, first, second) =
        (from.try_get_u8()?, from.try_get_u64_le()?, from.try_get_u64_le()?);
    let (text, size) = (text(from)?, |number| usize::try_from(number).map_err(|_| Unread));
    let kind = match kind {
        0 => return Ok(Refusal::NameTooLong { bytes: size(first)?, max: size(second)? }),
        1 => return Ok(Refusal::TooLarge { bytes: size(first)?, max: size(second)? }),
        3 => RefusalKind::BacklogFull { room: Some(first), is_whole_queue: second != 0 },
        4 => RefusalKind::QuotaExceeded,
        5 => RefusalKind::ClusterVersion,
        _ => RefusalKind::BadRequest,
    };
    Ok(match kind {
        RefusalKind::BadRequest => Refusal::BadRequest(text),
        kind => Refusal::Relayed { kind: kind.into(), text: text.into() },
    })
}

pub(super) fn put_error(out: &mut Vec<u8>, error: &CallError) {
    let (kind, number) = match error {
        CallError::Refused(refusal) => {
            out.put_u8(0);
            return put_refusal(out, refusal);
        }
        CallError::Timeout(limit) => (1, u64::try_from(limit.as_millis()).unwrap_or(u64::MAX)),
        CallError::Overloaded { retry_after_s } => (2, u64::from(*retry_after_s)),
        CallError::StorageFull | CallError::NoRoom(_) => (3, 0),
        CallError::NoLeader => (4, 0),
        // What nobody but that node can know.
        CallError::LeadLost
        | CallError::UnderWay
        | CallError::BackupRunning
        | CallError::Disabled(_) => (5, 0),
        CallError::NotServing(reason) => {
            (6, (1..).zip(&UNSERVED).find(|(_, it)| *it == reason).map_or(0, |(number, _)| number))
        }
        CallError::Internal(_) => (7, 0),
        CallError::Forgotten => (8, 0),
    };
    let text = match error {
        CallError::NotServing(reason) => reason.to_string(),
        CallError::Internal(text) => text.clone(),
        _ => String::new(),
    };
    out.put_u8(kind);
    out.put_u64_le(number);
    put_blob(out, text.as_bytes());
}

pub(super) fn error(from: &mut Bytes) -> Read<CallError> {
    let kind = from.try_get_u8()?;
    if kind == 0 {
        return Ok(CallError::Refused(refusal(from)?));
    }
    let (number, text) = (from.try_get_u64_le()?, text(from)?);
    Ok(match kind {
        1 => CallError::Timeout(Duration::from_millis(number)),
        2 => CallError::Overloaded { retry_after_s: u32::try_from(number).map_err(|_| Unread)? },
        3 => CallError::StorageFull,
        4 => CallError::NoLeader,
        5 => CallError::LeadLost,
        6 => unserved(number, text).into(),
        8 => CallError::Forgotten,
        _ => CallError::Internal(text),
    })
}

fn unserved(number: u64, text: String) -> Unserved {
    let known = (1..).zip(UNSERVED).find(|(at, _)| *at == number);
    known.map_or(Unserved::Other(text), |(_, reason)| reason)
}

#[cfg(test)]
mod tests {
    use queen_model::Excess;

    use super::*;

    #[test]
    fn a_cap_keeps_its_kind_and_its_text() {
        let excess = Box::new(Excess { used: 8, max: 10, adding: 3 });
        let full = |key: Option<&str>| Refusal::BacklogFull {
            key: key.map(Box::from),
            excess: excess.clone(),
        };
        let quota = Refusal::QuotaExceeded { name: "maxBytes", excess: excess.clone() };
        for sent in [full(None), full(Some("the queue : it has room for 9")), quota] {
            let mut bytes = Vec::new();
            put_refusal(&mut bytes, &sent);
            let read = refusal(&mut bytes.into()).ok().unwrap();
            assert_eq!((read.kind(), read.to_string()), (sent.kind(), sent.to_string()));
        }
    }

    #[test]
    fn a_reason_for_not_serving_keeps_its_kind() {
        for sent in UNSERVED.into_iter().chain([Unserved::Other("resting".to_owned())]) {
            let mut bytes = Vec::new();
            put_error(&mut bytes, &sent.clone().into());
            assert_eq!(error(&mut bytes.into()).ok(), Some(sent.into()));
        }
    }
}
