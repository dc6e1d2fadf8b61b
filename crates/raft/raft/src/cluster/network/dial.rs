//! Opens connections to members, and keeps idle ones so that an election does not have to wait for a connect.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use queen_model::FLOOR_VERSION;
use tokio::sync::{Semaphore, oneshot};

use super::connection::{Connection, Remote};
use super::handshake::{Greeted, Handshake};
use super::{CallFailed, Caller};
use crate::cluster::auth::Token;
use crate::cluster::identity::{NotWelcome, Welcome};
use crate::cluster::runtime::{blocking, spawn};

/// Idle connections kept per member.
const IDLE_COUNT_MAX: usize = 2;
/// A connection unused for longer is closed: the peer may have lost power without closing it.
const IDLE_TIME_MAX: Duration = Duration::from_secs(5);
/// Connection attempts in progress per member. They outlive their requests, so retries would otherwise pile them up.
const DIALS_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Pool {
    /// Idle connections with their member's id and address, oldest first.
    idle: Mutex<Vec<(u64, String, Connection)>>,
    /// Permits for connection attempts, by member.
    dials: Mutex<BTreeMap<u64, Arc<Semaphore>>>,
}

/// A connection attempt that runs in the background.
pub(super) type Dialing = oneshot::Receiver<Result<Connection, CallFailed>>;

impl Caller {
    /// Whether the member's process appears to be gone: its host refuses a connection, or a proxy in front of it closes
    /// the connection without a response. A timeout, a refusal or a TLS error is no such evidence.
    pub(crate) async fn is_down(&self, target: u64, address: &str) -> bool {
        use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, UnexpectedEof};
        let Err(CallFailed::Unreachable { error, .. }) = self.dial(target, address).await else {
            return false;
        };
        matches!(error.kind(), ConnectionRefused | ConnectionReset | UnexpectedEof | BrokenPipe)
    }

    /// Takes an idle connection whose greeting still holds under the current membership.
    pub(super) fn take_idle(&self, target: u64, address: &str) -> Option<Connection> {
        let expected = self.identity.disk_of(target);
        let mut pool = self.pool.idle.lock();
        pool.retain_mut(|(node, at, idle)| {
            let is_outdated = !idle.has_current_token()
                || *node == target && (at != address || idle.remote.expected != expected);
            !is_outdated && idle.idle_for() < IDLE_TIME_MAX && idle.discard_late_responses()
        });
        let oldest =
            pool.iter().position(|(node, _, idle)| *node == target && idle.in_flight().0 == 0)?;
        Some(pool.remove(oldest).2)
    }

    pub(super) fn keep_idle(&self, target: u64, address: String, connection: Connection) {
        if !connection.is_worth_keeping() {
            return;
        }
        let mut pool = self.pool.idle.lock();
        if pool.iter().filter(|(node, ..)| *node == target).count() >= IDLE_COUNT_MAX
            && let Some(oldest) = pool.iter().position(|(node, ..)| *node == target)
        {
            pool.remove(oldest);
        }
        pool.push((target, address, connection));
    }

    /// Starts connecting. If nobody waits for the result any more, the connection is kept for the next request (T3).
    pub(super) fn start_dial(&self, target: u64, address: String) -> Dialing {
        let (caller, (mut done, dialing)) = (self.clone(), oneshot::channel());
        let new_permits = || Arc::new(Semaphore::new(DIALS_MAX));
        let permits = self.pool.dials.lock().entry(target).or_insert_with(new_permits).clone();
        spawn(async move {
            let _permit = tokio::select! {
                biased;
                permit = permits.acquire() => permit,
                () = done.closed() => return,
            };
            if let Err(Ok(unclaimed)) = done.send(caller.dial(target, &address).await) {
                caller.keep_idle(target, address, unclaimed);
            }
        });
        dialing
    }

    /// Connects and exchanges greetings. Logs when a member becomes unreachable, and when it is back.
    pub(super) async fn dial(&self, target: u64, address: &str) -> Result<Connection, CallFailed> {
        let greeted = self.greet(target, address.to_owned()).await;
        greeted.inspect(|_| self.reached(target)).inspect_err(|failed| self.missed(failed, target))
    }

    async fn greet(&self, target: u64, address: String) -> Result<Connection, CallFailed> {
        let mut token = self.tokens.current();
        let handshake = Handshake { caller: self, target, address: &address, token: &token };
        let mut greeted = handshake.run().await;
        if matches!(greeted, Err(CallFailed::Refused { .. }))
            && let Some(none) = self.tokens.find(Token::is_empty).filter(|_| !token.is_empty())
        {
            token = none;
            let handshake = Handshake { caller: self, target, address: &address, token: &token };
            greeted = handshake.run().await;
        }
        let Greeted { link, meter, greeting, welcome } = greeted?;
        if let Welcome::Known { catalogue, now, .. } = welcome
            && catalogue < FLOOR_VERSION
        {
            let reason = self.store.floor.reject(target, Some(now.boot));
            return Err(CallFailed::NotWelcome { target, address, reason });
        }
        // A start that is seen first is written down.
        let identity = self.identity.clone();
        let taken = blocking(move || identity.welcomed(target, welcome)).await;
        match taken.unwrap_or_else(|error| Err(NotWelcome::Refused(error.to_string()))) {
            Ok(disk) => Ok(Connection::new(
                (token.guard(link), meter),
                Remote { disk, expected: greeting.means },
                token,
            )),
            Err(NotWelcome::Unnamed) => Err(CallFailed::Unnamed { target }),
            Err(NotWelcome::Refused(reason)) => {
                Err(CallFailed::NotWelcome { target, address, reason })
            }
        }
    }
}
