//! The messages of claims: as many as are asked for, may be delivered, and have room in one answer.

use std::collections::BTreeMap;

use queen_api::{escaped_len, headers_json_len};
use queen_planner::consume::Delivered;
use queen_planner_ingest::consume::{Claim, ClaimFrom};
use queen_qlog::{Allowance, Damage, ReadError, ReadLimit, StoredRecord};
use queen_record::compress::{content_size, has_headers};
use queen_record::frame::FrameReader;
use queen_record::ids::{LogId, Micros, Offset, PartitionId, TxHash};

use super::{LookupError, Reader, end_of, missing};
use crate::budget::Reserved;
use crate::decrypt;
use crate::record_cache::{Access, Unpacked, decompressed, detached, shrink};

/// Records are not looked into while what they may take up in the answer at most, all together, is less than this, and than this
/// part of the room: so much of it may stay empty.
const UNSEEN_MAX: u64 = 1 << 20;
const UNSEEN_PART: u64 = 8;
/// Bytes that one byte of a text has in a JSON string at most.
const ESCAPE_BYTES: u64 = 6;
/// A framed pop splits a record only if that shrinks the response by this factor.
const FRAMED_PART: u64 = 4;
/// A framed pop never splits a record that decompresses to fewer bytes.
const FRAMED_SPLIT_BYTES: u64 = 32 << 10;

/// What a message counts against the room of its pop: what it takes up in the answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Weight {
    /// Its stored bytes, decompressed: the records are handed on.
    Stored,
    /// Its payload, its texts as JSON has them, and this much beside them.
    Json {
        /// Bytes of its other fields and of the names that stand with each message.
        fields: u64,
    },
}

impl Weight {
    /// Whether a claim from `from` on that takes a part of this record decompresses it.
    pub(crate) fn splits(self, claim: &Claim, from: Offset, record: &StoredRecord) -> bool {
        let Self::Stored = self else { return true };
        let (plain, rest) = (plain_len(record), end_of(record).0.saturating_sub(from.0));
        let wanted = plain / u64::from(record.count.max(1)) * rest.min(claim.messages_max.into());
        plain >= FRAMED_SPLIT_BYTES && wanted <= record.payload.len() as u64 / FRAMED_PART
    }

    /// How many of `most` messages of a record, from the one at `skip` on, fit into `room`, and what they count; the first
    /// fits in any case if `must`. `None` when the record does not decode.
    ///
    /// Shape: a record that takes up less than `unseen`, whatever its texts are, is not decompressed for this.
    /// Any other is left decompressed.
    fn fit(
        self,
        record: &mut StoredRecord,
        (skip, most): (u64, u64),
        (room, unseen): (u64, u64),
        must: bool,
    ) -> Option<(u64, u64)> {
        let plain = plain_len(record);
        let fields = match self {
            Self::Stored => {
                let each = (plain / u64::from(record.count.max(1))).max(1);
                let count = (room / each).max(u64::from(must)).min(most);
                return Some((count, count.saturating_mul(each)));
            }
            Self::Json { fields } => fields,
        };
        let all = plain.saturating_mul(ESCAPE_BYTES).saturating_add(most.saturating_mul(fields));
        if all <= room.min(unseen) {
            return Some((most, all));
        }
        if record.compressed {
            *record = decompressed(record)?;
        }
        let (mut count, mut bytes) = (0, 0_u64);
        let wanted = usize::try_from(skip).unwrap_or(usize::MAX);
        for frame in FrameReader::new(&record.payload).skip(wanted) {
            if count == most {
                break;
            }
            let frame = frame.ok()?;
            let texts =
                escaped_len(frame.transaction_id) + frame.producer_sub.map_or(0, escaped_len);
            let each = fields + texts + headers_json_len(frame.headers) + (frame.data.len() as u64);
            if bytes.saturating_add(each) > room && !(must && count == 0) {
                break;
            }
            count += 1;
            bytes = bytes.saturating_add(each);
        }
        Some((count, bytes))
    }
}

