//! Record batches of format 2: decoded into envelopes, and written from records.

use std::borrow::Cow;

use bytes::{Buf, BufMut};

use crate::compression::decompress;
use crate::envelope::Record;
use crate::{ITEMS_MAX, varint};

/// The bytes before the first record.
pub const HEADER_BYTES: usize = 61;
/// The base offset and the length, which the length does not count.
const PREFIX_BYTES: usize = 12;
/// Where the part that the checksum covers begins.
const CHECKED_FROM: usize = 21;
const CODEC_MASK: i16 = 0b111;
const APPEND_TIME: i16 = 1 << 3;
const TRANSACTIONAL: i16 = 1 << 4;
const CONTROL: i16 = 1 << 5;
const NO_TIMESTAMP: i64 = -1;

/// Why a batch is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// It was damaged on the way.
    #[error("{0}")]
    Corrupt(&'static str),
    /// It was built wrongly.
    #[error("{0}")]
    Invalid(&'static str),
    /// It has the format of Kafka before 0.11.
    #[error("only record batches of format 2 are supported")]
    Format,
    /// Its compression type is unknown.
    #[error("compression type {0} is not supported")]
    Codec(i16),
    /// It exceeds the [`Limits`].
    #[error(
        "the request has too many records, or they are too large when decompressed and encoded"
    )]
    TooLarge,
}

/// What the remaining batches of a request may decode to.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    records: usize,
    decompressed: usize,
    envelopes: usize,
}

impl Limits {
    /// Allows this many bytes after decompression, and as many in envelopes.
    pub fn new(bytes: usize) -> Self {
        Self { records: ITEMS_MAX, decompressed: bytes, envelopes: bytes }
    }
}

/// The numbering of an idempotent producer's batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sequence {
    /// The producer ID.
    pub producer: i64,
    /// The producer's epoch.
    pub epoch: i16,
    /// The sequence number of the first record.
    pub first: i32,
}

impl Sequence {
    /// The sequence number of the record at `position`. It wraps to 0 after `i32::MAX`.
    pub fn at(self, position: u32) -> i32 {
        self.first.wrapping_add_unsigned(position) & i32::MAX
    }
}

/// A batch whose header and checksum are valid.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a> {
    /// `None` unless the producer is idempotent.
    pub sequence: Option<Sequence>,
    /// The number of records that the header states; at least 1.
    pub count: u32,
    attributes: i16,
    base_timestamp: i64,
    records: &'a [u8],
}

/// The payloads of a batch's records.
#[derive(Clone, Debug, Default)]
pub struct Envelopes {
    bytes: Vec<u8>,
    ends: Vec<usize>,
    has_null_key: bool,
    timestamps: Option<(i64, i64)>,
}

impl Envelopes {
    /// Each payload, in order.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let starts = std::iter::once(&0).chain(&self.ends);
        starts.zip(&self.ends).map(|(start, end)| self.bytes.get(*start..*end).unwrap_or_default())
    }

    /// The size of all payloads.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Whether a record has no key.
    pub fn has_null_key(&self) -> bool {
        self.has_null_key
    }

    /// The lowest and the highest timestamp, if a record has one.
    pub fn timestamps(&self) -> Option<(i64, i64)> {
        self.timestamps
    }

    /// The same records, all with this timestamp.
    ///
    /// # Errors
    /// [`BatchError::TooLarge`].
    pub fn stamped(&self, timestamp: i64) -> Result<Self, BatchError> {
        let mut out = Self::default();
        out.bytes.reserve(self.bytes.len());
        for payload in self.iter() {
            out.push(&Record { timestamp: Some(timestamp), ..Record::from_payload(payload) })?;
        }
        Ok(out)
    }

    fn push(&mut self, record: &Record<'_>) -> Result<(), BatchError> {
        record.write_envelope(&mut self.bytes).map_err(|_| BatchError::TooLarge)?;
        self.ends.push(self.bytes.len());
        self.has_null_key |= record.key.is_none();
        if let Some(time) = record.timestamp {
            let (lowest, highest) = self.timestamps.unwrap_or((time, time));
            self.timestamps = Some((lowest.min(time), highest.max(time)));
        }
        Ok(())
    }
}

