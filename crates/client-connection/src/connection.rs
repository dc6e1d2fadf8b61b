//! Chooses the URL of each attempt, and repeats requests after transient failures.

mod contact;
mod leader;
mod node;
mod probe;
#[cfg(test)]
mod tests;
pub mod version;

use std::collections::BTreeSet;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{sleep, timeout};

use crate::background::Background;
use crate::clock::Moment;
use crate::error::{Error, ErrorKind};
use crate::lock;
use crate::token::{Callback, Tokens};
use crate::transport::{Attempt, Reported, Request, Transport};

/// The first pause after all URLs have failed.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The limits for a `Retry-After`, which may come from any proxy.
pub const RETRY_AFTER_MIN: Duration = Duration::from_millis(100);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);
/// The timeout of an attempt that starts just before its call's deadline. With less, a healthy node would seem to fail.
const LAST_ATTEMPT: Duration = Duration::from_secs(1);
/// The most attempts at once of the calls that each running job can make, such as a checkpoint.
pub const TURNS: usize = 128;

/// How a [`Connection`] authenticates, waits and repeats.
#[derive(Clone)]
pub struct Options {
    /// Called for the first request, and again after a 401.
    pub token: Option<Callback>,
    /// The limit for one attempt.
    pub timeout: Duration,
    /// How long a call is repeated.
    pub deadline: Duration,
    /// The longest pause after all URLs have failed.
    pub max_pause: Duration,
    /// Whether concurrent calls share requests.
    pub shares_requests: bool,
}

/// The URLs of one broker or cluster, and what the client has learned about their nodes.
pub struct Connection {
    this: Weak<Self>,
    options: Options,
    urls: Vec<String>,
    transport: Box<dyn Transport>,
    tokens: Tokens,
    route: Mutex<Route>,
    /// For each URL, ends its attempts when a probe has found a better node.
    departures: Vec<Notify>,
    background: Background,
    /// The highest cluster version that has been seen.
    cluster_version: AtomicU64,
    turns: Semaphore,
}

struct Route {
    /// The index of the URL in use.
    current: usize,
    /// When the `Retry-After` of each URL ends.
    open_at: Vec<Moment>,
    /// The earliest time of the next search for the leader.
    search_at: Moment,
    /// The earliest time of the next probe.
    probe_at: Moment,
    nodes: Vec<node::Node>,
    /// How often a failure has moved the client since its last success.
    failures: usize,
}

impl Route {
    fn wait_for(&self, index: usize) -> Duration {
        self.open_at.get(index).map(|time| time.remaining()).unwrap_or_default()
    }

    fn is_avoided(&self, index: usize) -> bool {
        self.nodes.get(index).is_some_and(|node| node.contact.is_avoided(Moment::now()))
    }

    fn hear(&mut self, index: usize) {
        if let Some(node) = self.nodes.get_mut(index) {
            node.contact.hear(Moment::now());
        }
    }

    fn record_failure(&mut self, index: usize, error: &Error) {
        if let (Some(time), Some(wait)) = (self.open_at.get_mut(index), error.node_pause()) {
            *time = Moment::now().plus(wait.clamp(RETRY_AFTER_MIN, RETRY_AFTER_MAX)).max(*time);
        }
        // Requests that fail together move on by one URL, not by one each.
        if index == self.current && error.status != Some(429) {
            self.move_on();
        }
    }

    fn move_on(&mut self) {
        let count = self.open_at.len();
        self.failures = self.failures.saturating_add(1);
        let has_untried = self.failures < (0..count).filter(|&it| !self.is_avoided(it)).count();
        let following = (1..=count).map(|step| (self.current + step) % count);
        let cost = |&other: &usize| (has_untried && self.is_avoided(other), self.wait_for(other));
        self.current = following.min_by_key(cost).unwrap_or(self.current);
    }
}

/// What an attempt may do to the client's choice of a URL.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// A transient failure moves the client.
    Normal,
    /// Its call's deadline has shortened it, so a timeout only starts a probe.
    Shortened,
    /// Like `Shortened`, and no response moves or pauses the client either.
    Aside,
    /// Its caller has chosen the timeout, so it is never overdue, and no probe ends it. It goes
    /// to a node of any release.
    Unwatched,
}