/// One claim of a pop, to be read.
#[derive(Debug)]
pub struct ClaimLookup {
    /// Which of the pop's claims.
    pub at: usize,
    /// What to read.
    pub claim: Claim,
    /// Whether its messages may be sealed.
    pub sealed: bool,
    /// What its messages count.
    pub weight: Weight,
}

/// What became of reading a claim; `None` when the claims before it took all the room.
pub type ClaimAnswer = Option<Result<ClaimRead, LookupError>>;

/// The messages of a claim, read and verified.
#[derive(Debug)]
pub struct ClaimRead {
    /// What may be delivered.
    pub delivered: Delivered,
    /// The records that hold it.
    pub records: Vec<StoredRecord>,
    /// What it counts against the room of its pop.
    pub bytes: u64,
    /// What follows the last record and cannot be delivered.
    pub damage: Option<Damage>,
}

/// The bytes that the claims of one pop may still take up in its answer. Each claim gets an even share of what is left, and a
/// message larger than its share while there is any room at all, so that no message is too large to be delivered.
#[derive(Clone, Copy, Debug)]
pub struct ClaimRoom {
    bytes: u64,
    claims: u64,
}

impl ClaimRoom {
    /// Room for this many claims.
    pub fn new(bytes: u64, claims: usize) -> Self {
        Self { bytes, claims: claims as u64 }
    }

    /// The share of the next claim; `None` when there is no room.
    pub fn share(&self) -> Option<u64> {
        (self.bytes > 0).then(|| (self.bytes / self.claims.max(1)).max(1))
    }

    /// Goes on to the claim after the next.
    pub fn take(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_sub(bytes);
        self.claims = self.claims.saturating_sub(1);
    }
}

impl ClaimRead {
    /// Whether the records were withheld from a read with [`Weight::Stored`] because one holds an encrypted message, or headers.
    pub fn needs_decryption(&self) -> bool {
        self.records.is_empty() && !self.delivered.hashes.is_empty()
    }

    /// Whether the records were read to be sent as they are, but have headers, which only JSON responses carry.
    fn needs_json(&self, weight: Weight) -> bool {
        weight == Weight::Stored
            && self.records.iter().any(|it| has_headers(&it.payload, it.compressed))
    }

    /// A claim whose messages are at hand.
    ///
    /// # Errors
    /// When they are not what is claimed, or do not decode.
    pub fn of(
        claim: &Claim,
        records: Vec<StoredRecord>,
        weight: Weight,
        room: &mut ClaimRoom,
    ) -> Result<Option<Self>, LookupError> {
        let (ClaimFrom::Offset(from), Some(share)) = (claim.from, room.share()) else {
            return Ok(None);
        };
        // Nothing of them is kept: their entry may never be applied.
        let read = select(None, claim, from, records, (share, weight))?;
        room.take(read.bytes);
        Ok(Some(read))
    }
}

/// The cached start of a claim.
pub(crate) struct Cached {
    pub(crate) records: Vec<StoredRecord>,
    /// What remains to be read from the log.
    pub(crate) rest: Option<(Offset, ReadLimit)>,
}

impl Cached {
    /// The records of the claim. A record from the log replaces the cached parts of it.
    pub(crate) fn followed_by(self, rest: Vec<StoredRecord>) -> Vec<StoredRecord> {
        if self.records.is_empty() {
            return rest;
        }
        let end = rest.first().map_or(Offset(u64::MAX), |record| record.base);
        self.records.iter().filter(|it| end_of(it) <= end).map(detached).chain(rest).collect()
    }
}

impl Reader {
    /// Reads and opens the claims of a pop.
    pub(super) fn claims(
        &self,
        claims: &[ClaimLookup],
        mut room: ClaimRoom,
    ) -> Vec<(usize, ClaimAnswer)> {
        let read = claims.iter().zip(self.read_together(claims, None));
        read.map(|(asked, records)| (asked.at, self.claim_of(asked, records, &mut room))).collect()
    }

