//! Locks and semaphores. Each acquisition has its own owner, so a repeated request gets the same permit.

mod acquisition;

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{OwnedMutexGuard, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::client::Client;
use crate::clock::{self, Moment};
use crate::connection::Backoff;
use crate::error::Error;
use crate::transport::Request;
use crate::worker::locks::CURRENT_JOB;
use crate::{lock, new_id};

const ATTEMPT_MIN: Duration = Duration::from_millis(500);
/// Tokio's timers stand still during a suspend, so the clock is read at least this often.
const TICK: Duration = Duration::from_millis(250);

/// The broker's locks.
#[derive(Clone, Copy, Debug)]
pub struct Locks<'a>(&'a Client);

/// A held lock, or one permit of a semaphore. It expires unless it is renewed, and dropping it does not release it.
#[derive(Debug)]
#[must_use]
pub struct Lock {
    held: Arc<Held>,
    /// The task that renews it. Dropping the set ends the task.
    renewals: JoinSet<()>,
}

/// What a lock shares with the task that renews it, and with the transactions that it guards.
#[derive(Debug)]
pub(crate) struct Held {
    client: Client,
    name: String,
    owner: String,
    ttl: Duration,
    permit: Mutex<Permit>,
    /// When the holder must consider the lock lost.
    lost_at: watch::Sender<Moment>,
    /// A renewal changes the token, so it overlaps nothing that sends the token.
    turn: Arc<tokio::sync::Mutex<()>>,
    /// The job whose handler took it was cancelled. A late renewal must not undo that.
    is_abandoned: AtomicBool,
    deferred: Mutex<Weak<DeferredRelease>>,
}

/// Shared by the unsettled jobs that a lock guards. It has the lock once the holder has let it go.
#[derive(Debug, Default)]
pub(crate) struct DeferredRelease(Mutex<Option<Lock>>);

impl DeferredRelease {
    /// The last owner carries out the release.
    pub(crate) async fn finish(self: Arc<Self>) -> Result<(), Error> {
        match Arc::into_inner(self).and_then(|last| lock(&last.0).take()) {
            Some(released) => released.release_now().await,
            None => Ok(()),
        }
    }
}

// A panic cannot leave it half changed, and `Transaction` has both traits.
impl UnwindSafe for Held {}
impl RefUnwindSafe for Held {}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Permit {
    #[serde(alias = "acquired", alias = "renewed")]
    is_granted: bool,
    slot: u64,
    token: u64,
    guard: Value,
}

impl Permit {
    fn release(&self, name: &str) -> Request {
        request(json!({"op": "release", "name": name, "slot": self.slot, "token": self.token}))
    }
}

#[derive(Deserialize)]
struct Response {
    results: [Permit; 1],
}

impl Client {
    /// Locks and semaphores.
    pub fn locks(&self) -> Locks<'_> {
        Locks(self)
    }
}

impl Locks<'_> {
    /// Takes a lock for `ttl`. Returns `None` at once if it is held.
    ///
    /// If the future is dropped, a lock that is granted later is released in the background.
    ///
    /// A job that another lock guards may ask repeatedly for at most `ttl`. The call then fails with
    /// the code `lock_wait`. Pass that on, and the job is retried without counting a failure or a
    /// delivery. That time doubles whenever it happens.
    pub async fn acquire(self, name: &str, ttl: Duration) -> Result<Option<Lock>, Error> {
        self.acquire_permit(name, 1, ttl).await
    }

    /// Takes one of a semaphore's `limit` permits. Returns `None` at once if all are held.
    pub async fn acquire_permit(
        self,
        name: &str,
        limit: u32,
        ttl: Duration,
    ) -> Result<Option<Lock>, Error> {
        let (owner, seconds, sent) = (new_id(), clock::seconds(ttl), Moment::now());
        let operation = json!({
            "op": "acquire", "name": name, "owner": owner, "ttlSeconds": seconds, "limit": limit,
        });
        // A lock for the cleanup after a cancellation is not tied to the job.
        let job = CURRENT_JOB.try_with(Clone::clone).ok().filter(|job| !job.is_cancelled());
        let permit = acquisition::send(&self.0.connection, name, request(operation)).await?;
        let ttl = Duration::from_secs(seconds);
        let held = permit.is_granted.then(|| Held {
            client: self.0.clone(),
            name: name.to_owned(),
            owner,
            ttl,
            permit: Mutex::new(permit),
            lost_at: watch::Sender::new(lost_at(sent, ttl)),
            turn: Arc::default(),
            is_abandoned: AtomicBool::new(false),
            deferred: Mutex::default(),
        });
        let Some(held) = held.map(Arc::new) else {
            return job.map_or(Ok(None), |job| job.note_refused_lock(name, ttl).map(|()| None));
        };
        if let Some(job) = job {
            job.note_granted_lock(name);
            job.adopt(&held, &self.0.connection.background()?);
        }
        Ok(Some(Lock { held, renewals: JoinSet::new() }))
    }
}

impl Lock {
    /// The fencing token, which increases with every grant and renewal.
    pub fn token(&self) -> u64 {
        lock(&self.held.permit).token
    }

