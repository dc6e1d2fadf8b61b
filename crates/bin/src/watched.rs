//! Reads files again at an interval and on SIGHUP, so that a secret changes without a restart.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use anyhow::Context;
use queen_config::Settings;
use tracing::warn;

use crate::service::Reloads;

/// A change counts once it is read twice, this long apart. An operator cannot replace two files at
/// the same instant.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(1);

/// Files that belong together.
pub(crate) trait Watched: Send + 'static {
    /// For the log.
    const NAME: &str;
    type Content: Clone + PartialEq + Send;

    fn read(&self) -> anyhow::Result<Self::Content>;

    /// Changes nothing if it fails.
    fn apply(&mut self, content: Self::Content) -> anyhow::Result<()>;

    /// A change could not be read or applied.
    fn on_failure(&self) {}
}

/// The files are watched until this is dropped.
pub(crate) type Watch = Option<Arc<Sender<()>>>;

/// `active` is the content that is in use.
pub(crate) fn start<W: Watched>(
    files: W,
    active: W::Content,
    settings: &Settings,
    reloads: &Reloads,
) -> anyhow::Result<Watch> {
    let (keep, requests) = channel();
    let (keep, interval) = (Arc::new(keep), Duration::from_millis(settings.tls_reload_ms));
    std::thread::Builder::new()
        .name("queen-tokens".to_owned())
        .spawn(move || run(files, active, interval, &requests))
        .with_context(|| format!("cannot start the thread that reloads {}", W::NAME))?;
    let sender = Arc::downgrade(&keep);
    reloads.add(move || {
        if let Some(sender) = sender.upgrade() {
            // The thread lives as long as the sender.
            sender.send(()).unwrap_or_default();
        }
    });
    Ok(Some(keep))
}

fn run<W: Watched>(mut files: W, active: W::Content, interval: Duration, requests: &Receiver<()>) {
    let waited = |time| requests.recv_timeout(time) != Err(RecvTimeoutError::Disconnected);
    let text = |error: anyhow::Error| format!("{error:#}");
    let mut handled = Ok(active);
    while waited(interval) {
        let read = files.read().map_err(text);
        if read == handled
            || !waited(interval.min(SETTLE_TIME_MAX))
            || files.read().map_err(text) != read
        {
            continue;
        }
        if let Err(error) = read.clone().and_then(|content| files.apply(content).map_err(text)) {
            files.on_failure();
            warn!("cannot reload {}, so the previous ones stay in use: {error}", W::NAME);
        }
        handled = read;
    }
}
