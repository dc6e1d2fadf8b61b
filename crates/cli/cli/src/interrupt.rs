//! What a command does before SIGINT, SIGTERM or SIGHUP ends it. Destructors do not run then.
//!
//! The command can be blocked on its input, so another thread does the work. That thread then ends
//! the process by the same signal, so that a calling shell script stops too.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{fs, thread};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::low_level::{emulate_default_handler, exit};

use crate::failure::Failure;
use crate::note;

/// How often a directory is removed while other threads still create files in it.
const REMOVALS_MAX: u32 = 1000;

enum Action {
    Remove(PathBuf),
    Say(String),
}

struct Actions {
    /// The number of guards so far.
    count: u64,
    pending: BTreeMap<u64, Action>,
}

static ACTIONS: Mutex<Actions> = Mutex::new(Actions { count: 0, pending: BTreeMap::new() });

fn lock() -> MutexGuard<'static, Actions> {
    ACTIONS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Keeps an action ready for a signal. Once the action has begun, dropping this does not return.
#[derive(Debug)]
#[must_use]
pub struct OnSignal(u64);

impl OnSignal {
    /// Calls `create`, and removes the file or directory at the path that it returns. No signal is
    /// handled in between.
    pub fn remove<T>(
        create: impl FnOnce() -> Result<(PathBuf, T), Failure>,
    ) -> Result<(Self, T), Failure> {
        Self::add(|| create().map(|(path, created)| (Action::Remove(path), created)))
    }

    /// Prints a line on standard error.
    pub(crate) fn say(text: String) -> Result<Self, Failure> {
        Self::add(|| Ok((Action::Say(text), ()))).map(|(guard, ())| guard)
    }

    fn add<T>(make: impl FnOnce() -> Result<(Action, T), Failure>) -> Result<(Self, T), Failure> {
        let mut actions = lock();
        if actions.count == 0 {
            watch().map_err(|error| Failure::said(format!("cannot handle signals: {error}")))?;
        }
        actions.count += 1;
        let number = actions.count;
        let (action, made) = make()?;
        actions.pending.insert(number, action);
        Ok((Self(number), made))
    }
}

impl Drop for OnSignal {
    fn drop(&mut self) {
        lock().pending.remove(&self.0);
    }
}

fn watch() -> io::Result<()> {
    let ignored = ignored_signals();
    let is_fatal = |signal: &i32| ignored >> (signal - 1) & 1 == 0;
    let mut signals = Signals::new([SIGINT, SIGTERM, SIGHUP].into_iter().filter(is_fatal))?;
    let handle = move || {
        let Some(signal) = signals.forever().next() else { return };
        let actions = lock();
        for action in actions.pending.values() {
            match action {
                Action::Say(text) => note(text),
                Action::Remove(path) => remove(path).unwrap_or_else(|error| {
                    note(&format!("{} cannot be removed: {error}", path.display()));
                }),
            }
        }
        // It returns only for an unknown signal.
        emulate_default_handler(signal).unwrap_or_default();
        exit(1);
    };
    thread::Builder::new().spawn(handle).map(drop)
}

/// The mask of the signals that the caller has made this process ignore, as `nohup` does. Without
/// Linux's `/proc` it is unknown, and SIGHUP is left alone.
fn ignored_signals() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(1 << (SIGHUP - 1))
}

fn remove(path: &Path) -> io::Result<()> {
    for _ in 0..REMOVALS_MAX {
        match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => {}
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            result => return result,
        }
    }
    Err(ErrorKind::DirectoryNotEmpty.into())
}
