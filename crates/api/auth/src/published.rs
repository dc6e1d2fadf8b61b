//! Keys that an identity provider publishes, and the task that keeps them current.
//!
//! ```text
//!   requests --unknown key--> wanted round -> Keeper: one fetch at a time -> watched state -> all who wait
//!                                             also at start and every `refresh`
//! ```
//!
//! Fetches belong to the task and never to a request: a caller that leaves stops none. Tokens with invented key
//! ids or signatures cost one fetch per pause, whoever sends how many; the keys that are there stay until a fetch brings others.

use std::collections::HashSet;
use std::fmt;
use std::hash::BuildHasher;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use hyper::Uri;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::discovery::{self, DiscoveryError};
use crate::fetch::{FetchError, Fetcher, parse_url};
use crate::key_set::KeySet;
use crate::keys::PublicKey;
use crate::options::{AuthError, JwksOptions};
use crate::signing::SigningAlgorithm;

/// First wait after a failed fetch; it doubles up to the setting.
const RETRY_FIRST: Duration = Duration::from_secs(5);
/// How many absent key IDs are remembered.
const ABSENT_MAX: usize = 256;

/// What the task tells the requests.
#[derive(Clone, Debug, Default)]
struct State {
    keys: Arc<KeySet>,
    /// Fetches that have ended, well or not.
    rounds: u64,
    is_fetching: bool,
    /// When the last one began.
    began: Option<Instant>,
    /// When the last one began that a request asked for. A scheduled fetch does not delay the discovery of a new key.
    asked: Option<Instant>,
    /// Why the last one failed.
    failure: Option<String>,
}

impl State {
    fn may_fetch(&self, now: Instant, pause: Duration) -> bool {
        !self.is_fetching && self.asked.is_none_or(|asked| now.duration_since(asked) >= pause)
    }
}

/// The published keys as requests see them.
#[derive(Debug)]
pub(super) struct PublishedKeys {
    state: watch::Receiver<State>,
    wanted: Arc<watch::Sender<u64>>,
    pause: Duration,
    /// How long a request waits at most; longer than a fetch takes.
    wait_max: Duration,
    /// Hashes of the key IDs that a fetch has looked for in vain.
    absent: Mutex<HashSet<u64>>,
}

/// Keeps published keys current while [`Keeper::run`] runs.
#[must_use = "without it there are no keys"]
pub struct Keeper {
    fetcher: Fetcher,
    uri: Uri,
    /// Set if `uri` is this issuer's discovery document instead of a JWKS.
    issuer: Option<String>,
    options: JwksOptions,
    state: watch::Sender<State>,
    /// The number of rounds that some request waits for.
    wanted: Arc<watch::Sender<u64>>,
}

impl fmt::Debug for Keeper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keeper").field("options", &self.options).finish_non_exhaustive()
    }
}

/// Both sides of one document.
pub(super) fn open(
    options: JwksOptions,
    issuer: Option<String>,
) -> Result<(PublishedKeys, Keeper), AuthError> {
    let uri = parse_url(&options.url).map_err(AuthError::Url)?;
    let fetcher = Fetcher::new(&uri)?;
    let issuer =
        issuer.filter(|issuer| discovery::discovery_url(issuer).as_ref() == Some(&options.url));
    let (sender, state) = watch::channel(State::default());
    let wanted = Arc::new(watch::Sender::new(0));
    let keys = PublishedKeys {
        state,
        wanted: Arc::clone(&wanted),
        pause: options.unknown_key_pause,
        wait_max: options.timeout.saturating_mul(2),
        absent: Mutex::default(),
    };
    Ok((keys, Keeper { fetcher, uri, issuer, options, state: sender, wanted }))
}

impl PublishedKeys {
    /// The key of a token among those that are loaded.
    pub(super) fn known(
        &self,
        id: Option<&str>,
        algorithm: SigningAlgorithm,
    ) -> Option<Arc<PublicKey>> {
        self.state.borrow().keys.find(id, algorithm)
    }

    /// Fetches the keys for a token that `tried` does not verify, unless the rate limit forbids it. Returns whether a fetch
    /// that was asked for during this call has ended.
    pub(super) async fn refresh(
        &self,
        id: Option<&str>,
        algorithm: SigningAlgorithm,
        tried: Option<&Arc<PublicKey>>,
    ) -> bool {
        let has_changed = |keys: &KeySet| keys.find(id, algorithm).as_ref() != tried;
        let fetched = tokio::time::timeout(self.wait_max, self.fetch_unless(has_changed)).await;
        fetched.unwrap_or(false)
    }

    /// Whether a fetch has looked for this unknown key ID. `is_current` says that one has just done so.
    pub(super) fn is_absent(&self, id: Option<&str>, is_current: bool) -> bool {
        let is_proof = is_current && self.state.borrow().failure.is_none();
        let mut absent = self.absent.lock().unwrap_or_else(PoisonError::into_inner);
        let hash = absent.hasher().hash_one(id);
        if is_proof && absent.insert(hash) && absent.len() > ABSENT_MAX {
            absent.retain(|other| *other == hash);
        }
        absent.contains(&hash)
    }