impl Connection {
    /// It sends nothing before its first call.
    pub fn new(
        mut urls: Vec<String>,
        options: Options,
        transport: Box<dyn Transport>,
    ) -> Result<Arc<Self>, Error> {
        if urls.is_empty() || !urls.iter().all(|url| is_base_url(url)) {
            return Err(Error::invalid(
                "give at least one http or https URL, each without a user name or a query",
            ));
        }
        for url in &mut urls {
            url.truncate(url.trim_end_matches('/').len());
        }
        let open_at = vec![Moment::PAST; urls.len()];
        let nodes = urls.iter().map(|_| node::Node::default()).collect();
        let departures = urls.iter().map(|_| Notify::new()).collect();
        let route = Mutex::new(Route {
            current: 0,
            open_at,
            search_at: Moment::PAST,
            probe_at: Moment::PAST,
            nodes,
            failures: 0,
        });
        let (tokens, background, cluster_version) = Default::default();
        Ok(Arc::new_cyclic(|this| {
            let this = this.clone();
            Self {
                this,
                options,
                urls,
                transport,
                tokens,
                route,
                departures,
                background,
                cluster_version,
                turns: Semaphore::new(TURNS),
            }
        }))
    }

    /// The deadline of a call that begins now.
    pub fn deadline(&self) -> Moment {
        Moment::now().plus(self.options.deadline)
    }

    /// The URL of the next attempt.
    pub fn current_url(&self) -> &str {
        self.urls.get(lock(&self.route).current).map_or("", String::as_str)
    }

    /// The runtime on which workers pop, renew and acknowledge. The first call starts it.
    pub fn background(&self) -> Result<Handle, Error> {
        self.background.handle()
    }

    /// What remains of the current URL's `Retry-After`.
    fn closed_for(&self) -> Duration {
        let route = lock(&self.route);
        route.wait_for(route.current)
    }

    /// Waits for the end of the current URL's `Retry-After`.
    pub async fn ready(&self) {
        while let wait = self.closed_for()
            && !wait.is_zero()
        {
            sleep(wait).await;
        }
    }

    /// As [`Connection::call_until`], with the deadline of a call that begins now.
    pub async fn call<T: DeserializeOwned>(&self, request: &Request) -> Result<T, Error> {
        self.call_until(self.deadline(), request, |_| true).await
    }

    /// Repeats a request until it succeeds, is refused for good, or the deadline has passed.
    pub async fn call_until<T: DeserializeOwned>(
        &self,
        deadline: Moment,
        request: &Request,
        is_expected: impl Fn(&T) -> bool,
    ) -> Result<T, Error> {
        self.call_while(deadline, request, is_expected, || true).await
    }

    /// As [`Connection::call_until`]. While no attempt may have taken effect, it also ends with a transient error if the
    /// request is no longer wanted.
    pub async fn call_while<T: DeserializeOwned>(
        &self,
        deadline: Moment,
        request: &Request,
        is_expected: impl Fn(&T) -> bool,
        is_wanted: impl Fn() -> bool,
    ) -> Result<T, Error> {
        self.call_watched(deadline, request, is_expected, is_wanted, |_, _| true).await
    }

    /// As [`Connection::call_while`], for a request that others wait for. It ends where it would
    /// pause, and its caller arranges the repetition (rule R14). `on_failure` gets the error of each
    /// attempt, and can end the call.
    pub async fn call_shared<T: DeserializeOwned>(
        &self,
        deadline: Moment,
        request: &Request,
        is_expected: impl Fn(&T) -> bool,
        is_wanted: impl Fn() -> bool,
        on_failure: impl Fn(&Error) -> bool,
    ) -> Result<T, Error> {
        // Without batching, requests have no limit, so none waits for this one.
        let may_pause = !self.options.shares_requests;
        let goes_on =
            |error: &Error, is_round_over: bool| on_failure(error) && (may_pause || !is_round_over);
        self.call_watched(deadline, request, is_expected, is_wanted, goes_on).await
    }

    /// The pause after this one, before jitter. The first follows a pause of zero.
    pub fn longer(&self, pause: Duration) -> Duration {
        pause.saturating_mul(2).min(self.options.max_pause).max(PAUSE_MIN)
    }

