//! Workers that want one lock, and write under its token for longer than it is theirs.

use std::time::Duration;

use queen_broker::api::{KvOp, KvOutcome, KvResult};
use tokio::time::sleep;

use super::Client;
use crate::client::keys;

/// The locks: the two slots of a semaphore.
const LOCKS: [&str; 2] = ["permit#0", "permit#1"];
/// How long a permit lives.
const PERMIT_SECONDS: i64 = 2;
/// What a worker may do with one, at most.
const STEPS_MAX: u64 = 6;

/// What became of a call with a condition.
enum Judged {
    /// It was done: the version that the key has now.
    Done(u64),
    /// The condition is lost.
    Lost,
    /// Nobody answered.
    Unknown,
}

impl Client {
    /// Takes a lock, writes under it, and gives it back or forgets it, until the run ends.
    pub(crate) async fn hold(mut self) {
        while !self.world.is_over() {
            self.pause().await;
            let lock = if self.rng.below(2) == 0 { LOCKS[0] } else { LOCKS[1] };
            let Some(mut token) = self.take_permit(lock, 0).await else { continue };
            for _ in 0..self.rng.below(STEPS_MAX) {
                // Sometimes past its end: then somebody else may have it.
                sleep(Duration::from_millis(self.rng.below(1_200))).await;
                if self.rng.below(4) == 0 {
                    match self.take_permit(lock, token).await {
                        Some(renewed) => token = renewed,
                        None => break,
                    }
                }
                self.write_under(lock, token).await;
            }
            if self.rng.below(3) > 0 {
                self.give_back(lock, token).await;
            }
        }
    }

    /// Takes or renews a permit; its token.
    async fn take_permit(&mut self, lock: &str, expect: u64) -> Option<u64> {
        let began_us = self.world.watchers.trace.now_us();
        let ops = vec![keys::hold(lock, PERMIT_SECONDS, expect)];
        let Judged::Done(token) = self.judged("a permit", ops).await else { return None };
        let ended_us = self.world.watchers.trace.now_us();
        self.judge().permits(|permits| permits.given(lock, (began_us, ended_us), token));
        self.judge().count("permits");
        Some(token)
    }

    async fn write_under(&mut self, lock: &str, token: u64) {
        let began_us = self.world.watchers.trace.now_us();
        let written = keys::put(&format!("under {lock}"), &token.to_string());
        match self.judged("a guarded write", vec![written, keys::guard(lock, token)]).await {
            Judged::Done(version) => {
                self.judge().permits(|permits| permits.written(lock, began_us, version, token));
                self.judge().count("guarded writes");
            }
            Judged::Lost => self.judge().count("guarded writes refused"),
            Judged::Unknown => {}
        }
    }

    async fn give_back(&mut self, lock: &str, token: u64) {
        if let Judged::Done(_) = self.judged("a release", vec![keys::release(lock, token)]).await {
            let now_us = self.world.watchers.trace.now_us();
            self.judge().permits(|permits| permits.released(lock, token, now_us));
        }
    }

    /// Sends operations of which the first tells the version.
    async fn judged(&mut self, what: &'static str, ops: Vec<KvOp>) -> Judged {
        let mut call = self.repeated();
        let results = match self.repeat_keys(what, &mut call, 200, &ops).await {
            Some(KvOutcome::Done(results)) => results,
            Some(KvOutcome::Refused(_)) => return Judged::Lost,
            None => return Judged::Unknown,
        };
        let Some(KvResult::Judged { done: Ok(()), version, .. }) = results.first() else {
            self.judge().violated(format!("J15 {what} was answered {results:?}"));
            return Judged::Unknown;
        };
        Judged::Done(*version)
    }
}
