//! Pushes that one node of a cluster prepares and its leader plans: split, hashed, sealed, framed and compressed where they came.
//!
//! ```text
//! push   = parts u32, each: tenant 16 | queue blob | partition blob | flags u8 (1 ids are the caller's, 2 packed)
//!        | items u32, each: hash 16 | id 16 | end u32 | flags u8 (1 its text is its id's) | opt leader u32
//!        | frames blob
//!        or 0xffffffff | partitions u32, each: id u64 (they are read by offset; cluster version 14)
//! answer = 0 (nothing was planned: prepare it again) | 1, answers u32, each: 0, verdicts | 1, refusal | 2, error
//!        | 3 (nothing was planned: the leader encrypts the queue)
//!        | 4, answers, duplicates u32, each: part u32 | item u32 | verdict (only where a cap has refused a part)
//! ```
//!
//! - E1: what arrives is planned only if it is what a node prepares: the leader's core believes it.
//! - E2: a queue whose payloads are sealed as the leader knows it takes none that are not: its option may be newer than what
//!   the other node has applied.

mod errors;

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use queen_api::offload::offload;
use queen_api::{CallError, Place};
use queen_cycle::codec::{
    Read, Unread, blob, flag, list, option, put_blob, put_list, put_option, put_verdict, text,
    uuid, verdict,
};
use queen_cycle::{Command, Pushed};
use queen_model::PartitionTraits;
use queen_planner_ingest::limits::check_names;
use queen_planner_ingest::push::{IdsOf, PushPart, PushPartItem};
use queen_record::compress::{CONTENT_MAX, content_size, decompress};
use queen_record::frame::FrameReader;
use queen_record::ids::{PartitionId, Tenant, TxHash};

use crate::{NoResponse, Node, Service};
use errors::{error, put_error, put_refusal, refusal};

/// Stands where a push has its number of parts.
const READ_BY_OFFSET: [u8; 4] = [0xff; 4];
const CALLERS_IDS: u8 = 1;
const PACKED: u8 = 2;
/// How long the leader waits for its core: as long as a client does that names no time.
const PLANNED_WITHIN: Duration = Duration::from_secs(30);
/// Bytes that the parts of one push may have together, unpacked: as many as one packed message.
const UNPACKED_MAX: u64 = CONTENT_MAX;

/// What became of a push that was handed to the leader.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Relayed {
    /// It was planned, or failed for good.
    Planned(Result<Pushed, CallError>),
    /// Nothing was done: there is another leader.
    NotPlanned,
    /// Nothing was done: the leader encrypts the queue, and what came is not encrypted.
    Unsealed,
}

impl<N: Node> Service<N> {
    /// Has the leader plan what was prepared here.
    pub(crate) async fn relay(&self, parts: &[PushPart], limit: Duration) -> Relayed {
        // The leader may not know yet which key a node has that has just started.
        if parts.iter().any(is_encrypted) {
            if self.node.awaits_key_comparison() {
                return Relayed::NotPlanned;
            }
            if self.data.reader.vault().keys_differ() {
                return Relayed::Planned(Err(CallError::from(queen_api::Unserved::KeysDiffer)));
            }
        }
        let mut request = Vec::new();
        put_list(&mut request, parts, put_part);
        self.ask_leader(request, limit).await
    }

    pub(crate) async fn relay_read_by_offset(
        &self,
        ids: &[PartitionId],
        limit: Duration,
    ) -> Result<(), CallError> {
        let mut request = READ_BY_OFFSET.to_vec();
        put_list(&mut request, ids, |out, id| out.put_u64_le(id.0));
        match self.ask_leader(request, limit).await {
            Relayed::Planned(result) => result.map(drop),
            Relayed::NotPlanned | Relayed::Unsealed => Err(CallError::NoLeader),
        }
    }

    async fn ask_leader(&self, request: Vec<u8>, limit: Duration) -> Relayed {
        match tokio::time::timeout(limit, self.node.ask_leader(request.into())).await {
            Ok(Ok(answer)) => read_answer(answer).unwrap_or_else(|Unread| {
                let text = "cannot decode the leader's response: check that both nodes run compatible versions";
                Relayed::Planned(Err(CallError::Internal(text.to_owned())))
            }),
            Ok(Err(NoResponse::Unsent(reason))) => {
                tracing::debug!("a push was not forwarded to the leader: {reason}");
                Relayed::NotPlanned
            }
            Ok(Err(NoResponse::Unknown(reason))) => {
                tracing::debug!("no response to a push forwarded to the leader: {reason}");
                Relayed::Planned(Err(CallError::LeadLost))
            }
            Err(_) => Relayed::Planned(Err(CallError::Timeout(limit))),
        }
    }

