//! Evaluates the filters of groups on stored records.

use std::ops::Range;
use std::sync::Arc;

use queen_filter::Subject;
use queen_kafka_wire::envelope::{Header, headers_of};
use queen_qlog::{ReadLimit, StoredRecord};
use queen_record::frame::{Frame, FrameReader};
use queen_record::ids::{LogId, Micros, Offset, PartitionId, QueueId};
use queen_state::GroupFilter;

use crate::budget::Reserved;
use crate::claims::plain_len;
use crate::{LookupError, Reader, end_of, frames_of, missing};

/// A scan ends after it has evaluated this many bytes, so that other reads get their turn.
const SCAN_BYTES: u64 = 8 << 20;
/// The limits of one read of the log. A single record may exceed them.
const READ_BYTES: u64 = 256 << 10;
const READ_MESSAGES: u32 = 16_384;

/// Ranges to evaluate for one group.
#[derive(Debug)]
pub struct Scan {
    /// Names the scan in its result.
    pub ticket: u64,
    /// The queue's name and route.
    pub queue: (Arc<str>, QueueId),
    /// The group's filter.
    pub filter: Arc<GroupFilter>,
    /// What to evaluate, in order.
    pub ranges: Vec<ScanRange>,
}

impl Scan {
    /// The arguments are the fields of the same names.
    pub fn new(
        ticket: u64,
        queue: (Arc<str>, QueueId),
        filter: Arc<GroupFilter>,
        ranges: Vec<ScanRange>,
    ) -> Self {
        Self { ticket, queue, filter, ranges }
    }
}

/// Offsets of one partition.
#[derive(Debug)]
pub struct ScanRange {
    /// The partition.
    pub id: PartitionId,
    /// Its name.
    pub name: String,
    /// The offsets.
    pub offsets: Range<Offset>,
    /// If set, nothing is evaluated: the result is an empty range at the first message from this time on.
    pub since: Option<Micros>,
}

impl ScanRange {
    /// The arguments are the fields of the same names.
    pub fn new(
        id: PartitionId,
        name: String,
        offsets: Range<Offset>,
        since: Option<Micros>,
    ) -> Self {
        Self { id, name, offsets, since }
    }
}

/// The result of a [`Scan`].
#[derive(Debug)]
pub struct Scanned {
    /// That of the scan.
    pub ticket: u64,
    /// One for each range that the scan has reached, in order.
    pub ranges: Vec<ScannedRange>,
}

/// The result for the start of a [`ScanRange`].
#[derive(Debug)]
pub struct ScannedRange {
    /// The offsets that were evaluated.
    pub offsets: Range<Offset>,
    /// Those of them that match.
    pub matches: Vec<Range<Offset>>,
    /// Those of them that the log does not have. The caller must check that they were removed.
    pub holes: Vec<Range<Offset>>,
    /// Why the message at the end of `offsets` cannot be evaluated.
    pub error: Option<LookupError>,
}

impl ScannedRange {
    fn at(offset: Offset) -> Self {
        Self { offsets: offset..offset, matches: Vec::new(), holes: Vec::new(), error: None }
    }
}

/// Where the messages of a record are.
#[derive(Clone, Copy)]
struct Origin<'a> {
    id: PartitionId,
    queue: &'a str,
    partition: &'a str,
}

/// The last field has the headers of a Kafka record that were not copied to its frame.
struct Message<'a>(Origin<'a>, &'a Frame<'a>, Vec<Header<'a>>);

impl Subject for Message<'_> {
    fn queue(&self) -> &str {
        self.0.queue
    }

    fn partition(&self) -> &str {
        self.0.partition
    }

    fn transaction_id(&self) -> &str {
        self.1.transaction_id
    }

    fn header(&self, name: &str) -> Option<&str> {
        let mut own = self.2.iter().filter(|(key, _)| key.eq_ignore_ascii_case(name));
        self.1
            .headers
            .get(name)
            .or_else(|| own.find_map(|(_, value)| str::from_utf8(value.as_deref()?).ok()))
    }
}

/// The bytes that the evaluation of a record reads.
fn cost(filter: &GroupFilter, record: &StoredRecord) -> u64 {
    plain_len(record).saturating_mul(filter.at(record.created).passes() as u64)
}

