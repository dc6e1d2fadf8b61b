//! Reads the Raft token files again at an interval and on SIGHUP, so that the token can be rotated
//! without a restart.

use queen_config::{Replicator, Secret, Settings};
use queen_raft::Tokens;
use tracing::info;

use crate::service::Reloads;
use crate::watched::{self, Watch, Watched};

/// The token and the second accepted one, which may be empty.
type Pair = (String, String);

/// The node's tokens. They are reloaded until the watch is dropped.
///
/// # Errors
/// The thread cannot be started.
pub(super) fn start(settings: &Settings, reloads: &Reloads) -> anyhow::Result<(Tokens, Watch)> {
    let (token, accept) = (settings.raft_token.clone(), settings.raft_token_accept.clone());
    let text = |secret: &Secret| secret.text().unwrap_or_default().to_owned();
    let active = (text(&token), text(&accept));
    let tokens = Tokens::new(&active.0, &active.1);
    let tokens = if settings.raft_token_optional { tokens.optional() } else { tokens };
    if settings.replicator == Replicator::Local
        || !(token.is_reloadable() || accept.is_reloadable())
    {
        return Ok((tokens, None));
    }
    let reloader = Reloader { token, accept, tokens: tokens.clone(), active: active.clone() };
    Ok((tokens, watched::start(reloader, active, settings, reloads)?))
}

struct Reloader {
    token: Secret,
    accept: Secret,
    tokens: Tokens,
    active: Pair,
}

impl Watched for Reloader {
    const NAME: &str = "the Raft tokens";
    type Content = Pair;

    fn read(&self) -> anyhow::Result<Pair> {
        Ok((self.token.reload()?, self.accept.reload()?))
    }

    fn apply(&mut self, pair: Pair) -> anyhow::Result<()> {
        self.tokens.replace(&pair.0, &pair.1)?;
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
