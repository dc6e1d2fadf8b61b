//! Writes the entries of a single node to its logs, and syncs them.

use queen_model::Effect;
use queen_qlog::{EntryWrite, Fault, MessageWrite, Qlog};
use queen_record::ids::{EntryIndex, LogId};
use queen_record::layout::SYSTEM_LOG;

use crate::payloads::{message, without_payloads};
use crate::{Committed, Proposal};

/// The term that committed entries carry on one node; records store 0.
const TERM: u64 = 1;

pub(super) struct Writer {
    qlog: Qlog,
    /// The entries since the last sync, and their logs.
    written: Vec<Committed>,
    touched: Vec<LogId>,
    bytes: Vec<u8>,
}

impl Writer {
    pub(super) fn new(qlog: Qlog) -> Self {
        Self { qlog, written: Vec::new(), touched: Vec::new(), bytes: Vec::new() }
    }

    pub(super) fn qlog(&self) -> &Qlog {
        &self.qlog
    }

    pub(super) fn is_synced(&self) -> bool {
        self.written.is_empty()
    }

    pub(super) fn write(&mut self, index: EntryIndex, proposal: Proposal) -> Result<(), Fault> {
        let Proposal { entry, mut logs } = proposal;
        self.bytes.clear();
        entry.encode(&mut self.bytes);
        let messages: Vec<MessageWrite<'_>> = entry
            .effects
            .iter()
            .zip(&logs)
            .filter_map(|(effect, log)| match effect {
                Effect::Append(append) => Some(message(append, *log)),
                _ => None,
            })
            .collect();
        logs.sort_unstable();
        logs.dedup();
        // An entry that touches no queue still needs a place.
        if logs.is_empty() {
            logs.push(SYSTEM_LOG);
        }
        let write = EntryWrite {
            index,
            term: 0,
            now: entry.now,
            bytes: &self.bytes,
            logs: &logs,
            messages: &messages,
        };
        self.touched.extend(self.qlog.append(&[write])?);
        self.written.push(Committed { index, term: TERM, entry: without_payloads(entry).into() });
        Ok(())
    }

    /// Returns the entries that this made durable, in order.
    pub(super) fn sync(&mut self) -> Result<Vec<Committed>, Fault> {
        if !self.is_synced() {
            self.touched.sort_unstable();
            self.touched.dedup();
            self.qlog.sync(&self.touched)?;
            self.touched.clear();
        }
        Ok(std::mem::take(&mut self.written))
    }
}