    /// The records of each small claim, read with those of its neighbors. The list of any other claim is empty. With an
    /// allowance, only memory is read.
    pub(crate) fn read_together(
        &self,
        claims: &[ClaimLookup],
        allowance: Option<&Allowance>,
    ) -> Vec<Vec<StoredRecord>> {
        let mut by_log: BTreeMap<LogId, (Vec<usize>, Vec<_>)> = BTreeMap::new();
        for (at, ClaimLookup { claim, weight, .. }) in claims.iter().enumerate() {
            if let ClaimFrom::Offset(from) = claim.from
                && self.peek(claim, *weight, from, ReadLimit { messages: 1, bytes: 1 }).is_none()
            {
                let end = Offset(from.0.saturating_add(claim.messages_max.into()));
                let (owners, wanted) =
                    by_log.entry(self.log(claim.route, claim.partition)).or_default();
                owners.push(at);
                wanted.push((claim.partition, from..end));
            }
        }
        let mut all = vec![Vec::new(); claims.len()];
        for (log, (owners, wanted)) in by_log {
            // After an error each claim is read alone, which reports it for the partition that it belongs to.
            let read = match allowance {
                Some(allowance) => self.qlog.try_read_together(log, &wanted, allowance),
                None => self.qlog.read_together(log, &wanted),
            };
            let read = read.unwrap_or_default();
            for (owner, records) in owners.into_iter().zip(read) {
                if let Some(slot) = all.get_mut(owner) {
                    *slot = records;
                }
            }
        }
        all
    }

    /// Reads and opens one claim of several.
    pub(super) fn claim(&self, asked: &ClaimLookup, room: &mut ClaimRoom) -> ClaimAnswer {
        self.claim_of(asked, Vec::new(), room)
    }

    /// The same from `records`, unless that is empty.
    fn claim_of(
        &self,
        asked: &ClaimLookup,
        records: Vec<StoredRecord>,
        room: &mut ClaimRoom,
    ) -> ClaimAnswer {
        let (claim, share) = (&asked.claim, room.share()?);
        let read = match claim.from {
            ClaimFrom::Offset(from) if !records.is_empty() => {
                select(Some(&self.unpacked), claim, from, records, (share, asked.weight))
            }
            _ => self.read_claim(claim, share, asked.weight),
        };
        Some(self.finish_claim(asked, read, room))
    }

    /// Counts what was selected against the room, and opens it.
    pub(crate) fn finish_claim(
        &self,
        asked: &ClaimLookup,
        mut read: Result<ClaimRead, LookupError>,
        room: &mut ClaimRoom,
    ) -> Result<ClaimRead, LookupError> {
        if let Ok(read) = &mut read
            && read.needs_json(asked.weight)
        {
            read.records.clear();
        }
        room.take(read.as_ref().map_or(0, |read| read.bytes));
        let open = |read| match asked.weight {
            Weight::Stored => Ok(decrypt::withhold_encrypted(read)),
            Weight::Json { .. } => decrypt::open(&self.vault, asked.claim.partition, read),
        };
        if asked.sealed { read.and_then(open) } else { read }
    }