    /// Plans a push that another node has prepared, and returns the response to it. A node that
    /// has stopped has no service.
    pub async fn serve_relayed(service: Option<&Self>, request: Bytes) -> Vec<u8> {
        let relayed = match service {
            Some(service) => service.plan_relayed(request).await,
            None => Relayed::NotPlanned,
        };
        let mut out = Vec::new();
        put_answer(&mut out, &relayed);
        out
    }

    async fn plan_relayed(&self, request: Bytes) -> Relayed {
        if self.node.leader() != Place::Here {
            return Relayed::NotPlanned;
        }
        let undecodable = || {
            let text = "cannot decode a request forwarded by another node";
            Relayed::Planned(Err(CallError::Internal(text.to_owned())))
        };
        if request.starts_with(&READ_BY_OFFSET) {
            let mut rest = request.slice(READ_BY_OFFSET.len()..);
            let ids = list(&mut rest, |from| Ok(PartitionId(from.try_get_u64_le()?)));
            let Ok(ids) = ids else { return undecodable() };
            return Relayed::Planned(
                self.plan_read_by_offset(ids).await.map(|()| Pushed::default()),
            );
        }
        // A follower knows its own disk only.
        if let Err(full) = self.check_growth(Some(request.len())) {
            return Relayed::Planned(Err(full));
        }
        // Members wait for the answers of this thread.
        let Ok(parts) = offload(request.len(), || parts(request)) else { return undecodable() };
        // This leader could deliver none of it.
        if !self.data.reader.vault().has_key() && parts.iter().any(is_encrypted) {
            return Relayed::Planned(Err(CallError::from(queen_api::Unserved::NoKey)));
        }
        let sealing = self.sealing();
        let is_sealed =
            |part: &PushPart| is_encrypted(part) || !sealing.of(part.tenant, &part.queue).is_due();
        if !parts.iter().all(is_sealed) {
            return Relayed::Unsealed;
        }
        Relayed::Planned(self.call(PLANNED_WITHIN, |reply| Command::Push(parts, reply)).await)
    }
}

fn is_encrypted(part: &PushPart) -> bool {
    let first = FrameReader::new(&part.frames).next();
    first.is_some_and(|frame| frame.is_ok_and(|frame| frame.encrypted))
}

/// All parts of an errand. How much they unpack to is known before there is room for it.
fn parts(mut errand: Bytes) -> Read<Vec<PushPart>> {
    let mut left = UNPACKED_MAX;
    let parts = list(&mut errand, |from| part(from, &mut left))?;
    if errand.is_empty() { Ok(parts) } else { Err(Unread) }
}

fn put_part(out: &mut Vec<u8>, part: &PushPart) {
    out.put_slice(&part.tenant.0.0);
    put_blob(out, part.queue.as_bytes());
    put_blob(out, part.partition.as_bytes());
    let packed = part.packed.as_ref();
    let ids = if part.ids == IdsOf::Caller { CALLERS_IDS } else { 0 };
    out.put_u8(ids | if packed.is_some() { PACKED } else { 0 });
    put_list(out, &part.items, |out, item| {
        out.put_slice(&item.hash.0);
        out.put_slice(&item.id.0);
        out.put_u32_le(item.end);
        out.put_u8(item.own_text.into());
        put_option(out, item.leader.as_ref(), |out, leader| out.put_u32_le(*leader));
    });
    put_blob(out, packed.unwrap_or(&part.frames));
}

