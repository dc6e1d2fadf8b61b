//! Bytes as a record batch and as an envelope: rejected within the limits, or the same after a round trip.
#![no_main]

use libfuzzer_sys::fuzz_target;
use queen_kafka_wire::batch::{Batch, Envelopes, HEADER_BYTES, Limits, Writer};
use queen_kafka_wire::envelope::Record;

const LIMIT: usize = 64 << 10;
/// The buffers of the LZ4 decoder for its largest block, and one record's headers while they are converted.
const WORKSPACE: usize = (17 << 20) + 72 * LIMIT;

/// Sets the length and the checksum, which the fuzzer would not guess.
fn sealed(bytes: &[u8]) -> Vec<u8> {
    let mut batch = bytes.to_vec();
    if batch.len() >= HEADER_BYTES {
        let (length, checksum) = (batch.len() as u32 - 12, crc32c::crc32c(&batch[21..]));
        batch[8..12].copy_from_slice(&length.to_be_bytes());
        batch[17..21].copy_from_slice(&checksum.to_be_bytes());
    }
    batch
}

fn decode(batch: &[u8], limit: usize) -> Option<Envelopes> {
    Batch::parse(batch).and_then(|batch| batch.decode(&mut Limits::new(limit))).ok()
}

fn round_trip(records: &[Record<'_>]) -> Envelopes {
    let mut writer = Writer::new(0);
    assert!(records.iter().all(|record| writer.push(record, usize::MAX)));
    decode(&writer.finish(0, None), usize::MAX).expect("a written batch is valid")
}

fuzz_target!(|bytes: &[u8]| {
    drop(decode(bytes, LIMIT));
    let batch = sealed(bytes);
    if let Some(envelopes) = queen_fuzz::bounded(WORKSPACE + 6 * LIMIT, || decode(&batch, LIMIT)) {
        assert!(envelopes.size() <= LIMIT);
        let read = |payload| Record::from_envelope(payload).expect("it is an envelope");
        let records: Vec<_> = envelopes.iter().map(read).collect();
        assert!(round_trip(&records).iter().eq(envelopes.iter()));
    }
    let mut record = Record::from_payload(bytes);
    record.timestamp = record.timestamp.filter(|timestamp| *timestamp != -1);
    let stored = round_trip(std::slice::from_ref(&record));
    assert!(stored.iter().map(Record::from_payload).eq([record]));
});