    /// Why the loaded keys do not prove a token invalid, if they do not. `age_s` is the time since the token was issued.
    pub(super) fn unavailable(&self, age_s: Option<f64>, may_be_new: bool) -> Option<String> {
        let state = self.state.borrow();
        // `iat` is rounded down to a second.
        let is_newer = age_s
            .zip(state.began)
            .is_some_and(|(age_s, began)| age_s - 1.0 < began.elapsed().as_secs_f64());
        let cause = match &state.failure {
            Some(failure) => failure.as_str(),
            None if state.rounds == 0 => "the first JWKS request has not finished",
            None if state.keys.len() == 0 => "the JWKS contains no usable key",
            None if is_newer => {
                "the token is newer than the last JWKS request, and the next one is not due yet"
            }
            None if may_be_new => {
                "the last JWKS request did not have the token's key, and the next one is not due yet"
            }
            None => return None,
        };
        Some(cause.to_owned())
    }

    async fn fetch_unless(&self, is_enough: impl Fn(&KeySet) -> bool) -> bool {
        let mut state = self.state.clone();
        loop {
            let (rounds, is_asked) = {
                let now = state.borrow_and_update();
                let is_asked = now.may_fetch(Instant::now(), self.pause);
                if is_enough(&now.keys) || !(is_asked || now.is_fetching) {
                    return false;
                }
                (now.rounds, is_asked)
            };
            if is_asked {
                // Whoever has seen the same round asks for the same fetch.
                self.wanted.send_if_modified(|wanted| {
                    let is_first = *wanted <= rounds;
                    *wanted = (*wanted).max(rounds + 1);
                    is_first
                });
            }
            // Without its task nothing newer comes.
            let has_ended = state.wait_for(|now| now.rounds != rounds).await.is_ok();
            // A fetch that ran already may have begun before the key was there: then one more.
            if is_asked || !has_ended {
                return has_ended;
            }
        }
    }
}

impl Keeper {
    /// Fetches at once, every `refresh`, and when a request needs a key that is not there; never ends.
    pub async fn run(self) {
        let mut retry = RETRY_FIRST;
        loop {
            let (began, wanted) = (Instant::now(), *self.wanted.borrow());
            self.state.send_modify(|state| {
                state.is_fetching = true;
                state.began = Some(began);
                if wanted > state.rounds {
                    state.asked = Some(began);
                }
            });
            let timeout = self.options.timeout;
            let fetched = tokio::time::timeout(timeout, self.fetch()).await;
            let fetched = fetched.unwrap_or(Err(Failure::Slow(timeout)));
            let pause = match &fetched {
                Ok(_) => {
                    retry = RETRY_FIRST;
                    self.options.refresh
                }
                Err(error) => {
                    self.warn(error);
                    let pause = retry.min(self.options.refresh);
                    retry = retry.saturating_mul(2);
                    pause
                }
            };
            self.state.send_modify(|state| {
                state.is_fetching = false;
                state.rounds += 1;
                state.failure = fetched.as_ref().err().map(Failure::to_string);
                if let Ok(keys) = fetched {
                    replace(&mut state.keys, keys);
                }
            });
            self.until_due(pause).await;
        }
    }

    async fn fetch(&self) -> Result<KeySet, Failure> {
        let uri = match &self.issuer {
            Some(issuer) => {
                let document =
                    self.fetcher.get(&self.uri).await.map_err(Failure::FetchDiscovery)?;
                discovery::jwks_uri(issuer, &document)?
            }
            None => self.uri.clone(),
        };
        let document = self.fetcher.get(&uri).await?;
        Ok(KeySet::read(&document)?)
    }

    fn warn(&self, error: &Failure) {
        let url = &self.options.url;
        let known = self.state.borrow().keys.len();
        if known == 0 {
            warn!(url, %error, "cannot load the JWKS: tokens that need its keys get 503 until it loads");
        } else {
            warn!(url, %error, keys = known, "cannot refresh the JWKS: keeping the cached keys");
        }
    }

    /// Waits for the next regular fetch, or for a request that asks for one.
    async fn until_due(&self, pause: Duration) {
        let rounds = self.state.borrow().rounds;
        let mut wanted = self.wanted.subscribe();
        let asked = wanted.wait_for(|wanted| *wanted > rounds);
        // Asked or not, and the sender is this task's own: the next round is due.
        drop(tokio::time::timeout(pause, asked).await);
    }
}

fn replace(keys: &mut Arc<KeySet>, fetched: KeySet) {
    if **keys == fetched {
        return;
    }
    if fetched.len() == 0 {
        warn!("the JWKS contains no usable key");
    } else {
        info!(keys = fetched.len(), "the JWKS keys changed");
    }
    *keys = Arc::new(fetched);
}

/// Why there are no newer keys.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("the JWKS request failed: {0}")]
    Fetch(#[from] FetchError),
    #[error("the request for the discovery document failed: {0}")]
    FetchDiscovery(FetchError),
    #[error(transparent)]
    Discovery(#[from] DiscoveryError),
    #[error("no complete response within {} ms", .0.as_millis())]
    Slow(Duration),
    #[error("the response is not a valid JWKS: {0}")]
    Document(#[from] serde_json::Error),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_fetch_at_a_time_and_one_per_pause() {
        let (now, pause) = (Instant::now(), Duration::from_secs(5));
        let mut state = State::default();
        assert!(state.may_fetch(now, pause));
        state.asked = Some(now);
        state.is_fetching = true;
        assert!(!state.may_fetch(now + Duration::from_mins(1), pause));
        state.is_fetching = false;
        assert!(!state.may_fetch(now + Duration::from_millis(4999), pause));
        assert!(state.may_fetch(now + pause, pause));
    }
}