impl<'a> Batch<'a> {
    /// Checks the header of the one batch that a produce request has for a partition.
    ///
    /// # Errors
    /// [`BatchError`].
    pub fn parse(bytes: &'a [u8]) -> Result<Self, BatchError> {
        if bytes.get(16).is_some_and(|magic| *magic != 2) {
            return Err(BatchError::Format);
        }
        let short = BatchError::Invalid("the record batch is incomplete");
        let (mut header, records) = bytes.split_at_checked(HEADER_BYTES).ok_or(short)?;
        let (_base_offset, length) = (header.get_i64(), header.get_u32() as usize);
        if length != bytes.len() - PREFIX_BYTES {
            return Err(BatchError::Invalid(
                "a partition must have exactly one complete record batch",
            ));
        }
        let (_leader_epoch, _magic, checksum) =
            (header.get_i32(), header.get_u8(), header.get_u32());
        if crc32c::crc32c(bytes.get(CHECKED_FROM..).unwrap_or_default()) != checksum {
            return Err(BatchError::Corrupt("the checksum of the record batch is wrong"));
        }
        let (attributes, _last_delta) = (header.get_i16(), header.get_i32());
        let (base_timestamp, _max_timestamp) = (header.get_i64(), header.get_i64());
        let (producer, epoch, first) = (header.get_i64(), header.get_i16(), header.get_i32());
        let count = u32::try_from(header.get_i32()).ok().filter(|count| *count > 0);
        let count = count.ok_or(BatchError::Invalid("the record batch is empty"))?;
        if attributes & CONTROL != 0 {
            return Err(BatchError::Invalid("a client cannot write control records"));
        }
        let sequence = (producer >= 0).then_some(Sequence { producer, epoch, first });
        let needs_sequence = sequence.is_some() || attributes & TRANSACTIONAL != 0;
        if needs_sequence && (producer < 0 || epoch < 0 || first < 0) {
            return Err(BatchError::Invalid(
                "the producer ID, epoch or sequence number is negative",
            ));
        }
        Ok(Self { sequence, count, attributes, base_timestamp, records })
    }

    /// Whether the batch belongs to a transaction.
    pub fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL != 0
    }

    /// Converts the records, and deducts them from `limits`. A batch that fails is deducted too, as far as it was decoded.
    ///
    /// # Errors
    /// [`BatchError`].
    pub fn decode(&self, limits: &mut Limits) -> Result<Envelopes, BatchError> {
        let deduct = |left: &mut usize, used: usize| {
            *left = left.checked_sub(used).ok_or(BatchError::TooLarge)?;
            Ok(())
        };
        deduct(&mut limits.records, self.count as usize)?;
        // Unless it succeeds, decompression uses up the limit: otherwise each batch of a request could work up to it.
        let allowed = std::mem::take(&mut limits.decompressed);
        let records = decompress(self.attributes & CODEC_MASK, self.records, allowed)?;
        limits.decompressed = allowed;
        deduct(&mut limits.decompressed, records.len())?;
        let (mut rest, mut out) = (&*records, Envelopes::default());
        let expected = records.len() / 3 * 4 + (self.count as usize).min(records.len()) * 40;
        out.bytes.reserve(expected.min(limits.envelopes));
        for _ in 0..self.count {
            let record =
                self.record(&mut rest).ok_or(BatchError::Invalid("a record is malformed"))?;
            if record.envelope_size_max() > limits.envelopes {
                return Err(BatchError::TooLarge);
            }
            let start = out.bytes.len();
            out.push(&record)?;
            deduct(&mut limits.envelopes, out.bytes.len() - start)?;
        }
        if rest.is_empty() {
            Ok(out)
        } else {
            Err(BatchError::Invalid("the record count is wrong"))
        }
    }

    fn record<'r>(&self, rest: &mut &'r [u8]) -> Option<Record<'r>> {
        let mut body = field(rest)??;
        let _attributes = body.split_off_first()?;
        let timestamp = self.base_timestamp.wrapping_add(varint::signed(&mut body)?);
        let _offset_delta = varint::signed(&mut body)?;
        let (key, value) = (field(&mut body)?.map(Cow::from), field(&mut body)?.map(Cow::from));
        let count =
            usize::try_from(varint::signed(&mut body)?).ok().filter(|it| *it <= ITEMS_MAX)?;
        let header = |_| {
            let name = std::str::from_utf8(field(&mut body)??).ok()?;
            Some((name.into(), field(&mut body)?.map(Cow::from)))
        };
        let headers = (0..count).map(header).collect::<Option<_>>()?;
        let timestamp = (timestamp != NO_TIMESTAMP).then_some(timestamp);
        body.is_empty().then_some(Record { key, value, headers, timestamp })
    }
}