fn part(from: &mut Bytes, left: &mut u64) -> Read<PushPart> {
    let tenant = Tenant(uuid(from)?);
    let (queue, partition, flags) = (text(from)?, text(from)?, from.try_get_u8()?);
    let items = list(from, |from| {
        Ok(PushPartItem {
            hash: TxHash(uuid(from)?.0),
            id: uuid(from)?,
            end: from.try_get_u32_le()?,
            own_text: flag(from)?,
            leader: option(from, |from| Ok(from.try_get_u32_le()?))?,
        })
    })?;
    let stored = blob(from)?;
    let (frames, packed) = if flags & PACKED == 0 {
        (stored, None)
    } else {
        let size = content_size(&stored).map_err(|_| Unread)?;
        *left = left.checked_sub(size).ok_or(Unread)?;
        (decompress(&stored).map_err(|_| Unread)?.into(), Some(stored))
    };
    let part = PushPart {
        tenant,
        queue,
        partition,
        items,
        frames,
        packed,
        packed_runs: Vec::new(),
        ids: if flags & CALLERS_IDS == 0 { IdsOf::Node } else { IdsOf::Caller },
        jobs: Vec::new(),
        traits: PartitionTraits::default(),
    };
    if is_prepared(&part) { Ok(part) } else { Err(Unread) }
}

/// Whether the items of a part are its frames, one after the other, and point back only.
fn is_prepared(part: &PushPart) -> bool {
    let mut frames = FrameReader::new(&part.frames);
    let fits = (0..).zip(&part.items).all(|(at, item)| {
        let frame = frames.next().and_then(Result::ok);
        frame.is_some_and(|frame| frame.id == item.id)
            && frames.at() == item.end as usize
            && item.leader.is_none_or(|leader| leader < at)
    });
    fits && !part.items.is_empty()
        && frames.at() == part.frames.len()
        && check_names(&part.queue, &part.partition).is_ok()
}

fn put_answer(out: &mut Vec<u8>, relayed: &Relayed) {
    match relayed {
        Relayed::NotPlanned => out.put_u8(0),
        Relayed::Unsealed => out.put_u8(3),
        Relayed::Planned(Ok(Pushed { parts, exempt })) => {
            out.put_u8(if exempt.is_empty() { 1 } else { 4 });
            put_list(out, parts, |out, answer| match answer {
                Ok(verdicts) => {
                    out.put_u8(0);
                    put_list(out, verdicts, put_verdict);
                }
                Err(refusal) => {
                    out.put_u8(1);
                    put_refusal(out, refusal);
                }
            });
            if !exempt.is_empty() {
                put_list(out, &Vec::from_iter(exempt), |out, ((part, item), verdict)| {
                    out.put_u32_le(*part);
                    out.put_u32_le(*item);
                    put_verdict(out, verdict);
                });
            }
        }
        Relayed::Planned(Err(error)) => {
            out.put_u8(2);
            put_error(out, error);
        }
    }
}

fn read_answer(mut from: Bytes) -> Read<Relayed> {
    let from = &mut from;
    let relayed = match from.try_get_u8()? {
        0 => Relayed::NotPlanned,
        kind @ (1 | 4) => {
            let mut produced = Pushed {
                parts: list(from, |from| {
                    Ok(if flag(from)? { Err(refusal(from)?) } else { Ok(list(from, verdict)?) })
                })?,
                ..Pushed::default()
            };
            if kind == 4 {
                produced.exempt.extend(list(from, |from| {
                    Ok(((from.try_get_u32_le()?, from.try_get_u32_le()?), verdict(from)?))
                })?);
            }
            Relayed::Planned(Ok(produced))
        }
        2 => Relayed::Planned(Err(error(from)?)),
        3 => Relayed::Unsealed,
        _ => return Err(Unread),
    };
    if from.is_empty() { Ok(relayed) } else { Err(Unread) }
}

#[cfg(test)]
mod tests {
    use queen_model::Refusal;
    use queen_planner_ingest::overlay::Original;
    use queen_planner_ingest::push::PushVerdict;
    use queen_record::ids::{Micros, Offset, Uuid};

    use super::*;
    use crate::prepare::prepare;
    use crate::tests::ids;
    use queen_api::{NewMessage, Pushes};
    use queen_cipher::Sealing;

    fn prepared() -> Vec<PushPart> {
        prepared_of(&format!("\"{}\"", "much the same ".repeat(30)))
    }

    fn prepared_of(payload: &str) -> Vec<PushPart> {
        let item = |partition, transaction_id| NewMessage {
            queue: "q",
            partition,
            transaction_id,
            payload: payload.as_bytes(),
            producer_sub: None,
            trace_id: None,
            ..NewMessage::default()
        };
        let items = [item("a", Some("1")), item("a", None), item("b", None), item("a", Some("1"))];
        let batch = Pushes::Items(&items);
        prepare(Tenant::DEFAULT, batch, &ids, 1, Sealing::PLAIN).unwrap().parts
    }

