//! Items of earlier releases that have been superseded. They still work, and nothing else in the workspace uses them.
#![expect(deprecated, reason = "this module implements the deprecated items")]
#![expect(clippy::missing_errors_doc, reason = "each method fails like its replacement")]

use std::time::Duration;

use queen_api::ephemeral::{Delivered, EphemeralError, EphemeralPop, Pop};
use queen_api::{
    AckAnswer, AckItem, Acks, Api, Configured, CycleAnswer, DeadLetterPage, DeadLetterQuery,
    Extended, FetchRequest, Fetched, LeaseExtension, LetterRef, Limited, MessageDetail,
    MessagePage, MessageQuery, PartitionRef, PopAnswer, PopRequest, PushAnswer, PushBatch,
    QueryCycle, QueueChange, QueueDetail, Replay, ReplayRequest, ReplayTo, RequestId, SearchPage,
    SearchQuery, Transaction, TransactionAnswer, compat,
};
use queen_api::{TimerOp, TimerPage, TimerQuery, TimerResult, TimerRow};
use queen_model::{OptionsPatch, RetryPatch};
use queen_record::ids::Tenant;

use crate::{Error, Scoped};

impl<A: Api> Scoped<'_, A> {
    queen_api::superseded_in_0_5!(Api, inherent, Error);
    queen_api::superseded_in_0_5!(Reads, inherent, Error);

    /// The earlier form of [`Scoped::ephemeral_consume`].
    #[deprecated(note = "use `ephemeral_consume`")]
    pub async fn ephemeral_pop(
        self,
        pop: Pop,
        wait: Option<Duration>,
    ) -> Result<Vec<Delivered>, Error<EphemeralError>> {
        self.ephemeral_consume(EphemeralPop::new(pop, wait)).await
    }

    /// The earlier form of [`Scoped::produce`].
    #[deprecated(note = "use `produce`")]
    pub async fn push(
        self,
        tenant: Tenant,
        batch: PushBatch<'_>,
        request: RequestId,
        deadline: Duration,
    ) -> Result<Vec<PushAnswer>, Error> {
        self.produce(tenant, compat::pushes(batch, &mut Vec::new()), request, deadline).await
    }

    /// The earlier form of [`Scoped::commit_query_cycle`].
    #[deprecated(note = "use `commit_query_cycle`")]
    pub async fn cycle(
        self,
        tenant: Tenant,
        cycle: QueryCycle,
        pushes: PushBatch<'_>,
        request: RequestId,
        deadline: Duration,
    ) -> Result<CycleAnswer, Error> {
        self.commit_cycle(tenant, cycle, compat::pushes(pushes, &mut Vec::new()), request, deadline)
            .await
    }

    /// The earlier form of [`Scoped::fetch_messages`].
    #[deprecated(note = "use `fetch_messages`")]
    pub async fn fetch(self, request: FetchRequest) -> Result<Vec<Fetched>, Error> {
        self.fetch_messages(request).await.map(compat::each)
    }

    /// The earlier form of [`Scoped::find_messages`].
    #[deprecated(note = "use `find_messages`")]
    pub async fn search(self, query: SearchQuery) -> Result<Option<SearchPage>, Error> {
        Ok(self.search_messages(query).await?.map(Into::into))
    }

    /// The earlier form of [`Scoped::browse_dead_letters`].
    #[deprecated(note = "use `browse_dead_letters`")]
    pub async fn dead_letters(self, query: DeadLetterQuery) -> Result<DeadLetterPage, Error> {
        self.list_dead_letters(query).await.map(Into::into)
    }

    /// The earlier form of [`Scoped::change_timers`].
    #[deprecated(note = "use `change_timers`")]
    pub async fn timers(
        self,
        tenant: Tenant,
        ops: Vec<TimerOp>,
        request: RequestId,
        deadline: Duration,
    ) -> Result<Vec<TimerResult>, Error> {
        self.change_timers(tenant, ops.into_iter().map(Into::into).collect(), request, deadline)
            .await
    }

    /// The earlier form of [`Scoped::describe_timer`].
    #[deprecated(note = "use `describe_timer`")]
    pub async fn timer(
        self,
        tenant: Tenant,
        queue: String,
        key: String,
    ) -> Result<Option<TimerRow>, Error> {
        Ok(self.describe_timer(tenant, queue, key).await?.map(|timer| timer.row))
    }

    /// The earlier form of [`Scoped::list_timers`].
    #[deprecated(note = "use `list_timers`")]
    pub async fn timer_page(self, query: TimerQuery) -> Result<TimerPage, Error> {
        Ok(self.list_timers(query).await?.into())
    }

    /// The earlier form of [`Scoped::browse_messages`].
    #[deprecated(note = "use `browse_messages`")]
    pub async fn messages_limited(
        self,
        query: MessageQuery,
    ) -> Result<Limited<MessagePage>, Error> {
        let status = query.status.map(Into::into);
        let Limited { value, truncated } = self.list_messages(query, status).await?;
        Ok(Limited { value: value.page.into(), truncated })
    }

    /// The earlier form of [`Scoped::message_report`].
    #[deprecated(note = "use `message_report`")]
    pub async fn message(
        self,
        tenant: Tenant,
        partition: PartitionRef,
        transaction_id: String,
    ) -> Result<Option<MessageDetail>, Error> {
        Ok(self.message_report(tenant, partition, transaction_id).await?.map(|it| it.detail.into()))
    }

    /// The earlier form of [`Scoped::consume`].
    #[deprecated(note = "use `consume`")]
    pub async fn pop(self, request: PopRequest) -> Result<PopAnswer, Error> {
        self.consume(request.into()).await.map(Into::into)
    }

    /// The earlier form of [`Scoped::acknowledge`].
    #[deprecated(note = "use `acknowledge`")]
    pub async fn ack_with_delays(
        self,
        tenant: Tenant,
        group: String,
        (items, delays): (Vec<AckItem>, Vec<Option<u32>>),
        deadline: Duration,
    ) -> Result<Vec<AckAnswer>, Error> {
        self.acknowledge(Acks::new(tenant, group, compat::acks(items, delays)), deadline).await
    }

    /// The earlier form of [`Scoped::commit`].
    #[deprecated(note = "use `commit`")]
    pub async fn transaction_with_delays(
        self,
        transaction: Transaction<'_>,
        delays: Vec<Option<u32>>,
        deadline: Duration,
    ) -> Result<TransactionAnswer, Error> {
        let mut items = Vec::new();
        self.commit(compat::transaction(transaction, delays, &mut items), deadline).await
    }

    /// The earlier form of [`Scoped::renew_lease`].
    #[deprecated(note = "use `renew_lease`")]
    pub async fn extend(
        self,
        tenant: Tenant,
        lease: String,
        seconds: i64,
        deadline: Duration,
    ) -> Result<Extended, Error> {
        self.extend_lease(LeaseExtension::new(tenant, lease, seconds), deadline).await
    }

    /// The earlier form of [`Scoped::configure_queue`].
    #[deprecated(note = "use `configure_queue`")]
    pub async fn configure_with_retry(
        self,
        tenant: Tenant,
        queue: String,
        patches: (OptionsPatch, RetryPatch),
        replace: bool,
        deadline: Duration,
    ) -> Result<Configured, Error> {
        let mut request = QueueChange::new(tenant, queue, patches.into());
        request.replace = replace;
        self.configure_queue(request, deadline).await
    }

    /// The earlier form of [`Scoped::replay_letter`].
    #[deprecated(note = "use `replay_letter`")]
    pub async fn replay(
        self,
        tenant: Tenant,
        letter: LetterRef,
        to: ReplayTo,
        deadline: Duration,
    ) -> Result<Option<Replay>, Error> {
        self.replay_letter(ReplayRequest::new(tenant, letter, to), deadline).await
    }

    /// The earlier form of [`Scoped::replay_letter`].
    #[deprecated(note = "use `replay_letter`")]
    pub async fn replay_to_group(
        self,
        tenant: Tenant,
        letter: LetterRef,
        to: ReplayTo,
        deadline: Duration,
    ) -> Result<Option<Replay>, Error> {
        let mut request = ReplayRequest::new(tenant, letter, to);
        request.is_group_only = true;
        self.replay_letter(request, deadline).await
    }

    /// The earlier form of [`Scoped::queue_with_totals`].
    #[deprecated(note = "use `queue_with_totals`")]
    pub async fn queue(
        self,
        tenant: Tenant,
        queue: String,
        partitions_max: usize,
    ) -> Result<Option<QueueDetail>, Error> {
        Ok(self.queue_with_totals(tenant, queue, partitions_max).await?.map(|found| found.0))
    }
}
