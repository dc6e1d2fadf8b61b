//! Estimates the memory of one large write, so that a front end can refuse it before it kills the
//! process. The memory guard cannot stop a request that is already running.
//!
//! A limit on bytes alone would refuse writes that fit: of two with the same size, one can need
//! more than twice the memory of the other. `docs/host.md` has the measurements behind the factors.

mod jobs;

use std::collections::BTreeSet;

use queen_record::compress::PayloadCompressor;

/// A body is held as it arrived, and again as frames.
const PLAIN_COPIES: usize = 2;
/// A message's parsed item, ID, outcome and part of the response.
const MESSAGE_BYTES: usize = 900;
const BINARY_MESSAGE_BYTES: usize = 620;
/// The command, the effects and the record of a partition.
const PARTITION_BYTES: usize = 1800;
/// What a job has beyond a message: its fields, its names, its headers and its result.
const JOB_BYTES: usize = 1500;
/// A timer's command, its effects, and its rows in the state and in the checkpoint.
const TIMER_BYTES: usize = 2600;
/// The further copies of what stays in memory: the names of jobs, and the payloads of timers.
const KEPT_COPIES: usize = 5;
/// The partitions of fewer messages are not worth a pass over the whole body.
const COUNTED_FROM_MESSAGES: usize = 1000;
/// So much always fits into the headroom of the memory guard.
const ROOM_BYTES_MIN: usize = 16 << 20;
const SAMPLES: usize = 8;
const SAMPLE_BYTES: usize = 256 << 10;

/// What decides the memory that a write needs.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteSize {
    /// Its size without compression.
    pub plain_bytes: usize,
    /// Its size after compression.
    pub packed_bytes: usize,
    /// The number of its messages in JSON.
    pub messages: usize,
    /// The number of its messages in a binary format.
    pub binary_messages: usize,
    /// The number of its partitions.
    pub partitions: usize,
    /// The number of its jobs, which also count as messages.
    pub jobs: usize,
    /// The number of its jobs that are stored as timers.
    pub timers: usize,
    /// The bytes of the names of its jobs, and of the payloads of those timers.
    pub kept_bytes: usize,
    /// Further copies that its format needs.
    pub other_bytes: usize,
}

impl WriteSize {
    /// Estimates the size from samples of a body. It counts messages and partitions only in JSON.
    #[must_use]
    pub fn sample(body: &[u8]) -> Self {
        // Without a compressor, the body counts as incompressible.
        let mut compressor = PayloadCompressor::new(1).ok();
        let mut size = Self { plain_bytes: body.len(), ..Self::default() };
        for part in body.chunks(body.len().div_ceil(SAMPLES).max(SAMPLE_BYTES)) {
            let sample = part.get(..SAMPLE_BYTES).unwrap_or(part);
            let scaled = |count: usize| count.saturating_mul(part.len()) / sample.len();
            let packed = compressor.as_mut().and_then(|it| it.compress(sample));
            size.packed_bytes += scaled(packed.map_or(sample.len(), |packed| packed.len()));
            let strings = sample.split(|byte| *byte == b'"');
            size.messages += scaled(strings.filter(|text| *text == b"payload").count());
        }
        if size.messages >= COUNTED_FROM_MESSAGES {
            size.partitions = count_partitions(body);
        }
        size
    }

    /// Adds what the jobs in a JSON body need beyond plain messages.
    #[must_use]
    pub fn with_jobs_of(self, json: &[u8]) -> Self {
        let found = jobs::count(json);
        Self {
            jobs: found.jobs + found.lists,
            timers: found.timers,
            partitions: self.partitions.max(found.partitions),
            kept_bytes: found.kept_bytes,
            ..self
        }
    }
}

fn count_partitions(json: &[u8]) -> usize {
    let mut strings = json.split(|byte| *byte == b'"');
    let mut names = BTreeSet::new();
    // No request may have more items, and the set takes memory too.
    while names.len() < 1 << 17 && strings.any(|text| text == b"partition") {
        names.extend(strings.nth(1));
    }
    names.len()
}

/// The memory that a node has for one write.
#[derive(Clone, Copy, Debug)]
pub struct RequestMemory {
    /// The memory limit of the process.
    pub limit_bytes: usize,
    /// Whether the node replicates, which takes further copies.
    pub is_member: bool,
    /// Whether the node stores payloads compressed.
    pub compresses: bool,
    /// Returns the bytes that the process has allocated.
    pub in_use_bytes: fn() -> u64,
}

impl RequestMemory {
    /// For an idle single node that compresses.
    #[must_use]
    pub fn new(limit_bytes: u64) -> Self {
        let limit_bytes = usize::try_from(limit_bytes).unwrap_or(usize::MAX);
        Self { limit_bytes, is_member: false, compresses: true, in_use_bytes: || 0 }
    }

    /// The size above which no body fits, whatever it holds.
    #[must_use]
    pub fn body_bytes_max(&self) -> usize {
        self.room_bytes() / PLAIN_COPIES
    }

    /// Whether a body of this size is worth [sampling](WriteSize::sample).
    #[must_use]
    pub fn is_large(&self, body_bytes: usize) -> bool {
        // The smallest delayed jobs need about 128 times their size, in a partition each.
        body_bytes > self.room_bytes() / 128
    }

    /// Checks that the write fits into an idle node.
    ///
    /// # Errors
    /// A message for the client, which names the limit.
    pub fn check(&self, size: WriteSize) -> Result<(), String> {
        let needed = self.needed_bytes(size);
        if needed <= self.room_bytes() {
            return Ok(());
        }
        let most = size.plain_bytes.saturating_mul(self.room_bytes()) / needed;
        Err(format!(
            "the request is too large for this node's memory limit of {} bytes: split it into \
             parts of less than {most} bytes before compression",
            self.limit_bytes
        ))
    }

