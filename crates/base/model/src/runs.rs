//! The compact form of the effects that a wide entry has once per partition. It needs cluster version 8.
//!
//! Consecutive effects of four kinds are stored as one effect, a *run*, in which names and lease IDs stand only where they change.
//! `docs/record-format.md` gives the layout. Decoding expands a run, so nothing above the codec sees one.

use std::sync::Arc;

use queen_record::ids::{Micros, Offset, PartitionId, Tenant, TxHash, Uuid};

use crate::codec::{DecodeError, Put, Take, length};
use crate::effect::{Append, AppendPayload, CursorSet, Effect, Lease, PartitionCreate, Released};
use crate::effect_codec::{self, NIL, OWN};
use crate::{DeliveryEffect, ExtensionEffect};

const KIND: u16 = 0x8200;
/// Each effect gets its own copy of a name, so this bounds what a short run can allocate.
const NAME_BYTES_MAX: usize = 512;

const QUEUE: u8 = 0;
const GROUP: u8 = 1;
const LEASE: u8 = 2;
const RELEASED: u8 = 3;
const HOLDER: u8 = 4;
const CREATE: u8 = 5;
const APPEND: u8 = 6;
const CURSOR: u8 = 7;
const HELD_BY: u8 = 8;

const HAS_ATTEMPT: u8 = 1;
const HAS_LEASE: u8 = 2;
const IS_CONFLATED: u8 = 4;
const HAS_RELEASED: u8 = 8;

/// What the earlier items of a run have set.
struct Context<'a> {
    now: Micros,
    partition: PartitionId,
    queue: (Tenant, &'a str),
    group: &'a str,
    lease: Uuid,
    released: Uuid,
    holder: &'a str,
}

impl Context<'_> {
    fn new(now: Micros) -> Self {
        let (partition, queue) = (PartitionId(0), (Tenant(NIL), ""));
        Self { now, partition, queue, group: "", lease: NIL, released: NIL, holder: "" }
    }
}

fn holder_of(effect: &Effect) -> Option<(PartitionId, &str, &str)> {
    match effect {
        Effect::Delivery(DeliveryEffect::Extension(ExtensionEffect::LeaseHolder {
            id,
            group,
            holder,
        })) => Some((*id, group, holder)),
        _ => None,
    }
}

fn fits(effect: &Effect) -> bool {
    let is_short = |name: &str| name.len() <= NAME_BYTES_MAX;
    match effect {
        Effect::PartitionCreate(create) => is_short(&create.queue) && is_short(&create.partition),
        Effect::Append(append) => append.bucket == 0,
        Effect::CursorSet(cursor) => cursor.metadata.is_empty() && is_short(&cursor.group),
        _ => holder_of(effect).is_some_and(|(_, group, name)| is_short(group) && is_short(name)),
    }
}

/// Appends the count and the list of an entry's effects, with runs where there are any.
pub(crate) fn encode(effects: &[Effect], now: Micros, out: &mut Vec<u8>) {
    let stored = || effects.chunk_by(|a, b| fits(a) && fits(b));
    out.put_u32(length(stored().count()));
    for run in stored() {
        if let [effect] = run {
            effect_codec::encode(effect, out);
        } else {
            effect_codec::frame((KIND, OWN), out, |out| {
                let mut writer = Writer { out, context: Context::new(now) };
                for effect in run {
                    writer.effect(effect);
                }
            });
        }
    }
}

/// Reads one stored effect, and appends the effects that it stands for.
pub(crate) fn decode(
    take: &mut Take<'_>,
    now: Micros,
    effects: &mut Vec<Effect>,
) -> Result<(), DecodeError> {
    let mut ahead = take.clone();
    if (ahead.u16("effect kind")?, ahead.u16("effect version")?) != (KIND, OWN) {
        effects.push(effect_codec::decode(take)?);
        return Ok(());
    }
    let body = Take::new(ahead.blob("run")?);
    *take = ahead;
    let mut reader = Reader { body, context: Context::new(now), shared: None };
    while reader.body.left() > 0 {
        effects.extend(reader.item()?);
    }
    Ok(())
}

struct Writer<'a, 'o> {
    out: &'o mut Vec<u8>,
    context: Context<'a>,
}