    /// Restarts the TTL. Returns `false` if the lock was lost.
    pub async fn renew(&mut self) -> Result<bool, Error> {
        let (_turn, sent) = (self.held.turn.lock().await, Moment::now());
        let response = self.held.client.connection.call(&self.held.renewal()).await?;
        Ok(self.held.renewed(sent, response))
    }

    /// Renews the lock on a thread of the library, until it is released, dropped or [lost](Lock::lost).
    pub fn keep_renewed(&mut self) -> Result<(), Error> {
        if self.renewals.is_empty() {
            let background = self.held.client.connection.background()?;
            self.renewals.spawn_on(Arc::clone(&self.held).keep(), &background);
        }
        Ok(())
    }

    /// Resolves when a renewal has found the lock lost, or 80% of its TTL has passed without one.
    /// If a handler took the lock, that job's later cancellation counts as its loss too.
    pub async fn lost(&self) {
        let mut lost_at = self.held.lost_at.subscribe();
        loop {
            let left = lost_at.borrow_and_update().remaining();
            if left.is_zero() {
                return;
            }
            // Either way, the time is read again.
            drop(timeout(left.min(TICK), lost_at.changed()).await);
        }
    }

    /// Releases the lock, unless it was lost.
    ///
    /// If the lock guards a running job, it returns at once. The worker then releases the lock when
    /// that job has committed or failed.
    pub async fn release(self) -> Result<(), Error> {
        // Jobs that add the guard later do not delay the release further.
        let deferred = std::mem::take(&mut *lock(&self.held.deferred));
        let deferred = deferred.upgrade().unwrap_or_default();
        *lock(&deferred.0) = Some(self);
        deferred.finish().await
    }

    async fn release_now(mut self) -> Result<(), Error> {
        let _turn = self.held.turn.lock().await;
        self.renewals.abort_all();
        let request = lock(&self.held.permit).release(&self.held.name);
        self.held.client.connection.call::<Response>(&request).await.map(drop)
    }

    pub(crate) fn held(&self) -> &Arc<Held> {
        &self.held
    }

    pub(crate) fn is_kept(&self) -> bool {
        !self.renewals.is_empty()
    }
}

impl Held {
    pub(crate) fn defer_release(&self) -> Arc<DeferredRelease> {
        let mut shared = lock(&self.deferred);
        let deferred = shared.upgrade().unwrap_or_default();
        *shared = Arc::downgrade(&deferred);
        deferred
    }

    /// Ends the renewals and tells the holder, but does not release the lock.
    pub(crate) fn abandon(&self) {
        self.is_abandoned.store(true, SeqCst);
        self.lost_at.send_replace(Moment::PAST);
    }

    pub(crate) fn guard(&self) -> Value {
        lock(&self.permit).guard.clone()
    }

    /// Keeps the lock from being renewed.
    pub(crate) async fn turn(&self) -> OwnedMutexGuard<()> {
        Arc::clone(&self.turn).lock_owned().await
    }

    /// The limit for an attempt that has the turn. It leaves time for others before the lock is lost.
    pub(crate) fn attempt_max(&self) -> Duration {
        (self.ttl / 5).max(ATTEMPT_MIN)
    }

    fn renewal(&self) -> Request {
        let Permit { slot, token, .. } = &*lock(&self.permit);
        request(json!({
            "op": "renew", "name": self.name, "owner": self.owner, "ttlSeconds": self.ttl.as_secs(),
            "slot": slot, "token": token,
        }))
    }

    fn renewed(&self, sent: Moment, Response { results: [permit] }: Response) -> bool {
        let is_granted = permit.is_granted;
        if is_granted {
            *lock(&self.permit) = permit;
        }
        self.lost_at.send_modify(|time| {
            let is_live = is_granted && !self.is_abandoned.load(SeqCst);
            *time = if is_live { lost_at(sent, self.ttl) } else { Moment::PAST };
        });
        is_granted
    }

    async fn keep(self: Arc<Self>) {
        let (connection, mut backoff) = (&self.client.connection, Backoff::default());
        let limit = self.attempt_max().min(connection.options.timeout);
        loop {
            // A third of the TTL after the last renewal.
            let due = self.lost_at.borrow().minus(self.ttl.mul_f64(0.8 - 1.0 / 3.0));
            if !due.has_passed() {
                sleep(due.remaining().min(TICK)).await;
                continue;
            }
            let (turn, sent) = (self.turn.lock().await, Moment::now());
            if self.lost_at.borrow().has_passed() {
                return tracing::warn!("the lock {:?} is lost", self.name);
            }
            match connection.attempt(&self.renewal(), limit, |_| true).await {
                Ok(response) => (_, backoff) = (self.renewed(sent, response), Backoff::default()),
                Err(error) => {
                    drop(turn);
                    tracing::debug!("cannot renew the lock {:?}: {error}; retrying", self.name);
                    sleep(backoff.pause(connection, &error).clamp(self.ttl / 100, self.ttl / 10))
                        .await;
                }
            }
        }
    }
}

fn lost_at(sent: Moment, ttl: Duration) -> Moment {
    sent.plus(ttl.mul_f64(0.8))
}

fn request(operation: Value) -> Request {
    Request::post(&["locks"]).json(&Value::Array(vec![operation]))
}
