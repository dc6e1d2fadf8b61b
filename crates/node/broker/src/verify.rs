//! Verifies the newest sealed log files before a node serves. The scrub thread verifies the others afterwards.
//!
//! The result does not depend on thread timing, so the doctor and a start report the same error.

use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use queen_qlog::{OpenError, Qlog, Scrub, Scrubbed, SealedLogFile};

use crate::start_error::StartError;

/// The default budget of [`sealed_files`].
pub const BUDGET_BYTES: u64 = 1 << 30;
/// Threads are also useful on few cores, because they wait for the disk.
const THREADS_MIN: usize = 4;
const THREADS_MAX: usize = 16;
/// Less than this is not worth another thread.
const THREAD_BYTES_MIN: u64 = 64 << 10;
/// Damaged files that one error names.
const NAMED_MAX: usize = 32;

/// Verifies whole sealed files, newest first, until `budget_bytes` are reached. Skips the `accepted` files, which are named
/// as in `q7/r00000003.qlog`. Returns the files that were not verified.
///
/// # Errors
/// A file is damaged or unreadable, or a thread cannot be started.
pub fn sealed_files(
    qlog: &Qlog,
    budget_bytes: u64,
    accepted: &[String],
) -> Result<Vec<SealedLogFile>, StartError> {
    let (mut selected, mut deferred, mut bytes) = (Vec::new(), Vec::new(), 0);
    for file in qlog.sealed_files() {
        if bytes >= budget_bytes || accepted.iter().any(|name| file.path().ends_with(name)) {
            deferred.push(file);
        } else {
            bytes += file.bytes();
            selected.push(file);
        }
    }
    let damaged = find_damage(qlog, &selected, bytes)?;
    let mut names = accepted.to_vec();
    names.extend(damaged.iter().take(NAMED_MAX).map(|(file, ..)| short_name(file)));
    if let Some((file, offset, reason)) = damaged.into_iter().next() {
        let reason = format!(
            "{reason}; restore a backup or replace this node, or set QUEEN_DAMAGE_ACCEPTED={} to start with the damage",
            names.join(",")
        );
        return Err(OpenError::SealedDamage { file, offset, reason }.into());
    }
    tracing::info!(
        files = selected.len(),
        bytes,
        deferred = deferred.len(),
        "sealed files verified"
    );
    Ok(deferred)
}

/// Path, offset and reason of the first damage in each file, sorted by path.
fn find_damage(
    qlog: &Qlog,
    files: &[SealedLogFile],
    bytes: u64,
) -> std::io::Result<Vec<(PathBuf, u64, String)>> {
    let (next, damaged) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    let work = || {
        while let Some(file) = files.get(next.fetch_add(1, Ordering::Relaxed)) {
            // Consumers are about to read the newest files.
            let mut scrub = Scrub::of_files(qlog.clone(), vec![file.clone()]).keeping_cache();
            if let Scrubbed::Damaged { file, offset, reason } = scrub.step(u64::MAX) {
                damaged.lock().push((file, offset, reason));
            }
        }
    };
    let useful = usize::try_from(bytes / THREAD_BYTES_MIN).unwrap_or(usize::MAX).min(files.len());
    let cores = || std::thread::available_parallelism().map_or(1, NonZero::get);
    let threads = if useful > 1 { cores().clamp(THREADS_MIN, THREADS_MAX).min(useful) } else { 1 };
    std::thread::scope(|scope| {
        for _ in 1..threads {
            std::thread::Builder::new()
                .name("queen-verify".to_owned())
                .spawn_scoped(scope, work)?;
        }
        work();
        std::io::Result::Ok(())
    })?;
    let mut damaged = damaged.into_inner();
    damaged.sort();
    Ok(damaged)
}

/// The log directory and the file name.
fn short_name(file: &Path) -> String {
    let name = file.ancestors().nth(2).and_then(|logs| file.strip_prefix(logs).ok());
    name.unwrap_or(file).display().to_string()
}
