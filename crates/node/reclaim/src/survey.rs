//! What a sealed file holds. A survey reads the whole index, so it also picks a few records by which later passes can tell,
//! without I/O, whether another survey is worthwhile.

use std::ops::ControlFlow;

use queen_qlog::{ColdFile, Qlog, ReadError};
use queen_record::header::HEADER_LEN;
use queen_record::ids::{LogId, Micros, Offset, PartitionId};
use queen_record::qhsh::QHSH_HEAD_LEN;
use queen_record::qidx::{QIDX_RECORD_LEN, QidxRecord};
use queen_record::record::HASH_LEN;

use crate::liveness::{Liveness, Need};
use crate::policy::{SAMPLE, Tally};
use crate::reclaimer::BATCH;

/// An index of so many records is read again at any sign of change.
const SMALL_RECORDS: u64 = 2048;

/// A record that was needed when its file was surveyed.
#[derive(Clone, Copy)]
struct Witness {
    partition: PartitionId,
    end: Offset,
    need: Need,
}

/// The messages of a file, as of one pass.
#[derive(Default)]
pub(crate) struct Survey {
    /// The file's length.
    pub(crate) len: u64,
    /// Its message bytes, and those that a rewrite leaves out, apart from gaps.
    pub(crate) tally: Tally,
    pub(crate) gap_bytes: u64,
    /// The bytes that are kept only for deduplication.
    pub(crate) id_bytes: u64,
    /// The bytes that the kept records take in side files.
    pub(crate) side_bytes: u64,
    /// No payload that could be left out expired before this time; `None` without such a payload.
    pub(crate) expired_after: Option<Micros>,
    /// The earliest time at which one of those reached its queue's maximum age.
    pub(crate) aged_at: Option<Micros>,
    /// The first and the last time at which a needed payload may expire.
    pub(crate) payloads_expire: Option<(Micros, Micros)>,
    /// The same for the whole of a needed record.
    pub(crate) records_expire: Option<(Micros, Micros)>,
    records: u64,
    /// Between half of `SAMPLE` and all, evenly spread over the kept bytes.
    witnesses: Vec<Witness>,
    /// The needed payload that is expected to expire first.
    next: Option<Witness>,
    /// The sum of the witnesses' `released` marks.
    released: u64,
}

/// What has happened to the witnesses of a survey.
pub(crate) struct Signs {
    pub(crate) any: bool,
    /// An eighth of the kept bytes has probably died, or compaction has gone on.
    pub(crate) many: bool,
    pub(crate) all: bool,
}

impl Survey {
    pub(crate) fn take(
        qlog: &Qlog,
        liveness: &mut Liveness,
        log: LogId,
        file: ColdFile,
    ) -> Result<Self, ReadError> {
        let mut survey = Self { len: file.len, ..Self::default() };
        // The stride doubles whenever the sample is full.
        let (mut stride, mut position) = (1, 0);
        let mut picked: Vec<(u64, Witness)> = Vec::new();
        qlog.walk_index(log, file.number, &mut |records| {
            liveness.look_up(records.iter().map(|record| record.partition));
            for record in records {
                let Some((witness, bytes)) = survey.add(liveness, log, record) else { continue };
                if (position + bytes) / stride > position / stride {
                    // The highest power of two that has a multiple within the record.
                    picked.push((1 << (position ^ (position + bytes)).ilog2(), witness));
                }
                position += bytes;
                while picked.len() > SAMPLE {
                    stride *= 2;
                    picked.retain(|(level, _)| *level >= stride);
                }
            }
            ControlFlow::Continue(())
        })?;
        survey.witnesses = picked.into_iter().map(|(_, witness)| witness).collect();
        // `collect` reuses the larger allocation of `picked`, and a survey stays as long as its
        // file.
        survey.witnesses.shrink_to_fit();
        survey.released = survey.released_marks(liveness);
        Ok(survey)
    }