    /// Reads a claim, waiting for the disk if need be.
    ///
    /// # Errors
    /// Damage or I/O: nothing may be delivered.
    fn read_claim(
        &self,
        claim: &Claim,
        bytes_max: u64,
        weight: Weight,
    ) -> Result<ClaimRead, LookupError> {
        let log = self.log(claim.route, claim.partition);
        let from = match claim.from {
            ClaimFrom::Newest { .. } => return self.read_newest(log, claim, weight),
            ClaimFrom::Offset(offset) => Some(offset),
            ClaimFrom::Time(time) => {
                let found = self.qlog.first_at_or_after(log, claim.partition, time)?;
                found.map(|(offset, _)| offset.max(claim.start))
            }
        };
        let Some(from) = from else {
            // The state knows of a message at or after the time, and the log does not.
            return Err(missing(claim.partition, Offset(0)));
        };
        let limit = ReadLimit { messages: claim.messages_max, bytes: bytes_max };
        let cached = self.cached(claim, weight, from, limit);
        let rest =
            cached.rest.map(|(next, left)| self.read_sound(log, claim.partition, next, left));
        let nothing = || (Vec::new(), self.empty_reservation());
        let ((rest, _reservation), damage) = match rest.transpose() {
            Err(damage @ ReadError::Damage { .. }) if !cached.records.is_empty() => {
                (nothing(), Some(damage.into()))
            }
            rest => rest?.unwrap_or_else(|| (nothing(), None)),
        };
        let records = cached.followed_by(rest);
        let read = select(Some(&self.unpacked), claim, from, records, (bytes_max, weight))?;
        Ok(ClaimRead { damage, ..read })
    }

    /// The start of a claim, as far as the cache has it.
    pub(crate) fn cached(
        &self,
        claim: &Claim,
        weight: Weight,
        from: Offset,
        limit: ReadLimit,
    ) -> Cached {
        let mut cached = Cached { records: Vec::new(), rest: Some((from, limit)) };
        while let Some((next, left)) = cached.rest
            && let Some(record) = self.peek(claim, weight, next, left)
        {
            let messages = left.messages.saturating_sub(record.count);
            let bytes = left.bytes.saturating_sub(record.payload.len() as u64);
            let left = ReadLimit { messages, bytes };
            cached.rest = (messages > 0 && bytes > 0).then_some((end_of(&record), left));
            cached.records.push(record);
        }
        cached
    }

    fn peek(
        &self,
        claim: &Claim,
        weight: Weight,
        from: Offset,
        limit: ReadLimit,
    ) -> Option<StoredRecord> {
        let bytes_min = if weight == Weight::Stored { FRAMED_SPLIT_BYTES } else { 0 };
        self.unpacked.peek(claim.partition, from, limit, bytes_min)
    }

    /// Reads records up to the first one that is damaged, which is the error when it is the first of all, and told otherwise.
    fn read_sound(
        &self,
        log: LogId,
        partition: PartitionId,
        from: Offset,
        limit: ReadLimit,
    ) -> Result<(Reserved<'_>, Option<Damage>), ReadError> {
        let damage = match self.read((log, partition), from, limit) {
            Err(damage @ ReadError::Damage { .. }) => damage,
            whole => return whole.map(|records| (records, None)),
        };
        let mut sound: Vec<StoredRecord> = Vec::new();
        let mut next = from;
        while (sound.len() as u64) < u64::from(limit.messages) {
            let one = ReadLimit { messages: 1, bytes: 1 };
            let Ok(records) = self.qlog.read(log, partition, next, one) else { break };
            let Some(last) = records.last() else { break };
            next = Offset(last.base.0.saturating_add(u64::from(last.count)));
            sound.extend(records);
        }
        if sound.is_empty() {
            return Err(damage);
        }
        let mut reservation = self.empty_reservation();
        reservation.cover(&sound);
        Ok(((sound, reservation), Some(damage.into())))
    }

