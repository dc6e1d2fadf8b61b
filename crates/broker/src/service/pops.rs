//! Sends a pop or a stream claim to the core, and gives its lease back if the response is not delivered.

use std::sync::atomic::Ordering;
use std::time::Duration;

use queen_api::offload::offload;
use queen_api::{CallError, ConsumeRequest, PopAnswer, QuietClaim, QuietClaimed};
use queen_cycle::Command;
use queen_record::ids::Uuid;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Broker;
use crate::popped::{answer_of, framed_answer_of};
use crate::shared::Shared;

/// How long a pop that waits is held when it meets damage: whoever is told at once asks again at once.
const DAMAGE_PAUSE: Duration = Duration::from_secs(1);

/// Tells the core that a pop's caller is gone, unless it was answered.
struct PopGuard<'a> {
    shared: &'a Shared,
    token: u64,
    answered: bool,
}

impl Drop for PopGuard<'_> {
    fn drop(&mut self) {
        if !self.answered {
            // A closed inbox has no pops any more.
            drop(self.shared.inbox.send(Command::Abandon(self.token)));
        }
    }
}

pub(super) fn give_back(shared: &Shared, lease: Uuid) {
    // If the inbox is closed, the lease expires.
    drop(shared.inbox.send_now(Command::GiveBack(lease)));
}

/// Gives back a claim that arrived but was not taken. The core does so for one that arrives later.
struct ClaimGuard<'a> {
    shared: &'a Shared,
    claimed: oneshot::Receiver<Result<Option<QuietClaimed>, CallError>>,
}

impl Drop for ClaimGuard<'_> {
    fn drop(&mut self) {
        self.claimed.close();
        if let Ok(Ok(Some(claimed))) = self.claimed.try_recv() {
            give_back(self.shared, claimed.lease);
        }
    }
}

impl Broker {
    pub(super) async fn claim_guarded(
        &self,
        request: QuietClaim,
        deadline: Duration,
    ) -> Result<Option<QuietClaimed>, CallError> {
        let (reply, claimed) = oneshot::channel();
        let mut guard = ClaimGuard { shared: &self.shared, claimed };
        self.shared
            .send_and_wait(deadline, Command::Claim(request, reply), &mut guard.claimed)
            .await
    }

    pub(super) async fn pop_guarded(
        &self,
        request: ConsumeRequest,
    ) -> Result<PopAnswer, CallError> {
        let token = self.tokens.fetch_add(1, Ordering::Relaxed);
        let _poll = self.shared.views.poll(&request.pop);
        let (frames, waits) = (request.pop.frames, request.pop.wait);
        let deadline = request.pop.timeout + Duration::from_millis(500);
        let until = Instant::now() + request.pop.timeout;
        let mut guard = PopGuard { shared: &self.shared, token, answered: false };
        let granted =
            self.shared.call(deadline, |reply| Command::Consume(token, request, reply)).await;
        guard.answered = !matches!(granted, Err(CallError::Timeout(_)));
        match granted {
            Ok(granted) if frames && granted.can_be_framed() => Ok(framed_answer_of(granted)),
            Ok(granted) => {
                offload(granted.stored_bytes(), || answer_of(&self.shared, granted)).inspect_err(
                    |error| {
                        // What cannot be shown was not delivered: its lease goes back.
                        guard.answered = false;
                        self.shared.damage.report(error.to_string());
                    },
                )
            }
            // A pop changes nothing that its caller knows of: no answer in time means nothing was there.
            Err(CallError::Timeout(_)) => Ok(PopAnswer::default()),
            Err(error) => {
                if waits && matches!(error, CallError::Internal(_)) {
                    tokio::time::sleep_until(until.min(Instant::now() + DAMAGE_PAUSE)).await;
                }
                Err(error)
            }
        }
    }
}
