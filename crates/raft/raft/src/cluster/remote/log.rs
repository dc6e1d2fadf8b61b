//! Reads applied entries, with their messages, for another cluster.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use queen_model::Entry;
use queen_record::ids::EntryIndex;

use super::invalid;
use crate::cluster::store::{Reader, Shared};
use crate::cluster::types::{Command, Payload, entry_index, raft_index};
use crate::cluster::wire::Wire;

/// One position of the log.
#[derive(Clone, Debug)]
pub struct LogItem {
    /// Its index.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// `None` for a blank, membership or skipped entry.
    pub entry: Option<Arc<Entry>>,
}

/// Reads a member's log.
pub struct LogReader {
    store: Arc<Shared>,
    reader: Reader,
}

impl LogReader {
    pub(super) fn new(store: Arc<Shared>) -> Self {
        Self { reader: Reader::new(store.clone()), store }
    }

    /// The last entry that can no longer be read; 0 if the log is complete.
    pub fn purged(&self) -> u64 {
        self.store.state.lock().purged.map_or(0, |id| entry_index(id.index).0)
    }

    /// The term of an applied entry, from the last purged one on.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        let at = raft_index(EntryIndex(index))?;
        let purged = self.store.state.lock().purged.filter(|id| id.index == at);
        purged.map(|id| id.term).or_else(|| Some(self.store.written_id(at)?.leader_id.term))
    }

    /// The entries after `after`, up to `last` and about `bytes_max`. Both must be applied.
    ///
    /// # Errors
    /// The entries are purged or cannot be read.
    pub async fn read(
        &mut self,
        after: u64,
        last: u64,
        bytes_max: usize,
    ) -> io::Result<Vec<LogItem>> {
        // openraft counts from 0, so `after` is its index of the next entry.
        let entries = self.reader.some(after, last, bytes_max).await?;
        let is_complete = entries.iter().zip(after..).all(|(entry, at)| entry.log_id.index == at);
        // A file may have been compacted during the read.
        if self.purged() > after || !is_complete || entries.is_empty() && after < last {
            return Err(invalid(format!("the log no longer has entry {}", after + 1)));
        }
        let items = entries.into_iter().map(|entry| LogItem {
            index: entry_index(entry.log_id.index).0,
            term: entry.log_id.leader_id.term,
            entry: match entry.payload {
                Payload::Normal(command) => Some(command.0),
                _ => None,
            },
        });
        Ok(items.collect())
    }
}

/// Appends an entry with its messages.
pub fn encode_entry(entry: &Arc<Entry>, out: &mut Vec<u8>) {
    Command(entry.clone()).put(out);
}

/// Reads what [`encode_entry`] wrote.
///
/// # Errors
/// It is damaged, or of a newer version.
pub fn decode_entry(from: &mut Bytes) -> io::Result<Entry> {
    Ok(Arc::unwrap_or_clone(Command::read(from).map_err(invalid)?.0))
}