/// Bytes after their length.
#[expect(clippy::option_option, reason = "malformed, null, or bytes")]
fn field<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match varint::signed(rest)? {
        -1 => Some(None),
        length => rest.split_off(..usize::try_from(length).ok()?).map(Some),
    }
}

/// Writes one uncompressed batch with consecutive offsets.
#[derive(Debug)]
pub struct Writer {
    out: Vec<u8>,
    count: i32,
    /// The offset of the next record, relative to the first.
    next: i32,
    attributes: i16,
    leader_epoch: i32,
    /// The first and the highest.
    timestamps: Option<(i64, i64)>,
}

impl Writer {
    /// An empty batch with room for `capacity` bytes.
    pub fn new(capacity: usize) -> Self {
        let mut out = Vec::with_capacity(capacity);
        out.resize(HEADER_BYTES, 0);
        Self { out, count: 0, next: 0, attributes: 0, leader_epoch: -1, timestamps: None }
    }

    /// Sets the leader epoch of the batch, which is -1 by default.
    #[must_use]
    pub fn with_leader_epoch(self, leader_epoch: i32) -> Self {
        Self { leader_epoch, ..self }
    }

    /// Says that the broker has set the timestamps. Consumers then give all records of the batch the highest one.
    #[must_use]
    pub fn with_append_time(self, is_append_time: bool) -> Self {
        Self { attributes: if is_append_time { APPEND_TIME } else { 0 }, ..self }
    }

    /// A commit marker at `offset`. Consumers show nothing for it, and continue behind it.
    pub fn marker(offset: i64, timestamp: i64, leader_epoch: i32) -> Vec<u8> {
        // The key is a version and the type, and the value a version and the coordinator's epoch.
        let (key, value) = (Some(Cow::from(&[0, 0, 0, 1][..])), Some(Cow::from(&[0; 6][..])));
        let record = Record { key, value, headers: Vec::new(), timestamp: Some(timestamp) };
        let mut writer = Self {
            attributes: TRANSACTIONAL | CONTROL,
            leader_epoch,
            ..Self::new(2 * HEADER_BYTES)
        };
        writer.push(&record, usize::MAX);
        writer.finish(offset, Some(Sequence { producer: 0, epoch: 0, first: -1 }))
    }

    /// Appends a record unless the batch would then exceed `limit` bytes; returns whether it did.
    pub fn push(&mut self, record: &Record<'_>, limit: usize) -> bool {
        self.push_at(self.next, record, limit)
    }

    /// The same for a record whose offset is `position` above the base offset. Positions must ascend.
    pub fn push_at(&mut self, position: i32, record: &Record<'_>, limit: usize) -> bool {
        let Some(next) = position.checked_add(1) else { return false };
        let length = |bytes: Option<&[u8]>| bytes.map_or(-1, |it| it.len().cast_signed() as i64);
        let size =
            |bytes: Option<&[u8]>| varint::size(length(bytes)) + bytes.map_or(0, <[u8]>::len);
        let timestamp = record.timestamp.unwrap_or(NO_TIMESTAMP);
        let (first, highest) = self.timestamps.unwrap_or((timestamp, timestamp));
        let (delta, count) =
            (timestamp.wrapping_sub(first), record.headers.len().cast_signed() as i64);
        let pair = [record.key.as_deref(), record.value.as_deref()];
        let headers = record
            .headers
            .iter()
            .flat_map(|(name, value)| [Some(name.as_bytes()), value.as_deref()]);
        let numbers = [delta, position.into(), count].map(varint::size);
        let body = 1
            + numbers.iter().sum::<usize>()
            + pair.into_iter().chain(headers.clone()).map(size).sum::<usize>();
        let prefix = body.cast_signed() as i64;
        if self.out.len() + varint::size(prefix) + body > limit {
            return false;
        }
        let out = &mut self.out;
        let put = |out: &mut Vec<u8>, bytes: Option<&[u8]>| {
            varint::put(out, length(bytes));
            out.extend_from_slice(bytes.unwrap_or_default());
        };
        varint::put(out, prefix);
        out.push(0);
        varint::put(out, delta);
        varint::put(out, position.into());
        for bytes in pair {
            put(out, bytes);
        }
        varint::put(out, count);
        headers.for_each(|bytes| put(out, bytes));
        (self.count, self.timestamps) = (self.count + 1, Some((first, highest.max(timestamp))));
        self.next = next;
        true
    }