impl<'a> Writer<'a, '_> {
    fn effect(&mut self, effect: &'a Effect) {
        match effect {
            Effect::PartitionCreate(create) => self.create(create),
            Effect::Append(append) => self.append(append),
            Effect::CursorSet(cursor) => self.cursor(cursor),
            _ => {
                let Some((id, group, holder)) = holder_of(effect) else {
                    unreachable!("only effects that fit are in a run")
                };
                self.group(group);
                if std::mem::replace(&mut self.context.holder, holder) != holder {
                    self.out.put_u8(HOLDER);
                    self.name(holder);
                }
                self.begin(HELD_BY, id);
            }
        }
    }

    fn create(&mut self, create: &'a PartitionCreate) {
        let queue = (create.tenant, &*create.queue);
        if std::mem::replace(&mut self.context.queue, queue) != queue {
            self.out.put_u8(QUEUE);
            self.out.put_uuid(create.tenant.0);
            self.name(&create.queue);
        }
        self.begin(CREATE, create.id);
        self.out.put_uuid(create.uuid);
        self.name(&create.partition);
        self.time(create.created);
    }

    fn append(&mut self, append: &Append) {
        self.begin(APPEND, append.id);
        self.number(append.base.0);
        self.time(append.created);
        self.number(append.retained().into());
        self.number(append.count().into());
        for hash in &append.hashes {
            self.out.put(&hash.0);
        }
    }

    fn cursor(&mut self, cursor: &'a CursorSet) {
        self.group(&cursor.group);
        let (lease, released) = (cursor.lease, cursor.released);
        for (item, known, id) in [
            (LEASE, &mut self.context.lease, lease.map(|lease| lease.worker)),
            (RELEASED, &mut self.context.released, released.map(|released| released.worker)),
        ] {
            if let Some(id) = id.filter(|id| std::mem::replace(known, *id) != *id) {
                self.out.put_u8(item);
                self.out.put_uuid(id);
            }
        }
        self.begin(CURSOR, cursor.id);
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        self.out.put_u8(
            flag(cursor.attempt_offset.is_some(), HAS_ATTEMPT)
                | flag(lease.is_some(), HAS_LEASE)
                | flag(lease.is_some_and(|lease| lease.conflated), IS_CONFLATED)
                | flag(released.is_some(), HAS_RELEASED),
        );
        self.signed(cursor.committed);
        self.number(cursor.consumed);
        self.time(cursor.created);
        self.number(cursor.retries.into());
        self.number(cursor.attempts.into());
        if let Some(offset) = cursor.attempt_offset {
            self.number(offset.0);
        }
        if let Some(lease) = lease {
            self.number(lease.batch_end.0);
            self.time(lease.expires);
            self.time(lease.acquired);
        }
        if let Some(released) = released {
            self.number(released.low.0);
            self.number(released.high.0);
        }
    }

    fn group(&mut self, group: &'a str) {
        if std::mem::replace(&mut self.context.group, group) != group {
            self.out.put_u8(GROUP);
            self.name(group);
        }
    }

    fn begin(&mut self, item: u8, partition: PartitionId) {
        self.out.put_u8(item);
        let before = std::mem::replace(&mut self.context.partition, partition);
        self.signed(partition.0.wrapping_sub(before.0).cast_signed());
    }

    fn name(&mut self, name: &str) {
        self.number(name.len() as u64);
        self.out.put(name.as_bytes());
    }

    fn time(&mut self, time: Micros) {
        self.signed(time.0.wrapping_sub(self.context.now.0));
    }

    fn signed(&mut self, value: i64) {
        self.number(((value << 1) ^ (value >> 63)).cast_unsigned());
    }

    fn number(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.out.push(value.to_le_bytes()[0] | 0x80);
            value >>= 7;
        }
        self.out.push(value.to_le_bytes()[0]);
    }
}

struct Reader<'a> {
    body: Take<'a>,
    context: Context<'a>,
    /// The context's group and holder, for the effects that share them.
    shared: Option<(Arc<str>, Arc<str>)>,
}

impl<'a> Reader<'a> {
    /// `None` for an item that only changes the context.
    fn item(&mut self) -> Result<Option<Effect>, DecodeError> {
        match self.body.u8("run item")? {
            QUEUE => self.context.queue = (Tenant(self.body.uuid("tenant")?), self.name("queue")?),
            GROUP => (self.context.group, self.shared) = (self.name("group")?, None),
            HOLDER => (self.context.holder, self.shared) = (self.name("holder")?, None),
            LEASE => self.context.lease = self.body.uuid("lease")?,
            RELEASED => self.context.released = self.body.uuid("released lease")?,
            CREATE => return self.create().map(Effect::PartitionCreate).map(Some),
            APPEND => return self.append().map(Effect::Append).map(Some),
            CURSOR => return self.cursor().map(Effect::CursorSet).map(Some),
            HELD_BY => {
                let (id, Context { group, holder, .. }) = (self.partition()?, &self.context);
                let names = self.shared.get_or_insert_with(|| ((*group).into(), (*holder).into()));
                let (group, holder) = names.clone();
                return Ok(Some(ExtensionEffect::LeaseHolder { id, group, holder }.into()));
            }
            other => return Err(DecodeError::Unknown { what: "run item", found: other.into() }),
        }
        Ok(None)
    }