    /// After each failed attempt, `goes_on` gets the error with which the call would end, and
    /// whether it has no other URL to try at once. It can end the call.
    async fn call_watched<T: DeserializeOwned>(
        &self,
        deadline: Moment,
        request: &Request,
        is_expected: impl Fn(&T) -> bool,
        is_wanted: impl Fn() -> bool,
        goes_on: impl Fn(&Error, bool) -> bool,
    ) -> Result<T, Error> {
        let (mut backoff, mut failed_urls) = (Backoff::default(), BTreeSet::new());
        let mut last = not_sent();
        // While the client stays at the first of these URLs, this call uses the second.
        let mut detour: Option<(usize, usize)> = None;
        while timeout(deadline.remaining(), self.ready()).await.is_ok() && !deadline.has_passed() {
            let turn = if request.takes_turns {
                let Ok(turn) = timeout(deadline.remaining(), self.turns.acquire()).await else {
                    break;
                };
                turn.ok()
            } else {
                None
            };
            let next_url = || match (lock(&self.route).current, detour) {
                (current, Some((avoided, other))) if current == avoided => other,
                (current, _) => current,
            };
            let limit = self.attempt_limit(deadline, next_url(), &failed_urls);
            let mode = if limit < self.options.timeout { Mode::Shortened } else { Mode::Normal };
            let (mut chosen, mut is_withdrawn) = (None, false);
            let choose = || {
                is_withdrawn = !last.may_have_taken_effect && !is_wanted();
                chosen = (!is_withdrawn).then(next_url);
                chosen
            };
            let read = |body: Vec<u8>| parse(&body, &is_expected);
            let error = match self.exchange(choose, (request, limit, mode), read).await {
                Ok(response) => return Ok(response),
                Err(_) if is_withdrawn => break,
                Err(error) => error,
            };
            drop(turn);
            failed_urls.extend(chosen);
            detour = chosen.and_then(|failed| self.detour_after(failed, &error, detour));
            let may_have_taken_effect = error.may_have_taken_effect || last.may_have_taken_effect;
            last = Error { may_have_taken_effect, ..error };
            let is_final =
                !last.is_transient() || (may_have_taken_effect && !request.is_repeatable);
            let pause = backoff.pause(self, &last);
            let is_round_over = !pause.is_zero()
                || failed_urls.len() == self.urls.len()
                || !self.closed_for().is_zero();
            if !goes_on(&last, is_round_over) || is_final {
                break;
            }
            tracing::debug!("{last}; retrying");
            sleep(pause.min(deadline.remaining())).await;
        }
        Err(last)
    }

    /// Takes one call to the next URL after a failure that has not moved the client.
    fn detour_after(
        &self,
        failed: usize,
        error: &Error,
        earlier: Option<(usize, usize)>,
    ) -> Option<(usize, usize)> {
        let route = lock(&self.route);
        let is_cut_short = failed == route.current && error.status.is_none();
        let goes_on = is_cut_short || earlier == Some((route.current, failed));
        let mut following = (failed + 1..self.urls.len()).chain(0..failed);
        let next = following.find(|&it| route.wait_for(it).is_zero() && !route.is_avoided(it));
        next.filter(|&next| goes_on && next != route.current).map(|next| (route.current, next))
    }

    /// Leaves an equal share of the remaining time to each URL that the call has yet to try, in case this one hangs.
    fn attempt_limit(&self, deadline: Moment, index: usize, tried: &BTreeSet<usize>) -> Duration {
        let is_again = tried.contains(&index);
        let shares = self.urls.len() - tried.len() + usize::from(is_again);
        let share = deadline.remaining().max(LAST_ATTEMPT) / shares.try_into().unwrap_or(u32::MAX);
        self.options.timeout.min(share.max(deadline.remaining().min(LAST_ATTEMPT)))
    }

    /// Sends a request to the current URL: once, or again with a new token. An empty body is read as `null`.
    pub async fn attempt<T: DeserializeOwned>(
        &self,
        request: &Request,
        timeout: Duration,
        is_expected: impl Fn(&T) -> bool,
    ) -> Result<T, Error> {
        let current = || Some(lock(&self.route).current);
        self.exchange(current, (request, timeout, Mode::Normal), |body| parse(&body, &is_expected))
            .await
    }

    /// As [`Connection::attempt`], for a request whose refusal must not delay the others.
    pub async fn attempt_aside<T: DeserializeOwned>(
        &self,
        request: &Request,
        timeout: Duration,
    ) -> Result<T, Error> {
        let current = || Some(lock(&self.route).current);
        self.exchange(current, (request, timeout, Mode::Aside), |body| parse(&body, |_| true)).await
    }

    /// Tries the URLs in turn from the current one, each at most once. Avoided ones come last.
    pub async fn try_each_url(
        &self,
        request: &Request,
        timeout: Duration,
    ) -> Result<Vec<u8>, Error> {
        let (avoided, usable): (Vec<_>, Vec<_>) = {
            let route = lock(&self.route);
            let order = (route.current..self.urls.len()).chain(0..route.current);
            order.partition(|&index| index != route.current && route.is_avoided(index))
        };
        let mut failed: Option<Error> = None;
        for index in usable.into_iter().chain(avoided) {
            let attempt = (request, timeout, Mode::Unwatched);
            let error = match self.exchange(|| Some(index), attempt, Ok).await {
                Ok(body) => {
                    lock(&self.route).current = index;
                    return Ok(body);
                }
                Err(error) => error,
            };
            let moves_on = error.is_transient()
                && error.status != Some(429)
                && (request.is_repeatable || !error.may_have_taken_effect);
            failed = Some(match failed {
                Some(earlier) => error.after(earlier),
                None => error,
            });
            if !moves_on {
                break;
            }
        }
        Err(failed.unwrap_or_else(not_sent))
    }