    /// Whether a write whose body has been read fits beside what the process holds now.
    #[must_use]
    pub fn fits_now(&self, size: WriteSize) -> bool {
        let further = self.needed_bytes(size) - size.plain_bytes;
        let in_use = usize::try_from((self.in_use_bytes)()).unwrap_or(usize::MAX);
        further <= self.limit_bytes.saturating_sub(in_use).max(ROOM_BYTES_MIN)
    }

    fn room_bytes(&self) -> usize {
        let idle_bytes = if self.is_member { 48 << 20 } else { 20 << 20 };
        self.limit_bytes.saturating_sub(idle_bytes).max(ROOM_BYTES_MIN)
    }

    fn needed_bytes(&self, size: WriteSize) -> usize {
        let stored = if self.compresses { size.packed_bytes } else { size.plain_bytes };
        // A member also holds the entry in its cache, and in the messages to its peers.
        let stored = if self.is_member { stored.saturating_mul(3) } else { stored / 3 * 4 };
        let plain = size.plain_bytes.saturating_mul(PLAIN_COPIES);
        let json = size.messages.saturating_mul(MESSAGE_BYTES);
        let binary = size.binary_messages.saturating_mul(BINARY_MESSAGE_BYTES);
        let partitions = size.partitions.saturating_mul(PARTITION_BYTES);
        let jobs = size.jobs.saturating_mul(JOB_BYTES);
        let timers = size.timers.saturating_mul(TIMER_BYTES);
        let kept = size.kept_bytes.saturating_mul(KEPT_COPIES);
        [plain, stored, json, binary, partitions, jobs, timers, kept, size.other_bytes]
            .into_iter()
            .fold(0, usize::saturating_add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(megabytes: usize, packed_pct: usize) -> WriteSize {
        let plain_bytes = megabytes * 1_000_000;
        let packed_bytes = plain_bytes / 100 * packed_pct;
        WriteSize {
            plain_bytes,
            packed_bytes,
            messages: plain_bytes / 1127,
            ..WriteSize::default()
        }
    }

    #[test]
    fn only_the_pushes_that_were_measured_above_the_limit_are_refused() {
        let single = RequestMemory::new(256 << 20);
        let member = RequestMemory { is_member: true, ..single };
        assert_eq!(single.check(push(58, 75)), Ok(()));
        assert_eq!(member.check(push(58, 1)), Ok(()));
        assert_eq!(member.check(push(40, 75)), Ok(()));
        assert!(member.check(push(58, 75)).unwrap_err().contains("limit of 268435456 bytes"));
        assert!(RequestMemory { compresses: false, ..member }.check(push(58, 1)).is_err());
    }

    #[test]
    fn messages_and_distinct_partitions_are_counted() {
        let items = (0..2000).map(|n| format!(r#"{{"partition": "{}","payload":1}}"#, n % 300));
        let size = WriteSize::sample(items.collect::<Vec<_>>().join(",").as_bytes());
        assert_eq!((size.messages, size.partitions), (2000, 300));
    }

    fn fits(json: &str) -> bool {
        let size = WriteSize::sample(json.as_bytes()).with_jobs_of(json.as_bytes());
        let memory = RequestMemory::new(64 << 20);
        !memory.is_large(json.len()) || memory.check(size).is_ok()
    }

    fn list(count: usize, element: &str) -> String {
        format!("[{}]", vec![element; count].join(","))
    }

    #[test]
    fn jobs_are_counted_wherever_a_request_can_have_them() {
        let delayed = r#"{"queue":"q","kind":"k","key":"a","payload":1,"delayMs":1}"#;
        let enqueue = |count| format!(r#"{{"jobs":{}}}"#, list(count, delayed));
        let operations = |count| format!(r#"{{"operations":{}}}"#, list(count, &enqueue(10)));
        let parts =
            format!(r#"{{"kind":"k","batch":{{"parts":{}}}}}"#, list(400, r#"{"kind":""}"#));
        assert!(fits(&enqueue(5000)));
        for json in [
            enqueue(8000),
            operations(800),
            format!(r#"{{"transactions":{}}}"#, list(200, &operations(4))),
            format!(r#"{{"kind":"k","batch":{{"parts":{}}}}}"#, list(100, &parts)),
        ] {
            assert!(!fits(&json), "{}", &json[..100]);
        }
    }

    #[test]
    fn the_payload_of_a_delayed_job_counts_more_than_that_of_a_message() {
        let job = |start| format!(r#"{{"kind":"k","payload":"{}"{start}}}"#, "x".repeat(1 << 20));
        let enqueue = |start| format!(r#"{{"jobs":{}}}"#, list(10, &job(start)));
        assert!(fits(&enqueue("")) && fits(&enqueue(r#","delayMs":null"#)));
        assert!(!fits(&enqueue(r#","cron":"@daily""#)));
    }

    #[test]
    fn nothing_in_a_payload_counts_as_a_job() {
        let payload = format!(r#"{{"jobs":{}}}"#, list(50_000, r#"{"kind":"k","delayMs":1}"#));
        assert!(fits(&format!(r#"{{"jobs":[{{"kind":"k","payload":{payload}}}]}}"#)));
        assert!(fits(&format!(r#"{{"items":[{{"queue":"q","payload":{payload}}}]}}"#)));
    }

    #[test]
    fn a_large_write_must_fit_beside_the_state() {
        let busy = RequestMemory { in_use_bytes: || 200 << 20, ..RequestMemory::new(256 << 20) };
        assert!(busy.fits_now(push(10, 75)));
        assert!(!busy.fits_now(push(30, 75)));
    }
}