    /// The batch, or no bytes if it has no records.
    pub fn finish(self, base_offset: i64, sequence: Option<Sequence>) -> Vec<u8> {
        let (Some((first, highest)), mut out) = (self.timestamps, self.out) else {
            return Vec::new();
        };
        let length = i32::try_from(out.len() - PREFIX_BYTES).unwrap_or(i32::MAX);
        let sequence = sequence.unwrap_or(Sequence { producer: -1, epoch: -1, first: -1 });
        let (mut prefix, checked) = out.split_at_mut(CHECKED_FROM);
        let mut header = &mut *checked;
        header.put_i16(self.attributes);
        header.put_i32(self.next - 1);
        header.put_i64(first);
        header.put_i64(highest);
        header.put_i64(sequence.producer);
        header.put_i16(sequence.epoch);
        header.put_i32(sequence.first);
        header.put_i32(self.count);
        prefix.put_i64(base_offset);
        prefix.put_i32(length);
        prefix.put_i32(self.leader_epoch);
        // The format.
        prefix.put_u8(2);
        prefix.put_u32(crc32c::crc32c(checked));
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records() -> Vec<Record<'static>> {
        let bytes = |bytes: &'static [u8]| Some(Cow::from(bytes));
        let headers = vec![("é\n".into(), bytes(b"\0\xff")), ("é\n".into(), None)];
        vec![
            Record { key: bytes(b""), value: None, headers, timestamp: Some(i64::MAX) },
            Record { value: bytes(&[7; 300]), timestamp: Some(i64::MIN), ..Record::default() },
            Record::default(),
        ]
    }

    fn written(sequence: Option<Sequence>) -> Vec<u8> {
        let mut writer = Writer::new(0);
        assert!(records().iter().all(|record| writer.push(record, usize::MAX)));
        writer.finish(9, sequence)
    }

    fn decode(bytes: &[u8], limit: usize) -> Result<Envelopes, BatchError> {
        Batch::parse(bytes)?.decode(&mut Limits::new(limit))
    }

    fn changed(at: usize, new: &[u8]) -> BatchError {
        let mut bytes = written(None);
        bytes[at..][..new.len()].copy_from_slice(new);
        let checksum = crc32c::crc32c(&bytes[CHECKED_FROM..]);
        bytes[17..CHECKED_FROM].copy_from_slice(&checksum.to_be_bytes());
        decode(&bytes, 1 << 20).unwrap_err()
    }

    #[test]
    fn records_return_exactly() {
        let sequence = Sequence { producer: 5, epoch: 1, first: i32::MAX };
        let bytes = written(Some(sequence));
        assert_eq!((Batch::parse(&bytes).unwrap().sequence, sequence.at(2)), (Some(sequence), 1));
        let envelopes = decode(&bytes, 1 << 20).unwrap();
        assert_eq!(envelopes.iter().map(Record::from_payload).collect::<Vec<_>>(), records());
    }

    #[test]
    fn damage_and_wrong_counts_are_rejected() {
        let mut bytes = written(None);
        assert!((0..bytes.len()).all(|length| decode(&bytes[..length], 1 << 20).is_err()));
        assert_eq!(decode(&bytes, 400).unwrap_err(), BatchError::TooLarge);
        bytes[100] ^= 1;
        assert!(matches!(decode(&bytes, 1 << 20), Err(BatchError::Corrupt(_))));
        assert_eq!(changed(16, &[1]), BatchError::Format);
        assert_eq!(changed(57, &i32::MAX.to_be_bytes()), BatchError::TooLarge);
        for (at, new) in [(60, 2), (60, 4), (60, 0), (22, 0x20), (22, 0x10)] {
            assert!(matches!(changed(at, &[new]), BatchError::Invalid(_)), "{at} {new}");
        }
    }

    #[test]
    fn the_writer_keeps_within_its_limit() {
        let (whole, mut writer) = (written(None).len(), Writer::new(0));
        let pushed: Vec<_> =
            records().iter().map(|record| writer.push(record, whole - 1)).collect();
        assert_eq!(pushed, [true, true, false]);
        assert!(Writer::new(0).finish(0, None).is_empty());
    }
}
