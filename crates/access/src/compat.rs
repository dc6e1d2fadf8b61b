//! Items of earlier releases that have been superseded. They still work, and nothing else in the workspace uses them.
#![expect(deprecated, reason = "this module implements the deprecated items")]
#![expect(clippy::missing_errors_doc, reason = "each method fails like its replacement")]

use std::time::Duration;

use queen_api::{
    AckAnswer, AckItem, Acks, Api, Configured, Extended, LeaseExtension, LetterRef, Limited,
    MessageDetail, MessagePage, MessageQuery, PartitionRef, PopAnswer, PopRequest, QueueChange,
    QueueDetail, Replay, ReplayRequest, ReplayTo, Transaction, TransactionAnswer, compat,
};
use queen_model::{OptionsPatch, RetryPatch};
use queen_record::ids::Tenant;

use crate::{Error, Scoped};

impl<A: Api> Scoped<'_, A> {
    /// The earlier form of [`Scoped::list_messages`].
    #[deprecated(note = "use `list_messages`")]
    pub async fn messages_limited(
        self,
        query: MessageQuery,
    ) -> Result<Limited<MessagePage>, Error> {
        let status = query.status.map(Into::into);
        let Limited { value, truncated } = self.list_messages(query, status).await?;
        Ok(Limited { value: value.page, truncated })
    }

    /// The earlier form of [`Scoped::message_report`].
    #[deprecated(note = "use `message_report`")]
    pub async fn message(
        self,
        tenant: Tenant,
        partition: PartitionRef,
        transaction_id: String,
    ) -> Result<Option<MessageDetail>, Error> {
        Ok(self.message_report(tenant, partition, transaction_id).await?.map(|it| it.detail))
    }

    /// The earlier form of [`Scoped::consume`].
    #[deprecated(note = "use `consume`")]
    pub async fn pop(self, request: PopRequest) -> Result<PopAnswer, Error> {
        self.consume(request.into()).await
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
        self.commit(compat::transaction(transaction, delays), deadline).await
    }

    /// The earlier form of [`Scoped::extend_lease`].
    #[deprecated(note = "use `extend_lease`")]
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