    /// `choose` gives the index of the URL, once the token is there, or `None` to send nothing.
    async fn exchange<T>(
        &self,
        mut choose: impl FnMut() -> Option<usize>,
        (request, timeout, mode): (&Request, Duration, Mode),
        read: impl Fn(Vec<u8>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let timeout = request.timeout_max.map_or(timeout, |most| most.min(timeout));
        let calls_before = self.tokens.calls();
        let needs_check = |index| {
            mode != Mode::Unwatched
                && request.path != ["health"]
                && self.needs_check(index, request.version_check)
        };
        // The node whose version this attempt has checked, and when the time of both requests ends.
        let mut checked: Option<(usize, Moment)> = None;
        loop {
            let token = match &self.options.token {
                Some(callback) => Some(self.tokens.get(callback, timeout).await?),
                None => None,
            };
            let index = choose().ok_or_else(not_sent)?;
            let url = self.urls.get(index).map_or("", String::as_str);
            let text = token.as_ref().map(|token| &*token.text);
            let reported = Reported::default();
            let rest = checked.take().filter(|(at, _)| *at == index).map(|(_, end)| end);
            let timeout = rest.map_or(timeout, |end| end.remaining().max(timeout / 10));
            let attempt = Attempt { url, token: text, request, timeout, reported: &reported };
            let timeout_at = Moment::now().plus(timeout);
            let body = if rest.is_none() && needs_check(index) {
                match Box::pin(self.check_version(index, attempt, mode)).await {
                    // The request may have been withdrawn meanwhile.
                    Ok(()) => {
                        checked = Some((index, timeout_at));
                        continue;
                    }
                    Err(error) => Err(error),
                }
            } else {
                self.send_watched(index, attempt, mode).await
            };
            if reported.is_forwarded.into_inner() {
                self.look_for_leader();
            }
            let error = match body.and_then(&read) {
                Ok(response) => {
                    lock(&self.route).failures = 0;
                    if rest.is_some() {
                        // The node is up, so no outage has kept `/health` from showing a version.
                        self.record_check(index, request.version_check);
                    }
                    return Ok(response);
                }
                Err(error) => error,
            };
            if let Some(token) = token.filter(|_| error.status == Some(401)) {
                self.tokens.reject(&token);
                if token.number <= calls_before && error.is_from_broker {
                    continue;
                }
            }
            let is_timeout = error.status.is_none() && timeout_at.has_passed();
            if is_timeout && matches!(mode, Mode::Shortened | Mode::Aside) {
                self.suspect(index);
            } else if error.is_transient() && (mode != Mode::Aside || error.status.is_none()) {
                lock(&self.route).record_failure(index, &error);
            }
            return Err(error);
        }
    }
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}

/// The pauses between the attempts of one call.
#[derive(Default)]
pub struct Backoff {
    failures: usize,
    pause: Duration,
}

impl Backoff {
    /// Zero if another URL is left to try, or if [`Connection::ready`] does the waiting.
    pub fn pause(&mut self, connection: &Connection, error: &Error) -> Duration {
        if error.node_pause().is_some() {
            return Duration::ZERO;
        }
        self.failures += 1;
        if error.status != Some(429) && !self.failures.is_multiple_of(connection.urls.len()) {
            return Duration::ZERO;
        }
        self.pause = connection.longer(self.pause);
        crate::clock::jittered(self.pause)
    }
}

/// The error of a call that never got its turn.
pub fn not_sent() -> Error {
    Error::new(ErrorKind::Unavailable, "not sent: the call's deadline passed while it waited")
}

fn is_base_url(url: &str) -> bool {
    let Some((scheme, rest)) = url.split_once("://") else { return false };
    let host = rest.split('/').next().unwrap_or_default();
    matches!(&*scheme.to_ascii_lowercase(), "http" | "https")
        && !(host.is_empty() || host.contains('@') || rest.contains(['?', '#']))
}

fn parse<T: DeserializeOwned>(body: &[u8], is_expected: impl Fn(&T) -> bool) -> Result<T, Error> {
    let reason = match serde_json::from_slice(if body.is_empty() { b"null" } else { body }) {
        Ok(response) if is_expected(&response) => return Ok(response),
        Ok(_) => "it does not match the request".to_owned(),
        Err(error) => error.to_string(),
    };
    let message = format!("unexpected response, which may be from a proxy: {reason}");
    Err(Error::from_status(200, None, false, message))
}