    fn bytes_of(parts: &[PushPart]) -> Bytes {
        let mut out = Vec::new();
        put_list(&mut out, parts, put_part);
        out.into()
    }

    #[test]
    fn what_one_node_prepares_is_what_the_other_plans() {
        let prepared = prepared();
        assert!(prepared[0].packed.is_some() && prepared[1].packed.is_none());
        let read = parts(bytes_of(&prepared)).unwrap();
        assert_eq!(format!("{read:?}"), format!("{prepared:?}"));
    }

    #[test]
    fn what_no_node_prepares_is_not_planned() {
        let whole = bytes_of(&prepared());
        for len in 0..whole.len() {
            assert!(parts(whole.slice(..len)).is_err(), "{len}");
        }
        let change = |change: fn(&mut PushPart)| {
            let mut changed = prepared();
            change(&mut changed[0]);
            let read = parts(bytes_of(&changed));
            assert!(read.is_err(), "{read:?}");
        };
        change(|part| part.items[0].end += 1);
        change(|part| part.items[2].end -= 1);
        change(|part| part.items[1].id = Uuid([0; 16]));
        change(|part| part.items[0].leader = Some(0));
        change(|part| part.items.truncate(2));
        change(|part| part.items.clear());
        change(|part| part.queue = "x".repeat(500));
        change(|part| part.packed = Some(Bytes::from_static(b"no frame")));
    }

    /// Less than a megabyte that says to be gigabytes, and is.
    #[test]
    fn what_all_parts_unpack_to_has_an_end() {
        let payload = format!("\"{}\"", "x".repeat(20 << 20));
        let one = prepared_of(&payload).swap_remove(1);
        let unpacked = one.frames.len() as u64;
        let of = |count: u64| bytes_of(&vec![one.clone(); usize::try_from(count).unwrap()]);
        let most = UNPACKED_MAX / unpacked;
        assert_eq!(parts(of(most)).unwrap().len() as u64, most);
        assert!(parts(of(most + 1)).is_err());
        let huge = of((4 << 30) / unpacked);
        assert!(huge.len() < 1 << 20, "{}", huge.len());
        let before = resident_max();
        assert!(parts(huge).is_err());
        let grown = resident_max() - before;
        assert!(grown < UNPACKED_MAX + (64 << 20), "{grown} bytes were used to refuse it");
    }

    /// The most memory that the process had so far, bytes.
    fn resident_max() -> u64 {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
    }

    #[test]
    fn an_answer_is_read_as_it_was_written() {
        let (offset, id) = (Offset(5), Uuid([1; 16]));
        let original = Original { offset, created: Micros(8), id };
        let refusals = [
            Refusal::NameTooLong { bytes: 500, max: 447 },
            Refusal::TooLarge { bytes: 9, max: 8 },
            Refusal::BadRequest("no".to_owned()),
        ];
        let produced = |duplicates: &[((u32, u32), Original)]| {
            let mut produced = Pushed::default();
            produced.parts.push(Ok(vec![
                PushVerdict::Queued { offset, id },
                PushVerdict::Duplicate(original),
            ]));
            produced.parts.extend(refusals.iter().cloned().map(Err));
            produced
                .exempt
                .extend(duplicates.iter().map(|&(place, it)| (place, PushVerdict::Duplicate(it))));
            Relayed::Planned(Ok(produced))
        };
        let (plain, capped) = (produced(&[]), produced(&[((1, 2), original)]));
        let errors = [
            CallError::Timeout(Duration::from_secs(3)),
            CallError::Overloaded { retry_after_s: 4 },
            CallError::StorageFull,
            CallError::NoLeader,
            CallError::LeadLost,
            CallError::Forgotten,
            CallError::not_serving("a"),
            CallError::Internal("b".to_owned()),
        ];
        let errors = errors.into_iter().chain(refusals.into_iter().map(CallError::Refused));
        let all = errors.map(|error| Relayed::Planned(Err(error)));
        let all = all.chain([Relayed::NotPlanned, Relayed::Unsealed, plain, capped]);
        for relayed in all {
            let mut out = Vec::new();
            put_answer(&mut out, &relayed);
            for len in 0..out.len() {
                assert!(read_answer(Bytes::copy_from_slice(&out[..len])).is_err(), "{relayed:?}");
            }
            assert_eq!(read_answer(out.into()).unwrap(), relayed);
        }
    }
}
