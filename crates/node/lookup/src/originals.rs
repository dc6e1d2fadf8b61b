//! Reads the messages that a push or a job may repeat.

use queen_planner_ingest::overlay::{Namesake, Original};
use queen_planner_ingest::push::{HashQuestion, PushFacts};
use queen_qlog::{SeqRange, StoredRecord};
use queen_record::frame::FrameReader;
use queen_record::hash::KindHash;
use queen_record::ids::{LogId, Offset, PartitionId, TxHash, Uuid};

use crate::{Known, LookupError, Reader, Table, frames_of, missing};

/// The answer to the questions about one hash, so far.
struct Search {
    /// Newest first.
    found: Vec<Namesake>,
    until_kind: Option<KindHash>,
}

impl Search {
    fn is_done(&self) -> bool {
        self.found.last().is_some_and(|last| Some(last.kind) == self.until_kind)
    }
}

/// The ID and the kind of each message of one record.
#[derive(Default)]
struct Messages {
    base: Offset,
    all: Vec<(Uuid, KindHash)>,
}

impl Messages {
    /// The payloads may have been reclaimed.
    fn of(record: &StoredRecord) -> Self {
        let all = if let Some(stripped) = queen_record::stripped::messages(&record.payload) {
            stripped.collect()
        } else {
            let frames = frames_of(record).unwrap_or_default();
            let frames = FrameReader::new(&frames).map_while(Result::ok);
            frames.map(|frame| (frame.id, frame.headers.job().kind_hash())).collect()
        };
        Self { base: record.base, all }
    }

    fn get(&self, offset: Offset) -> Option<(Uuid, KindHash)> {
        self.all.get(usize::try_from(offset.0.checked_sub(self.base.0)?).ok()?).copied()
    }
}

impl Reader {
    /// Reads from the newest message back, because a job that enqueues itself leaves many with one
    /// ID. Each record is read once.
    pub(crate) fn originals(
        &self,
        log: LogId,
        Known { partition, from }: Known,
        questions: &[HashQuestion],
    ) -> Result<PushFacts, LookupError> {
        let bands = questions.iter().flat_map(|question| &question.bands);
        let within: Vec<SeqRange> =
            bands.map(|band| SeqRange { from: band.from, to: band.to }).collect();
        let mut searches: Table<TxHash, Search> = Table::default();
        for &HashQuestion { hash, until_kind, .. } in questions {
            let search = searches.entry(hash).or_insert(Search { found: Vec::new(), until_kind });
            search.until_kind.take_if(|kind| Some(*kind) != until_kind);
        }
        let is_asked = |hash: &TxHash| searches.contains_key(hash);
        let mut hits =
            self.qlog.find_hashes(log, partition, is_asked, &within, from..Offset(u64::MAX))?;
        hits.sort_unstable_by_key(|hit| hit.offset);
        hits.dedup_by_key(|hit| hit.offset);
        let mut record = Messages::default();
        for hit in hits.iter().rev() {
            let Some(search) = searches.get_mut(&hit.hash).filter(|it| !it.is_done()) else {
                continue;
            };
            if record.get(hit.offset).is_none() {
                record = self.messages_at(log, partition, hit.offset)?;
            }
            let (id, kind) =
                record.get(hit.offset).ok_or_else(|| missing(partition, hit.offset))?;
            let original = Original { offset: hit.offset, created: hit.created, id };
            search.found.push(Namesake { original, kind });
        }
        let mut facts = PushFacts::default();
        for (hash, Search { mut found, .. }) in searches {
            found.reverse();
            facts.put(partition, hash, found);
        }
        Ok(facts)
    }

    fn messages_at(
        &self,
        log: LogId,
        partition: PartitionId,
        offset: Offset,
    ) -> Result<Messages, LookupError> {
        let Some(record) = self.qlog.record_at(log, partition, offset)? else {
            return Ok(Messages::default());
        };
        let mut reservation = self.empty_reservation();
        reservation.cover(std::slice::from_ref(&record));
        Ok(Messages::of(&record))
    }
}
