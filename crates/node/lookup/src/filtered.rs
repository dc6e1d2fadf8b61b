//! The reads of filtered groups. They can be long, so they have their own threads, and other lookups do not wait for them.

use std::sync::Arc;

use queen_api::escaped_len;
use queen_planner::consume::Delivered;
use queen_planner_ingest::consume::Claim;
use queen_qlog::{Allowance, ReadLimit, StoredRecord};
use queen_record::frame::FrameReader;
use queen_record::ids::{Offset, TxHash};
use queen_record::record::HASH_LEN;

use crate::at_once::OPEN_COST;
use crate::claims::plain_len;
use crate::record_cache::{Access, decompressed};
use crate::{
    ClaimAnswer, ClaimLookup, ClaimRead, ClaimRoom, Found, LookupError, Reader, Reservation, Scan,
    Scanned, Weight, end_of, missing,
};

/// The records that one pop reads to collect its matches, in decompressed bytes. Its batch ends there.
const READ_BYTES_MAX: u64 = 64 << 20;
/// What a message that is copied out counts against an [`Allowance`], beside its bytes.
const MESSAGE_COST: u64 = 1024;
/// The JSON around the headers of a message, and around each of them.
const HEADERS_JSON_BYTES: u64 = 16;

/// A read for a filtered group.
#[derive(Debug)]
pub enum FilterRead {
    /// Evaluates its filter.
    Scan(Scan),
    /// Like [`crate::Lookup::Claims`], for a pop with at least one claim that is a list of offsets.
    Claims {
        /// The pop.
        pop: u64,
        /// What to read.
        claims: Vec<(ClaimLookup, Option<Arc<[Offset]>>)>,
        /// Room for all of them.
        room: ClaimRoom,
    },
}

/// The result of a [`FilterRead`].
#[derive(Debug)]
pub enum FilterAnswer {
    /// Of a scan.
    Scanned(Scanned),
    /// Of any other read.
    Found(Found),
}

/// Where the records of a filtered claim are read, and how much of that is left.
pub(crate) enum Source<'a> {
    /// Decompressed bytes. The batch ends when they are used up.
    Disk(u64),
    /// The claim is given up if it needs the disk, or more than this.
    Memory(&'a Allowance),
}

impl Source<'_> {
    fn is_spent(&self) -> bool {
        matches!(self, Self::Disk(0))
    }

    fn allows(&self, cost: u64) -> bool {
        match self {
            Self::Disk(_) => true,
            Self::Memory(allowance) => allowance.take(cost),
        }
    }
}

/// How the reading of a claim goes on after a record.
enum Step {
    Continue,
    End,
    GiveUp,
}

/// A claim that is being read.
struct Collecting<'a> {
    claim: &'a Claim,
    /// The offsets that have not been read.
    rest: &'a [Offset],
    read: ClaimRead,
    /// The bytes that it may take in the response, and those of each message beside its own texts.
    share: u64,
    fields: u64,
}

impl Reader {
    /// Does a read for a filtered group; may wait for the disk.
    pub fn read_filtered(&self, read: FilterRead) -> FilterAnswer {
        let (pop, claims, mut room) = match read {
            FilterRead::Scan(scan) => return FilterAnswer::Scanned(self.scan(&scan)),
            FilterRead::Claims { pop, claims, room } => (pop, claims, room),
        };
        let mut source = Source::Disk(READ_BYTES_MAX);
        let read = |(asked, offsets): (ClaimLookup, Option<Arc<[Offset]>>)| {
            let Some(offsets) = offsets else { return (asked.at, self.claim(&asked, &mut room)) };
            let Some(read) = self.collect(&asked, &offsets, &mut room, &mut source) else {
                unreachable!("a read from the disk is not given up")
            };
            (asked.at, read)
        };
        FilterAnswer::Found(Found::Claims { pop, reads: claims.into_iter().map(read).collect() })
    }

    /// Each message becomes a decrypted record of its own. One that cannot be read ends the batch, and fails the next claim.
    /// `None` if the claim was given up.
    pub(crate) fn collect(
        &self,
        asked: &ClaimLookup,
        offsets: &[Offset],
        room: &mut ClaimRoom,
        source: &mut Source<'_>,
    ) -> Option<ClaimAnswer> {
        let claim = &asked.claim;
        let share = room.share().filter(|_| !source.is_spent());
        let (Some(share), Some(&first)) = (share, offsets.first()) else {
            room.take(0);
            return Some(share.map(|_| Err(missing(claim.partition, claim.start))));
        };
        let delivered = Delivered { first, hashes: Vec::new(), too_young: None };
        let read = ClaimRead { delivered, records: Vec::new(), bytes: 0, damage: None };
        let fields = if let Weight::Json { fields } = asked.weight { fields } else { 0 };
        let mut batch = Collecting { claim, rest: offsets, read, share, fields };
        while let Some(&next) = batch.rest.first().filter(|_| !source.is_spent()) {
            match self.collect_record(&mut batch, next, source) {
                Ok(Step::Continue) => {}
                Ok(Step::GiveUp) => return None,
                Err(error) if batch.read.records.is_empty() => {
                    room.take(0);
                    return Some(Some(Err(error)));
                }
                Ok(Step::End) | Err(_) => break,
            }
        }
        room.take(batch.read.bytes);
        Some(Some(Ok(batch.read)))
    }

