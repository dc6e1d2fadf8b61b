//! The scripted broker's ephemeral queues.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use queen_api::ephemeral::{
    Delivered, Depth, EphemeralError, EphemeralList, EphemeralPop, EphemeralPush, EphemeralQueues,
    GivenOptions, Outcome, Pop, Removed, Settle, Verdict,
};
use queen_model::{EphemeralOptions, FullPolicy};
use queen_record::ids::Tenant;

use crate::fake::Fake;

type Ended<T> = Result<T, EphemeralError>;

/// Queue and group, and what is said of which message.
type Settled = (String, String, Vec<(String, Verdict)>);

/// What each call was asked, and what it answers.
#[derive(Default)]
pub(crate) struct FakeEphemeral {
    /// Queue, partition and payloads.
    pub(crate) pushed: Mutex<Vec<(String, String, Vec<String>)>>,
    pub(crate) refusals: Mutex<VecDeque<EphemeralError>>,
    pub(crate) popped: Mutex<Vec<(Pop, Option<Duration>)>>,
    pub(crate) messages: Mutex<Vec<Delivered>>,
    pub(crate) settled: Mutex<Vec<Settled>>,
    pub(crate) configured: Mutex<Vec<(String, GivenOptions)>>,
    pub(crate) list: Mutex<EphemeralList>,
    pub(crate) depth: Mutex<Option<Depth>>,
}

pub(crate) const OPTIONS: EphemeralOptions = EphemeralOptions {
    bytes_max: 9,
    length_max: 8,
    policy: FullPolicy::DropOldest,
    ttl_s: None,
    lease_s: 7,
    retry_limit: 6,
    window: None,
};

#[queen_api::async_trait]
impl EphemeralQueues for Fake {
    fn ephemeral_give_back(&self, _: &Pop, _: &[Delivered]) {}

    fn ephemeral_push(&self, push: EphemeralPush<'_>) -> Ended<()> {
        let texts = push.payloads.iter().map(|bytes| String::from_utf8(bytes.to_vec()).unwrap());
        let (queue, partition) = (push.queue.to_owned(), push.partition.to_owned());
        self.ephemeral.pushed.lock().unwrap().push((queue, partition, texts.collect()));
        self.ephemeral.refusals.lock().unwrap().pop_front().map_or(Ok(()), Err)
    }

    async fn ephemeral_pop(&self, request: EphemeralPop) -> Ended<Vec<Delivered>> {
        self.ephemeral.popped.lock().unwrap().push((request.pop, request.wait));
        Ok(self.ephemeral.messages.lock().unwrap().clone())
    }

    fn ephemeral_settle(&self, settle: Settle<'_>) -> Ended<Vec<Outcome>> {
        let verdicts = settle.verdicts.iter().map(|(id, verdict)| ((*id).to_owned(), *verdict));
        let (queue, group) = (settle.queue.to_owned(), settle.group.to_owned());
        self.ephemeral.settled.lock().unwrap().push((queue, group, verdicts.collect()));
        let all = [Outcome::Acked, Outcome::Redelivered, Outcome::Stale, Outcome::Unknown];
        Ok(all.into_iter().cycle().take(settle.verdicts.len()).collect())
    }

    async fn ephemeral_configure(
        &self,
        _: Tenant,
        queue: String,
        given: GivenOptions,
        _: Duration,
    ) -> Ended<EphemeralOptions> {
        self.ephemeral.configured.lock().unwrap().push((queue, given));
        Ok(OPTIONS)
    }

    fn ephemeral_reset(&self, _: Tenant, queue: &str) -> Ended<u64> {
        Ok(queue.len() as u64)
    }

    async fn ephemeral_delete(&self, _: Tenant, queue: String, _: Duration) -> Ended<Removed> {
        Ok(Removed { existed: queue != "missing", was_declared: queue == "declared" })
    }

    async fn ephemeral_queues(&self, _: Tenant) -> Ended<EphemeralList> {
        Ok(self.ephemeral.list.lock().unwrap().clone())
    }

    async fn ephemeral_depth(
        &self,
        _: Tenant,
        _: String,
        _: Option<String>,
    ) -> Ended<Option<Depth>> {
        Ok(self.ephemeral.depth.lock().unwrap().clone())
    }
}
