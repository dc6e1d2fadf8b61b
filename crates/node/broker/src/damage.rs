//! Damage that reads met: where it is, whether an operator knows of it, and that it goes with its file.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use metrics::Counter;
use parking_lot::Mutex;
use queen_api::CallError;
use queen_qlog::{Damage, Qlog};

/// What was met since the start, the last of each file.
#[derive(Default)]
pub(crate) struct DamageMet {
    /// Log files whose damage an operator knows of: `q7/r00000003.qlog`.
    accepted: Vec<String>,
    met: Mutex<BTreeMap<Option<PathBuf>, String>>,
}

/// Damage as the node's health has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Shown {
    /// What and where.
    pub(crate) text: String,
    /// Whether an operator knows of it: the node is healthy all the same.
    pub(crate) is_accepted: bool,
    /// Whether messages are lost: the next start makes a side file anew.
    pub(crate) is_lost: bool,
}

/// The handle with which reads and background jobs report damage.
pub(crate) struct DamageReporter {
    pub(crate) met: DamageMet,
    pub(crate) failures: Counter,
    pub(crate) has_reported: AtomicBool,
}

impl DamageReporter {
    /// Notes damage that a read met, and turns it into the caller's error: never a silently empty answer.
    pub(crate) fn report(&self, damage: impl Into<Damage>) -> CallError {
        let _fatal = queen_api::panic::fatal();
        let damage = damage.into();
        self.failures.increment(1);
        self.has_reported.store(true, Ordering::Relaxed);
        let text = damage.text.clone();
        // Whoever asks for it again meets it again; one line is enough for that.
        if self.met.add(damage) {
            tracing::error!("found damaged data while serving a request: {text}");
        }
        CallError::Internal(text)
    }
}

impl DamageMet {
    pub(crate) fn new(accepted: Vec<String>) -> Self {
        Self { accepted, met: Mutex::default() }
    }

    /// Notes it; whether it is new.
    pub(crate) fn add(&self, damage: Damage) -> bool {
        let _fatal = queen_api::panic::fatal();
        let before = self.met.lock().insert(damage.file, damage.text.clone());
        before != Some(damage.text)
    }

    /// What is there still; first what nobody has accepted, and of that what costs messages.
    pub(crate) fn shown(&self, qlog: &Qlog) -> Option<Shown> {
        let mut met = self.met.lock();
        met.retain(|file, _| file.as_deref().is_none_or(|file| qlog.has_file(file)));
        let shown = met.iter().map(|(file, text)| self.of(file.as_deref(), text));
        shown.min_by_key(|shown| (shown.is_accepted, !shown.is_lost))
    }

    /// Whether an operator knows of damage in a file.
    pub(crate) fn is_accepted(&self, file: &Path) -> bool {
        self.accepted.iter().any(|name| file.ends_with(name))
    }

    fn of(&self, file: Option<&Path>, text: &str) -> Shown {
        let is_accepted = file.is_some_and(|file| self.is_accepted(file));
        let extension = file.and_then(Path::extension).and_then(OsStr::to_str);
        let is_lost = !matches!(extension, Some("qidx" | "qhsh"));
        Shown { text: text.to_owned(), is_accepted, is_lost }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_accepted_by_its_path_and_nothing_else() {
        let met = DamageMet::new(vec!["q5/r00000001.qlog".to_owned()]);
        let shown = |file: &str| met.of(Some(Path::new(file)), "queue x/q5/r00000001.qlog is bad");
        assert!(shown("/data/qlog/q5/r00000001.qlog").is_accepted);
        assert!(!shown("/data/qlog/q15/r00000001.qlog").is_accepted);
        assert!(!shown("/data/qlog/q5/r00000002.qlog").is_accepted);
        assert!(!met.of(None, "/q5/r00000001.qlog").is_accepted);
        assert!(shown("/data/qlog/q6/r00000001.qlog").is_lost);
        assert!(!shown("/data/qlog/q5/r00000001.qidx").is_lost);
    }

    #[test]
    fn the_same_again_is_nothing_new() {
        let met = DamageMet::default();
        let damage = |text: &str| Damage { text: text.to_owned(), file: Some("/a".into()) };
        assert!(met.add(damage("one")) && !met.add(damage("one")) && met.add(damage("two")));
    }
}
