//! Implements the superseded methods of `Api` and `Reads` by calling the current ones.
//!
//! This is outside the deprecated `compat` module, because current implementations use it.

/// Implements the superseded methods inside an `impl Api` or `impl Reads` that overrides every current method.
///
/// `CallError`, `Duration` and `Tenant` must be in scope, and the crate must depend on `queen_model`.
#[macro_export]
macro_rules! forward_superseded {
    (Api) => {
        #[allow(deprecated, reason = "a superseded method")]
        async fn push(
            &self,
            tenant: Tenant,
            batch: $crate::PushBatch<'_>,
            request: $crate::RequestId,
            deadline: Duration,
        ) -> Result<Vec<$crate::PushAnswer>, CallError> {
            let mut items = Vec::new();
            self.produce(tenant, $crate::compat::pushes(batch, &mut items), request, deadline).await
        }

        #[allow(deprecated, reason = "a superseded method")]
        async fn cycle(
            &self,
            tenant: Tenant,
            cycle: $crate::QueryCycle,
            pushes: $crate::PushBatch<'_>,
            request: $crate::RequestId,
            deadline: Duration,
        ) -> Result<$crate::CycleAnswer, CallError> {
            let mut items = Vec::new();
            let pushes = $crate::compat::pushes(pushes, &mut items);
            self.commit_cycle(tenant, cycle, pushes, request, deadline).await
        }

        async fn timers(
            &self,
            tenant: Tenant,
            ops: Vec<$crate::TimerOp>,
            request: $crate::RequestId,
            deadline: Duration,
        ) -> Result<Vec<$crate::TimerResult>, CallError> {
            let changes = ops.into_iter().map(Into::into).collect();
            self.change_timers(tenant, changes, request, deadline).await
        }

        #[allow(deprecated, reason = "a superseded method")]
        async fn admit(&self, bytes: usize) -> Result<$crate::Admission, CallError> {
            self.admit_for(Tenant::DEFAULT, bytes).await
        }

        #[allow(deprecated, reason = "a superseded method")]
        async fn transaction(
            &self,
            transaction: $crate::Transaction<'_>,
            deadline: Duration,
        ) -> Result<$crate::TransactionAnswer, CallError> {
            self.transaction_with_delays(transaction, Vec::new(), deadline).await
        }

        #[allow(deprecated, reason = "a superseded method")]
        async fn transaction_with_delays(
            &self,
            transaction: $crate::Transaction<'_>,
            delays: Vec<Option<u32>>,
            deadline: Duration,
        ) -> Result<$crate::TransactionAnswer, CallError> {
            let mut items = Vec::new();
            self.commit($crate::compat::transaction(transaction, delays, &mut items), deadline)
                .await
        }

        #[allow(deprecated, reason = "a superseded method")]
        async fn pop(&self, request: $crate::PopRequest) -> Result<$crate::PopAnswer, CallError> {
            self.consume(request.into()).await.map(Into::into)
        }

        #[allow(deprecated, reason = "a superseded method")]
        async fn pop_within(
            &self,
            request: $crate::PopRequest,
            filter: ::std::sync::Arc<dyn $crate::PartitionFilter>,
        ) -> Result<$crate::PopAnswer, CallError> {
            let mut request = $crate::ConsumeRequest::from(request);
            request.filter = Some(filter);
            self.consume(request).await.map(Into::into)
        }

        #[allow(deprecated, reason = "a superseded method")]
        async fn ack(
            &self,
            tenant: Tenant,
            group: String,
            items: Vec<$crate::AckItem>,
            deadline: Duration,
        ) -> Result<Vec<$crate::AckAnswer>, CallError> {
            self.ack_with_delays(tenant, group, (items, Vec::new()), deadline).await
        }

        #[allow(deprecated, reason = "a superseded method")]
        async fn ack_with_delays(
            &self,
            tenant: Tenant,
            group: String,
            (items, delays): (Vec<$crate::AckItem>, Vec<Option<u32>>),
            deadline: Duration,
        ) -> Result<Vec<$crate::AckAnswer>, CallError> {
            let items = $crate::compat::acks(items, delays);
            self.acknowledge($crate::Acks::new(tenant, group, items), deadline).await
        }

        #[allow(deprecated, reason = "a superseded method")]
        async fn extend(
            &self,
            tenant: Tenant,
            lease: String,
            seconds: i64,
            deadline: Duration,
        ) -> Result<$crate::Extended, CallError> {
            self.extend_lease($crate::LeaseExtension::new(tenant, lease, seconds), deadline).await
        }

        #[allow(deprecated, reason = "a superseded method")]
        async fn extend_within(
            &self,
            tenant: Tenant,
            lease_and_seconds: (String, i64),
            filter: ::std::sync::Arc<dyn $crate::PartitionFilter>,
            deadline: Duration,
        ) -> Result<$crate::Extended, CallError> {
            let (lease, seconds) = lease_and_seconds;
            let mut request = $crate::LeaseExtension::new(tenant, lease, seconds);
            request.filter = Some(filter);
            self.extend_lease(request, deadline).await
        }

        #[allow(deprecated, reason = "a superseded method")]
        async fn configure(
            &self,
            tenant: Tenant,
            queue: String,
            patch: ::queen_model::OptionsPatch,
            replace: bool,
            deadline: Duration,
        ) -> Result<$crate::Configured, CallError> {
            let patches = (patch, ::queen_model::RetryPatch::default());
            self.configure_with_retry(tenant, queue, patches, replace, deadline).await
        }

        #[allow(deprecated, reason = "a superseded method")]
        async fn configure_with_retry(
            &self,
            tenant: Tenant,
            queue: String,
            patches: (::queen_model::OptionsPatch, ::queen_model::RetryPatch),
            replace: bool,
            deadline: Duration,
        ) -> Result<$crate::Configured, CallError> {
            let mut request = $crate::QueueChange::new(tenant, queue, patches.into());
            request.replace = replace;
            self.configure_queue(request, deadline).await
        }

        #[allow(deprecated, reason = "a superseded method")]
        async fn replay(
            &self,
            tenant: Tenant,
            letter: $crate::LetterRef,
            to: $crate::ReplayTo,
            deadline: Duration,
        ) -> Result<Option<$crate::Replay>, CallError> {
            self.replay_letter($crate::ReplayRequest::new(tenant, letter, to), deadline).await
        }

        #[allow(deprecated, reason = "a superseded method")]
        async fn replay_to_group(
            &self,
            tenant: Tenant,
            letter: $crate::LetterRef,
            to: $crate::ReplayTo,
            deadline: Duration,
        ) -> Result<Option<$crate::Replay>, CallError> {
            let mut request = $crate::ReplayRequest::new(tenant, letter, to);
            request.is_group_only = true;
            self.replay_letter(request, deadline).await
        }
    };
    (Reads) => {
        #[allow(deprecated, reason = "a superseded method")]
        async fn fetch(
            &self,
            request: $crate::FetchRequest,
        ) -> Result<Vec<$crate::Fetched>, CallError> {
            self.fetch_messages(request).await.map($crate::compat::each)
        }

        #[allow(deprecated, reason = "a superseded method")]
        async fn search(
            &self,
            query: $crate::SearchQuery,
        ) -> Result<Option<$crate::SearchPage>, CallError> {
            Ok(self.search_messages(query).await?.map(Into::into))
        }

        #[allow(deprecated, reason = "a superseded method")]
        async fn dead_letters(
            &self,
            query: $crate::DeadLetterQuery,
        ) -> Result<$crate::DeadLetterPage, CallError> {
            self.list_dead_letters(query).await.map(Into::into)
        }

        async fn timer(
            &self,
            tenant: Tenant,
            queue: String,
            key: String,
        ) -> Result<Option<$crate::TimerRow>, CallError> {
            Ok(self.describe_timer(tenant, queue, key).await?.map(|timer| timer.row))
        }

        async fn timer_page(
            &self,
            query: $crate::TimerQuery,
        ) -> Result<$crate::TimerPage, CallError> {
            Ok(self.list_timers(query).await?.into())
        }

        #[allow(deprecated, reason = "a superseded method")]
        async fn queue(
            &self,
            tenant: Tenant,
            queue: String,
            partitions_max: usize,
        ) -> Result<Option<$crate::QueueDetail>, CallError> {
            Ok(self.queue_with_totals(tenant, queue, partitions_max).await?.map(|found| found.0))
        }

        #[allow(deprecated, reason = "a superseded method")]
        async fn messages(
            &self,
            query: $crate::MessageQuery,
        ) -> Result<$crate::MessagePage, CallError> {
            Ok(self.messages_limited(query).await?.value)
        }

        #[allow(deprecated, reason = "a superseded method")]
        async fn messages_limited(
            &self,
            query: $crate::MessageQuery,
        ) -> Result<$crate::Limited<$crate::MessagePage>, CallError> {
            let status = query.status.map(Into::into);
            let $crate::Limited { value, truncated } = self.list_messages(query, status).await?;
            Ok($crate::Limited { value: value.page.into(), truncated })
        }

        #[allow(deprecated, reason = "a superseded method")]
        async fn message(
            &self,
            tenant: Tenant,
            partition: $crate::PartitionRef,
            transaction_id: String,
        ) -> Result<Option<$crate::MessageDetail>, CallError> {
            Ok(self
                .message_report(tenant, partition, transaction_id)
                .await?
                .map(|it| it.detail.into()))
        }

        #[allow(deprecated, reason = "a superseded method")]
        async fn group(
            &self,
            tenant: Tenant,
            group: String,
            cursors_max: usize,
        ) -> Result<Vec<$crate::GroupOnQueue>, CallError> {
            let queues = self.group_limited(tenant, group, cursors_max).await?;
            Ok(queues.into_iter().map(|queue| queue.value).collect())
        }

        #[allow(deprecated, reason = "a superseded method")]
        async fn lagging(
            &self,
            tenant: Tenant,
            seconds_min: i64,
        ) -> Result<Vec<$crate::LaggingCursor>, CallError> {
            Ok(self.lagging_limited(tenant, seconds_min, $crate::LAGGING_DEFAULT).await?.value)
        }
    };
}
