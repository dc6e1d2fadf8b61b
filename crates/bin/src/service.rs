//! The node as a service: readiness, the file with its settings, and SIGHUP.
//!
//! A node is ready once nothing on its own host can refuse the start. Readiness never waits for
//! another node, because hosts are started one after the other.

use std::fs::File;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use queen_config::{Environment, Settings, show};
use sd_notify::NotifyState;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};
use tracing::{info, warn};

/// The runtime directory of `deploy/queen.service`. It exists while the service runs.
const RUNTIME_DIR: &str = "/run/queen";
const SETTINGS_FILE: &str = "settings";

/// Tells the supervisor that the start has succeeded. It may be called again.
pub(crate) fn report_ready(settings: &Settings, environment: &Environment) {
    if let Some(file) = settings_file()
        && let Err(error) = std::fs::write(&file, show::effective(settings, environment))
    {
        warn!("cannot write the settings to {}: {error}", file.display());
    }
    if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
        warn!("cannot report readiness to NOTIFY_SOCKET: {error}");
    }
}

fn settings_file() -> Option<PathBuf> {
    let dirs = std::env::var_os("RUNTIME_DIRECTORY")?;
    // A node that another service has started inherits that service's directory.
    let is_own =
        |dir: &PathBuf| dir.file_name().is_some_and(|it| it.to_string_lossy().starts_with("queen"));
    Some(std::env::split_paths(&dirs).find(is_own)?.join(SETTINGS_FILE))
}

/// A note for `queen config` beside a running service, whose settings it does not show.
pub(crate) fn note_other_settings() {
    if Path::new(RUNTIME_DIR).exists() {
        queen_cli::note(&format!(
            "these are the settings of this command: for those of the running service, run \
             `sudo cat {RUNTIME_DIR}/{SETTINGS_FILE}`"
        ));
    }
}

type Action = Box<dyn Fn() + Send>;

/// The actions of SIGHUP.
#[derive(Clone, Default)]
pub(crate) struct Reloads(Arc<Mutex<Vec<Action>>>);

impl Reloads {
    /// Handles SIGHUP from now on, unless the process belongs to a terminal. There the signal
    /// keeps its inherited effect: it ends the node, or is ignored under `nohup`.
    pub(crate) fn on_hangup(runtime: &Runtime) -> io::Result<Self> {
        let reloads = Self::default();
        if File::open("/dev/tty").is_ok() || io::stderr().is_terminal() {
            return Ok(reloads);
        }
        let mut hangups = runtime.block_on(async { signal(SignalKind::hangup()) })?;
        let shared = reloads.clone();
        runtime.spawn(async move {
            while hangups.recv().await.is_some() {
                info!(
                    "received SIGHUP: reloading the certificates, secrets and revocations; other \
                     settings need a restart"
                );
                let shared = shared.clone();
                let reload = move || shared.actions().iter().for_each(|action| action());
                if let Err(error) = tokio::task::spawn_blocking(reload).await {
                    warn!(%error, "the reload did not finish");
                }
            }
        });
        Ok(reloads)
    }

    /// Adds an action, which may block and logs its own failures.
    pub(crate) fn add(&self, action: impl Fn() + Send + 'static) {
        self.actions().push(Box::new(action));
    }

    fn actions(&self) -> MutexGuard<'_, Vec<Action>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