    fn create(&mut self) -> Result<PartitionCreate, DecodeError> {
        Ok(PartitionCreate {
            id: self.partition()?,
            uuid: self.body.uuid("partition uuid")?,
            tenant: self.context.queue.0,
            queue: self.context.queue.1.to_owned(),
            partition: self.name("partition")?.to_owned(),
            created: self.time("created")?,
        })
    }

    fn append(&mut self) -> Result<Append, DecodeError> {
        let (id, base) = (self.partition()?, self.offset("base offset")?);
        let (created, retained) = (self.time("created")?, self.narrow("retained bytes")?);
        let count = self.narrow("count")? as usize;
        if count == 0 {
            return Err(self.invalid("count", "an append has no messages"));
        }
        let (hashes, _) = self.body.bytes("hashes", count.saturating_mul(16))?.as_chunks();
        let hashes = hashes.iter().copied().map(TxHash).collect();
        let payload = AppendPayload::Elsewhere { retained };
        Ok(Append { id, bucket: 0, base, created, hashes, payload })
    }

    fn cursor(&mut self) -> Result<CursorSet, DecodeError> {
        let (id, flags) = (self.partition()?, self.body.u8("cursor flags")?);
        if flags >= HAS_RELEASED << 1 {
            return Err(DecodeError::Unknown { what: "cursor flags", found: flags.into() });
        }
        let mut cursor = CursorSet {
            id,
            group: self.context.group.to_owned(),
            committed: self.signed("committed")?,
            consumed: self.number("consumed")?,
            created: self.time("created")?,
            retries: self.narrow("retries")?,
            attempts: self.narrow("attempts")?,
            attempt_offset: None,
            lease: None,
            released: None,
            metadata: String::new(),
        };
        if flags & HAS_ATTEMPT != 0 {
            cursor.attempt_offset = Some(self.offset("attempt offset")?);
        }
        if flags & HAS_LEASE != 0 {
            cursor.lease = Some(Lease {
                worker: self.context.lease,
                batch_end: self.offset("batch end")?,
                expires: self.time("lease expires")?,
                acquired: self.time("lease acquired")?,
                conflated: flags & IS_CONFLATED != 0,
            });
        }
        if flags & HAS_RELEASED != 0 {
            let (low, high) = (self.offset("released low")?, self.offset("released high")?);
            cursor.released = Some(Released { worker: self.context.released, low, high });
        }
        Ok(cursor)
    }

    fn partition(&mut self) -> Result<PartitionId, DecodeError> {
        let step = self.signed("partition")?;
        self.context.partition.0 = self.context.partition.0.wrapping_add_signed(step);
        Ok(self.context.partition)
    }

    fn name(&mut self, what: &'static str) -> Result<&'a str, DecodeError> {
        let len = self.narrow(what)? as usize;
        if len > NAME_BYTES_MAX {
            return Err(self.invalid(what, "a name is too long for a run"));
        }
        let bytes = self.body.bytes(what, len)?;
        std::str::from_utf8(bytes).map_err(|error| self.invalid(what, &error.to_string()))
    }

    fn offset(&mut self, what: &'static str) -> Result<Offset, DecodeError> {
        self.number(what).map(Offset)
    }

    fn time(&mut self, what: &'static str) -> Result<Micros, DecodeError> {
        Ok(Micros(self.signed(what)?.wrapping_add(self.context.now.0)))
    }

    fn signed(&mut self, what: &'static str) -> Result<i64, DecodeError> {
        let value = self.number(what)?;
        Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed())
    }

    fn narrow(&mut self, what: &'static str) -> Result<u32, DecodeError> {
        let value = self.number(what)?;
        u32::try_from(value).map_err(|_| self.invalid(what, "the number has more than 32 bits"))
    }

    fn number(&mut self, what: &'static str) -> Result<u64, DecodeError> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.body.u8(what)?;
            if shift == 63 && byte > 1 {
                break;
            }
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(self.invalid(what, "the number has more than 64 bits"))
    }

    fn invalid(&self, what: &'static str, detail: &str) -> DecodeError {
        DecodeError::Invalid { what, at: self.body.at(), detail: detail.to_owned() }
    }
}

#[cfg(test)]
mod tests;