impl Reader {
    /// The matches in a record that is being appended. `None` if that costs more than `budget` bytes, or fails: a scan then
    /// evaluates the record.
    pub fn matches_in_append(
        &self,
        filter: &GroupFilter,
        (id, queue, partition): (PartitionId, &str, &str),
        record: &StoredRecord,
        budget: &mut u64,
    ) -> Option<Vec<Range<Offset>>> {
        if !filter.at(record.created).admits_partition(queue, partition) {
            return Some(Vec::new());
        }
        *budget = budget.checked_sub(cost(filter, record))?;
        let (origin, mut result) = (Origin { id, queue, partition }, ScannedRange::at(record.base));
        self.evaluate(filter, origin, (record, end_of(record)), &mut result).ok()?;
        Some(result.matches)
    }

    pub(crate) fn scan(&self, scan: &Scan) -> Scanned {
        let (mut ranges, mut budget) = (Vec::new(), SCAN_BYTES);
        for range in &scan.ranges {
            let mut result = ScannedRange::at(range.offsets.start);
            result.error = self.scan_range(scan, range, &mut result, &mut budget).err();
            ranges.push(result);
            if budget == 0 {
                break;
            }
        }
        Scanned { ticket: scan.ticket, ranges }
    }

    fn scan_range(
        &self,
        scan: &Scan,
        range: &ScanRange,
        result: &mut ScannedRange,
        budget: &mut u64,
    ) -> Result<(), LookupError> {
        let (id, end) = (range.id, range.offsets.end);
        let log = self.log(scan.queue.1, id);
        if let Some(time) = range.since {
            let found = self.qlog.first_at_or_after(log, id, time)?;
            *result = ScannedRange::at(found.map_or(end, |(offset, _)| offset));
            return Ok(());
        }
        let origin = Origin { id, queue: &scan.queue.0, partition: &range.name };
        while result.offsets.end < end && *budget > 0 {
            let (records, _reservation) = self.read_ahead(log, id, result.offsets.end..end)?;
            if records.is_empty() {
                result.holes.push(result.offsets.end..end);
                result.offsets.end = end;
            }
            for record in &records {
                let base = record.base.min(end);
                if base > result.offsets.end {
                    result.holes.push(result.offsets.end..base);
                    result.offsets.end = base;
                }
                self.evaluate(&scan.filter, origin, (record, end), result)?;
                *budget = budget.saturating_sub(cost(&scan.filter, record));
                if *budget == 0 {
                    break;
                }
            }
        }
        Ok(())
    }

    /// The first records of a range. It fails only if the very first one is damaged.
    fn read_ahead(
        &self,
        log: LogId,
        id: PartitionId,
        offsets: Range<Offset>,
    ) -> Result<Reserved<'_>, LookupError> {
        let read = |messages, bytes| {
            self.read_sparse((log, id), offsets.start, ReadLimit { messages, bytes })
        };
        let messages = u32::try_from(offsets.end.0 - offsets.start.0).unwrap_or(u32::MAX);
        Ok(read(messages.min(READ_MESSAGES), READ_BYTES).or_else(|_| read(1, 1))?)
    }

    /// Extends `result` over the messages of a record, up to `end` or to the first that cannot be read.
    fn evaluate(
        &self,
        filter: &GroupFilter,
        origin: Origin<'_>,
        (record, end): (&StoredRecord, Offset),
        result: &mut ScannedRange,
    ) -> Result<(), LookupError> {
        let (filter, partition) = (filter.at(record.created), origin.id);
        let (first, end) = (result.offsets.end, end.min(end_of(record)));
        if first >= end || !filter.admits_partition(origin.queue, origin.partition) {
            result.offsets.end = end.max(first);
            return Ok(());
        }
        let frames = frames_of(record).ok_or_else(|| missing(partition, first))?;
        let skipped = usize::try_from(first.0 - record.base.0).unwrap_or(usize::MAX);
        let mut frames = FrameReader::new(&frames).skip(skipped);
        for offset in (first.0..end.0).map(Offset) {
            let frame = frames.next().and_then(Result::ok);
            let frame = frame.ok_or_else(|| missing(partition, offset))?;
            let payload = || self.vault.opened(frame.data, frame.encrypted);
            let sealed = |error| LookupError::Sealed { partition, offset, error };
            // A Kafka record that is encrypted, or older than cluster version 8, has its headers only in its payload.
            let envelope = (frame.headers.is_empty() && filter.reads_headers())
                .then(payload)
                .transpose()
                .map_err(sealed)?;
            let message =
                Message(origin, &frame, envelope.as_deref().map(headers_of).unwrap_or_default());
            let is_match = filter.matches(&message, payload).map_err(sealed)?;
            let next = Offset(offset.0 + 1);
            match result.matches.last_mut() {
                Some(run) if is_match && run.end == offset => run.end = next,
                _ => result.matches.extend(is_match.then_some(offset..next)),
            }
            result.offsets.end = next;
        }
        Ok(())
    }
}
