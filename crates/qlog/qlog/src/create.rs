//! Creates the logs that a group writes to for the first time. They share their syncs.

use std::sync::Arc;

use queen_io::{DiskFile, SyncJob};
use queen_record::ids::{EntryIndex, LogId};

use crate::append::make_current;
use crate::error::Fault;
use crate::log::{Log, Tail};
use crate::names::log_dir;
use crate::shared::Shared;
use crate::stats::add;

/// A log whose directory and first file are written, but not durable.
struct NewLog {
    log: Arc<Log>,
    file: Arc<dyn DiskFile>,
    first: EntryIndex,
}

impl Shared {
    /// Creates those of `logs` that do not exist, each with the index of its first entry.
    ///
    /// A log becomes visible only when its directory, its file and the file's header are durable (Q3).
    pub(crate) fn create_logs(
        &self,
        logs: impl Iterator<Item = (LogId, EntryIndex)>,
    ) -> Result<(), Fault> {
        let missing: Vec<_> = {
            let known = self.logs.read();
            logs.filter(|(id, _)| !known.contains_key(id)).collect()
        };
        for chunk in missing.chunks(self.handles.limit()) {
            let mut created = Vec::with_capacity(chunk.len());
            for &(id, first) in chunk {
                let dir = log_dir(&self.options.dir, id);
                self.disk.create_dir(&dir).map_err(Fault::io(&dir, "create"))?;
                let log = Log::new(id, dir, Vec::new(), Tail::empty(), self.next_epoch());
                let file = self.write_header(&log, 1, first)?;
                // Pinning closes other files, which keeps the number of open ones within its limit.
                self.handles.pin(log.key(1), &file);
                created.push(NewLog { log, file, first });
            }
            self.sync_created(&created)?;
            for NewLog { log, first, .. } in created {
                self.handles.unpin(log.key(1));
                make_current(&log, 1, first, (true, None));
                self.logs.write().insert(log.id, log);
            }
        }
        Ok(())
    }

    fn sync_created(&self, created: &[NewLog]) -> Result<(), Fault> {
        if self.sync_volume_for(created.len())? {
            return Ok(());
        }
        let job = |new: &NewLog| -> SyncJob {
            let (disk, log, file) = (self.disk.clone(), new.log.clone(), new.file.clone());
            Box::new(move || file.sync_data().and_then(|()| disk.sync_dir(&log.dir)))
        };
        let results = self.pool.run(created.iter().map(job).collect());
        add(&self.counters.syncs, created.len() as u64);
        add(&self.counters.dir_syncs, created.len() as u64);
        for (new, result) in created.iter().zip(results) {
            result.map_err(Fault::io(&new.log.dir, "sync"))?;
        }
        self.sync_dir(&self.options.dir)
    }
}