    /// Reads the newest message of a claim that may be delivered.
    fn read_newest(
        &self,
        log: LogId,
        claim: &Claim,
        weight: Weight,
    ) -> Result<ClaimRead, LookupError> {
        let ClaimFrom::Newest { wanted, last, since } = claim.from else {
            return Err(missing(claim.partition, Offset(0)));
        };
        let too_young = match claim.deliver_until {
            Some(until) => {
                self.qlog.first_at_or_after(log, claim.partition, Micros(until.0 + 1))?
            }
            None => None,
        };
        let newest = match too_young {
            Some((offset, _)) => offset.0.checked_sub(1).map(|before| Offset(before).min(last)),
            None => Some(last),
        };
        let too_young = too_young.map(|(_, created)| created);
        let nothing = |first| ClaimRead {
            delivered: Delivered { first, hashes: Vec::new(), too_young },
            records: Vec::new(),
            bytes: 0,
            damage: None,
        };
        let Some(newest) = newest.filter(|newest| *newest >= wanted) else {
            return Ok(nothing(wanted));
        };
        let limit = ReadLimit { messages: 1, bytes: 1 };
        let (records, _reservation) = self.read((log, claim.partition), newest, limit)?;
        if since.is_some_and(|since| records.iter().any(|record| record.created < since)) {
            return Ok(nothing(wanted));
        }
        // Compaction may have removed the message before the first one that is too young.
        if newest < last && records.first().is_none_or(|record| record.base > newest) {
            return Ok(nothing(newest));
        }
        let mut read = select(None, claim, newest, records, (u64::MAX, weight))?;
        read.delivered.too_young = too_young;
        Ok(read)
    }
}

/// The deliverable messages among what was read.
pub(crate) fn select(
    unpacked: Option<&Unpacked>,
    claim: &Claim,
    from: Offset,
    mut records: Vec<StoredRecord>,
    (bytes_max, weight): (u64, Weight),
) -> Result<ClaimRead, LookupError> {
    let mut delivered = Delivered { first: from, hashes: Vec::new(), too_young: None };
    let mut kept = 0;
    let mut next = from;
    let mut bytes = 0;
    for record in &mut records {
        if claim.deliver_until.is_some_and(|until| record.created > until) {
            delivered.too_young = Some(record.created);
            break;
        }
        let before = delivered.hashes.len();
        let left = (claim.messages_max as usize).saturating_sub(before) as u64;
        if record.base > next || left == 0 {
            break;
        }
        // Also: a record may decompress to far more than was read.
        let skip = next.0 - record.base.0;
        let most = left.min(u64::from(record.count).saturating_sub(skip));
        let left = |max: u64| max.saturating_sub(bytes);
        let room = (left(bytes_max), left(UNSEEN_MAX.min(bytes_max / UNSEEN_PART)));
        let fitting = weight.fit(record, (skip, most), room, before == 0);
        let (fitting, cost) = fitting.ok_or_else(|| missing(claim.partition, next))?;
        if fitting == 0 {
            break;
        }
        let index = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let (skip, left) = (index(skip), index(fitting));
        let hashes = record.hashes.chunks_exact(16).skip(skip).take(left).map(|chunk| {
            let mut hash = [0; 16];
            hash.copy_from_slice(chunk);
            TxHash(hash)
        });
        delivered.hashes.extend(hashes);
        let taken = (delivered.hashes.len() - before) as u64;
        bytes = bytes.saturating_add(cost);
        next = Offset(next.0 + taken);
        kept += 1;
    }
    records.truncate(kept);
    if delivered.hashes.is_empty() && delivered.too_young.is_none() {
        return Err(missing(claim.partition, from));
    }
    // Only a claim from an offset is known to end within the applied messages.
    if let (Some(cache), Some(last), ClaimFrom::Offset(_)) =
        (unpacked, records.last_mut(), claim.from)
        && (next == end_of(last) || weight.splits(claim, from, last))
    {
        cache.keep(claim.partition, from..next, last, Access::Sequential);
    }
    // A response holds its records until it is sent. For JSON, only small ones are still compressed.
    for record in &mut records {
        let is_small = record.compressed && weight != Weight::Stored;
        if !is_small && weight.splits(claim, from, record) {
            shrink(record, &(from..next));
        }
    }
    Ok(ClaimRead { delivered, records, bytes, damage: None })
}

/// Bytes of a record's frames once decompressed; what states no size is refused when it is decompressed.
pub(crate) fn plain_len(record: &StoredRecord) -> u64 {
    let stored = record.payload.len() as u64;
    if record.compressed { content_size(&record.payload).unwrap_or(stored) } else { stored }
}