    /// Takes the messages of the record that holds `next`.
    fn collect_record(
        &self,
        batch: &mut Collecting<'_>,
        next: Offset,
        source: &mut Source<'_>,
    ) -> Result<Step, LookupError> {
        let (claim, taken) = (batch.claim, batch.read.records.len());
        let Some((record, _reservation)) = self.record_of(claim, next, source)? else {
            return Ok(Step::GiveUp);
        };
        if claim.deliver_until.is_some_and(|until| record.created > until) {
            batch.read.delivered.too_young = Some(record.created);
            return Ok(Step::End);
        }
        let mut record = decompressed(&record).ok_or_else(|| missing(claim.partition, next))?;
        if let Source::Disk(left) = source {
            *left = left.saturating_sub(record.payload.len() as u64);
        }
        let step = self.copy_matches(batch, &record, source)?;
        let end = match (&step, batch.rest.first()) {
            (Step::GiveUp, _) => None,
            (Step::Continue, Some(later)) => Some(*later),
            _ => batch.read.records.iter().skip(taken).next_back().map(end_of),
        };
        self.unpacked.keep(
            claim.partition,
            next..end.unwrap_or(next),
            &mut record,
            Access::Filtered,
        );
        Ok(step)
    }

    /// The message at `next` from the cache, or else its record. `None` if the source has neither.
    fn record_of(
        &self,
        claim: &Claim,
        next: Offset,
        source: &Source<'_>,
    ) -> Result<Option<(StoredRecord, Reservation<'_>)>, LookupError> {
        let (partition, one) = (claim.partition, ReadLimit { messages: 1, bytes: 1 });
        if let Some(cached) = self.unpacked.peek(partition, next, one, 0) {
            return Ok(Some((cached, self.empty_reservation())));
        }
        let log = self.log(claim.route, partition);
        let (records, reservation) = match source {
            Source::Disk(_) => self.read((log, partition), next, one)?,
            Source::Memory(allowance) => {
                match self.qlog.try_read_within(log, partition, (next, one), allowance)? {
                    Some(records) if allowance.take(records.iter().map(plain_len).sum()) => {
                        (records, self.empty_reservation())
                    }
                    _ => return Ok(None),
                }
            }
        };
        let record = records.into_iter().find(|it| (it.base..end_of(it)).contains(&next));
        record.map(|record| Some((record, reservation))).ok_or_else(|| missing(partition, next))
    }

    /// Takes the batch's messages from an uncompressed record.
    fn copy_matches(
        &self,
        batch: &mut Collecting<'_>,
        record: &StoredRecord,
        source: &Source<'_>,
    ) -> Result<Step, LookupError> {
        let (partition, read) = (batch.claim.partition, &mut batch.read);
        let (here, rest) =
            batch.rest.split_at(batch.rest.partition_point(|it| *it < end_of(record)));
        batch.rest = rest;
        let (mut frames, mut passed) = (FrameReader::new(&record.payload), 0);
        for &offset in here {
            let index = usize::try_from(offset.0 - record.base.0).unwrap_or(usize::MAX);
            let frame = frames.nth(index - passed).and_then(Result::ok);
            let hash = record.hashes.get(index * HASH_LEN..).and_then(<[u8]>::first_chunk);
            let (mut frame, hash) = frame.zip(hash).ok_or_else(|| missing(partition, offset))?;
            passed = index + 1;
            if !source.allows(MESSAGE_COST + OPEN_COST * frame.data.len() as u64) {
                return Ok(Step::GiveUp);
            }
            let data = self
                .vault
                .opened(frame.data, frame.encrypted)
                .map_err(|error| LookupError::Sealed { partition, offset, error })?;
            (frame.data, frame.encrypted) = (&data, false);
            let headers = frame
                .headers
                .iter()
                .map(|(name, value)| HEADERS_JSON_BYTES + name.len() as u64 + escaped_len(value));
            let texts =
                escaped_len(frame.transaction_id) + frame.producer_sub.map_or(0, escaped_len);
            let bytes = batch.fields + texts + headers.sum::<u64>() + data.len() as u64;
            if read.bytes + bytes > batch.share && !read.records.is_empty() {
                return Ok(Step::End);
            }
            let mut payload = Vec::new();
            frame.encode(&mut payload).map_err(|_| missing(partition, offset))?;
            read.bytes += bytes;
            read.delivered.hashes.push(TxHash(*hash));
            read.records.push(StoredRecord {
                base: offset,
                count: 1,
                created: record.created,
                index: record.index,
                compressed: false,
                hashes: hash.to_vec().into(),
                payload: payload.into(),
            });
        }
        Ok(Step::Continue)
    }
}