    /// The sizes of a log's active file.
    pub(crate) fn of_active(qlog: &Qlog, liveness: &mut Liveness, log: LogId) -> Self {
        let mut survey = Self::default();
        let mut key = None;
        loop {
            let records = qlog.active_records(log, key, BATCH);
            let Some(last) = records.last() else { return survey };
            key = Some(last.key());
            liveness.look_up(records.iter().map(|record| record.partition));
            for record in &records {
                survey.add(liveness, log, record);
            }
        }
    }

    /// Returns the record and its kept bytes, unless there are none.
    fn add(
        &mut self,
        liveness: &Liveness,
        log: LogId,
        record: &QidxRecord,
    ) -> Option<(Witness, u64)> {
        let (need, lifetime) = (liveness.need_of(log, record), liveness.lifetime(record.partition));
        let at_age = |age_us: i64| Micros(record.created.0.saturating_add(age_us));
        let earlier = |a: Option<Micros>, b: Option<Micros>| a.into_iter().chain(b).min();
        let mut kept = liveness.kept_bytes(log, record);
        self.records += 1;
        self.tally.bytes += u64::from(record.len);
        self.tally.dead_bytes += u64::from(record.len) - kept;
        let gap_bytes = if need == Need::Payload { liveness.gap_bytes(record) } else { 0 };
        self.gap_bytes += gap_bytes;
        kept -= gap_bytes;
        self.id_bytes += if need == Need::Ids { kept } else { 0 };
        if need < Need::Payload && !record.is_stripped() {
            let expiry = at_age(lifetime.shortest_us().unwrap_or(0));
            self.expired_after = earlier(self.expired_after, Some(expiry));
            self.aged_at = earlier(self.aged_at, lifetime.any_us.map(at_age));
        }
        if kept == 0 {
            return None;
        }
        self.side_bytes += (QIDX_RECORD_LEN + QHSH_HEAD_LEN) as u64
            + HASH_LEN as u64 * u64::from(record.hash_count());
        let witness = Witness { partition: record.partition, end: record.end, need };
        let mut expiry = at_age(lifetime.hashes_us);
        if need == Need::Payload {
            let payload_expiry = at_age(lifetime.shortest_us().unwrap_or(i64::MAX));
            if self.payloads_expire.is_none_or(|(first, _)| payload_expiry < first) {
                self.next = Some(witness);
            }
            widen(&mut self.payloads_expire, payload_expiry);
            expiry = expiry.max(payload_expiry);
        }
        widen(&mut self.records_expire, expiry);
        Some((witness, kept))
    }

    pub(crate) fn is_small(&self) -> bool {
        self.records <= SMALL_RECORDS
    }

    /// The message bytes that a rewrite copies.
    pub(crate) fn kept_bytes(&self) -> u64 {
        self.tally.bytes - self.tally.dead_bytes - self.gap_bytes
    }

    /// What a rewrite takes on the volume at most, unless it splits records.
    pub(crate) fn copy_bytes(&self) -> u64 {
        self.kept_bytes() + self.gap_bytes + self.side_bytes
    }

    /// Bytes of entry records and stubs. Neither recovery nor replication needs those of a cold file.
    pub(crate) fn entry_bytes(&self) -> u64 {
        self.len.saturating_sub(HEADER_LEN as u64 + self.tally.bytes)
    }

    pub(crate) fn signs(&self, liveness: &mut Liveness, log: LogId) -> Signs {
        liveness.look_up(self.witnesses.iter().chain(&self.next).map(|witness| witness.partition));
        let has_died = |it: &&Witness| liveness.need(log, it.partition, it.end) < it.need;
        let died = self.witnesses.iter().filter(has_died).count();
        let is_compacted = self.released_marks(liveness) != self.released;
        Signs {
            any: died > 0 || is_compacted || self.next.iter().any(|it| has_died(&it)),
            many: died * 8 >= self.witnesses.len().max(1) || is_compacted,
            all: died == self.witnesses.len(),
        }
    }

    fn released_marks(&self, liveness: &Liveness) -> u64 {
        self.witnesses.iter().fold(0, |sum, it| sum.wrapping_add(liveness.released(it.partition).0))
    }
}

fn widen(span: &mut Option<(Micros, Micros)>, time: Micros) {
    *span = Some(span.map_or((time, time), |(first, last)| (first.min(time), last.max(time))));
}
