//! Reads the Raft token files again at an interval and on SIGHUP, so that the token can be rotated
//! without a restart.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use anyhow::Context;
use queen_config::{NodeSettings, Replicator, Secret};
use queen_raft::Tokens;
use tracing::{info, warn};

use crate::service::Reloads;

/// A change counts once it is read twice, this long apart. An operator cannot replace two files at the same instant.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(1);

/// The token and the second accepted one, which may be empty.
type Pair = (String, String);

/// The node's tokens. They are reloaded until the sender is dropped.
///
/// # Errors
/// The thread cannot be started.
pub(super) fn start(
    settings: &NodeSettings,
    reloads: &Reloads,
) -> anyhow::Result<(Tokens, Arc<Sender<()>>)> {
    let (token, accept) = (settings.raft_token.clone(), settings.raft_token_accept.clone());
    let text = |secret: &Secret| secret.text().unwrap_or_default().to_owned();
    let active = (text(&token), text(&accept));
    let tokens = Tokens::new(&active.0, &active.1);
    let (keep, requests) = channel();
    let keep = Arc::new(keep);
    if settings.replicator != Replicator::Local && (token.is_reloadable() || accept.is_reloadable())
    {
        let reloader = Reloader { token, accept, tokens: tokens.clone(), active };
        let interval = Duration::from_millis(settings.tls_reload_ms);
        std::thread::Builder::new()
            .name("queen-tokens".to_owned())
            .spawn(move || reloader.run(interval, &requests))
            .context("cannot start the thread that reloads the Raft token")?;
        let sender = Arc::downgrade(&keep);
        reloads.add(move || {
            if let Some(sender) = sender.upgrade() {
                // The thread lives as long as the sender.
                sender.send(()).unwrap_or_default();
            }
        });
    }
    Ok((tokens, keep))
}

struct Reloader {
    token: Secret,
    accept: Secret,
    tokens: Tokens,
    active: Pair,
}

impl Reloader {
    fn run(mut self, interval: Duration, requests: &Receiver<()>) {
        let waited = |time| requests.recv_timeout(time) != Err(RecvTimeoutError::Disconnected);
        let mut handled = Ok(self.active.clone());
        while waited(interval) {
            let read = self.read();
            if read == handled || !waited(interval.min(SETTLE_TIME_MAX)) || self.read() != read {
                continue;
            }
            if let Err(error) = read.clone().and_then(|pair| self.apply(pair)) {
                warn!("cannot reload the Raft tokens, so the previous ones stay in use: {error}");
            }
            handled = read;
        }
    }

    fn read(&self) -> Result<Pair, String> {
        let read = |secret: &Secret| secret.reload().map_err(|error| format!("{error:#}"));
        Ok((read(&self.token)?, read(&self.accept)?))
    }

    fn apply(&mut self, pair: Pair) -> Result<(), String> {
        self.tokens.replace(&pair.0, &pair.1).map_err(|error| error.to_string())?;
        let change = |old: &str, new: &str| match new {
            "" => "none",
            _ if new == old => "unchanged",
            _ => "changed",
        };
        let (token, accept) = (change(&self.active.0, &pair.0), change(&self.active.1, &pair.1));
        info!(%token, %accept, "reloaded the Raft tokens");
        self.active = pair;
        Ok(())
    }
}
