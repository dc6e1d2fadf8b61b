//! Reading the member's own records by log and entry range.
//!
//! No lock is taken, so the log writer and reclaim may change a file at any time. That can only make a record appear
//! missing (D1, D3).

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use queen_io::{Disk, DiskFile, OpenMode};
use queen_qlog::copied::log_files;
use queen_record::header::HEADER_LEN;
use queen_record::ids::{EntryIndex, LogId};
use queen_record::record::{HEAD_LEN, Head, decode};

use super::Run;

const READ_BYTES: usize = 64 << 10;

type Visit<'a> = &'a mut dyn FnMut(&Head, &[u8]);

pub(super) struct Basis {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The files of the logs in the current batch, oldest first.
    logs: BTreeMap<LogId, Vec<LogFile>>,
}

struct LogFile {
    path: PathBuf,
    /// No record of the file has a lower entry index.
    first: EntryIndex,
    /// Where earlier scans stopped: all records before the offset have at most that entry index.
    bookmarks: BTreeMap<EntryIndex, u64>,
    /// The length for which the bookmarks are valid. A rewrite changes it.
    len: u64,
    has_warned: bool,
}

impl Basis {
    pub(super) fn new(disk: Arc<dyn Disk>, dir: PathBuf) -> Self {
        Self { disk, dir, logs: BTreeMap::new() }
    }

    /// Frees the state that scans after `run` do not need.
    pub(super) fn forget_before(&mut self, run: Option<&Run>) {
        let Some(run) = run else { return };
        self.logs.retain(|log, _| *log == run.log);
        for file in self.logs.values_mut().flatten() {
            file.bookmarks.retain(|index, _| *index >= run.last);
        }
    }

    /// Visits the valid local records in the run's log and entry range, in order.
    pub(super) fn scan(&mut self, run: &Run, visit: Visit<'_>) {
        let disk = &*self.disk;
        let files = self.logs.entry(run.log).or_insert_with(|| list(disk, &self.dir, run.log));
        let start = files.partition_point(|file| file.first <= run.first).saturating_sub(1);
        for file in files.iter_mut().skip(start).take_while(|file| file.first <= run.last) {
            if let Err(error) = file.scan(disk, run, visit) {
                file.warn_once(&error);
            }
        }
    }
}

fn list(disk: &dyn Disk, dir: &Path, log: LogId) -> Vec<LogFile> {
    let paths = log_files(disk, dir, log).inspect_err(|error| warn(dir, error));
    let files = paths.into_iter().flatten().filter_map(|path| {
        let first = first_entry(disk, &path).inspect_err(|error| warn(&path, error)).ok()??;
        Some(LogFile { path, first, bookmarks: BTreeMap::new(), len: 0, has_warned: false })
    });
    files.collect()
}

/// The entry of a file's first valid record. The file header has no checksum, so it is not used.
fn first_entry(disk: &dyn Disk, path: &Path) -> io::Result<Option<EntryIndex>> {
    let (mut reader, mut offset) = (Reader::open(disk, path)?, HEADER_LEN as u64);
    while let Some(bytes) = reader.record(offset)? {
        if let Ok(record) = decode(bytes) {
            return Ok(Some(record.head.seq));
        }
        offset += bytes.len() as u64;
    }
    Ok(None)
}

fn warn(path: &Path, error: &io::Error) {
    // A new queue has no log here, and reclaim removes files.
    if error.kind() != io::ErrorKind::NotFound {
        let path = path.display();
        tracing::warn!(%path, %error, "snapshot: cannot reuse local records; the leader sends them");
    }
}

impl LogFile {
    fn scan(&mut self, disk: &dyn Disk, run: &Run, visit: Visit<'_>) -> io::Result<()> {
        let mut reader = Reader::open(disk, &self.path)?;
        if std::mem::replace(&mut self.len, reader.len) != reader.len {
            self.bookmarks.clear();
        }
        let bookmark = self.bookmarks.range(..run.first).next_back();
        let mut offset = bookmark.map_or(HEADER_LEN as u64, |(_, offset)| *offset);
        let result = loop {
            let bytes = match reader.record(offset) {
                Ok(Some(bytes)) => bytes,
                end => break end.map(drop),
            };
            match decode(bytes).map(|record| record.head) {
                Ok(head) if head.seq > run.last => break Ok(()),
                Ok(head) if head.seq >= run.first => visit(&head, bytes),
                Ok(_) => {}
                Err(error) => self.warn_once(&io::Error::other(error)),
            }
            offset += bytes.len() as u64;
        };
        self.bookmarks.insert(run.last, offset);
        result
    }

    fn warn_once(&mut self, error: &io::Error) {
        if !std::mem::replace(&mut self.has_warned, true) {
            warn(&self.path, error);
        }
    }
}

/// Buffered reads at ascending offsets.
struct Reader {
    file: Arc<dyn DiskFile>,
    len: u64,
    buffer: Vec<u8>,
    buffer_at: u64,
}

impl Reader {
    fn open(disk: &dyn Disk, path: &Path) -> io::Result<Self> {
        let file = disk.open(path, OpenMode::Read)?;
        Ok(Self { len: file.len()?, file, buffer: Vec::new(), buffer_at: 0 })
    }

    /// The unverified bytes of the record at `offset`; `None` at the end of the file or at preallocated zeros.
    fn record(&mut self, offset: u64) -> io::Result<Option<&[u8]>> {
        let head = self.bytes(offset, HEAD_LEN)?.filter(|head| *head != [0; HEAD_LEN]);
        let Some(head) = head else { return Ok(None) };
        let len = Head::decode(head).map_err(io::Error::other)?.total_len();
        self.bytes(offset, len)
    }

    fn bytes(&mut self, offset: u64, len: usize) -> io::Result<Option<&[u8]>> {
        let end = offset + len as u64;
        if end > self.len {
            return Ok(None);
        }
        if end > self.buffer_at + self.buffer.len() as u64 {
            self.buffer.resize(len.max(READ_BYTES), 0);
            let count = self.file.read_at(&mut self.buffer, offset)?;
            self.buffer.truncate(count);
            self.buffer_at = offset;
        }
        let start = usize::try_from(offset - self.buffer_at).map_err(io::Error::other)?;
        Ok(self.buffer.get(start..start + len))
    }
}
