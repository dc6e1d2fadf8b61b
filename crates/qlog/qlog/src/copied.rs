//! Log files that are copied between nodes and do not belong to an open [`Qlog`](crate::Qlog).

use std::io;
use std::path::{Path, PathBuf};

use queen_io::{Disk, OpenMode};
use queen_record::ids::{EntryIndex, LogId};

use crate::error::{Fault, OpenError};
use crate::names::{Ext, file_path, log_dir, parse_file, parse_log_dir};
use crate::side::{BuildError, Flaw, SealedFile, SidePlace};

/// The log and file number of a path like `q7/r00000001.qlog`; `None` for any other path.
pub fn parse_path(path: &str) -> Option<(LogId, u64)> {
    let (log, file) = path.split_once('/')?;
    Some((parse_log_dir(log)?, parse_file(file)?))
}

/// The record files of a log below `dir`, oldest first.
///
/// # Errors
/// The log's directory cannot be listed.
pub fn log_files(disk: &dyn Disk, dir: &Path, log: LogId) -> io::Result<Vec<PathBuf>> {
    let dir = log_dir(dir, log);
    let mut numbers: Vec<u64> =
        disk.list(&dir)?.iter().filter_map(|entry| parse_file(&entry.name)).collect();
    numbers.sort_unstable();
    Ok(numbers.into_iter().map(|number| file_path(&dir, number, Ext::Log)).collect())
}

/// Verifies every record of a sealed file below `dir` and writes its side files.
///
/// # Errors
/// [`OpenError::SealedDamage`] for an invalid record, or an I/O error.
pub fn build_side_files(
    disk: &dyn Disk,
    dir: &Path,
    log: LogId,
    number: u64,
) -> Result<(), OpenError> {
    let dir = log_dir(dir, log);
    let path = file_path(&dir, number, Ext::Log);
    let file = disk.open(&path, OpenMode::Read).map_err(Fault::io(&path, "open"))?;
    let len = file.len().map_err(Fault::io(&path, "read"))?;
    let (seqs, place) = ((EntryIndex(0), EntryIndex(u64::MAX)), SidePlace::Own);
    let sealed =
        SealedFile { disk, dir: &dir, path: &path, file, number, len, seqs, place, claim: None };
    sealed.build().map(drop).map_err(|error| match error {
        BuildError::Fault(fault) => fault.into(),
        BuildError::Flaw(Flaw { at, reason }) => {
            OpenError::SealedDamage { file: path.clone(), offset: at, reason }
        }
    })
}
