//! Implements the superseded methods of `Api` and `Reads` by calling the current ones.
//!
//! This is outside the deprecated `compat` module, because current implementations use it.

/// Implements the superseded methods inside an `impl` that overrides every current method.
///
/// Write `forward_superseded!(Api, "0.5")`, and the same for `Reads` and `EphemeralQueues`. The
/// form without a version is for an implementation that overrides the current methods of 0.4.
/// A released form never gains a method, because its users define that method themselves.
///
/// `CallError`, `Duration` and `Tenant` must be in scope, and the crate must depend on `queen_model`.
#[macro_export]
macro_rules! forward_superseded {
    (EphemeralQueues, "0.5") => {
        $crate::superseded_in_0_5!(EphemeralQueues, in_trait, $crate::ephemeral::EphemeralError);
    };
    ($name:ident, "0.5") => {
        $crate::forward_superseded!($name);
        $crate::superseded_in_0_5!($name, in_trait, CallError);
    };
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

/// The methods that 0.5 superseded, each with the call that replaces it. The `inherent` form is for
/// `queen-access`, whose checks are in the replacements.
#[doc(hidden)]
#[macro_export]
macro_rules! superseded_in_0_5 {
    (Api, $form:ident, $error:ty) => {
        $crate::superseded_in_0_5! { @$form $error;
            fn extend_lease(request: $crate::LeaseExtension, deadline: Duration) -> $crate::Extended
                = renew_lease(request, deadline).map(|renewed| renewed.extended);
            fn export(selection: $crate::Selection, cursor: Option<String>) -> Option<Vec<u8>>
                = export_messages($crate::ExportRequest::new(selection, cursor))
                    .map(|page| Some(page?.lines));
            fn export_page(selection: $crate::Selection, cursor: Option<String>)
                -> Option<$crate::ExportPage>
                = export_messages($crate::ExportRequest::new(selection, cursor));
            fn replay_matching(replay: $crate::BulkReplay, deadline: Duration)
                -> $crate::BulkReplayed
                = replay_dead_letters(replay.into(), deadline);
            fn replay_matching_in(
                replay: $crate::BulkReplay, scope: ::queen_model::Partitions, deadline: Duration
            ) -> $crate::BulkReplayed
                = replay_dead_letters($crate::BulkReplayRequest::new(replay, scope), deadline);
            fn delete_listed_letters(query: $crate::DeadLetterQuery, deadline: Duration) -> u64
                = delete_dead_letters(query.into(), deadline);
            fn delete_listed_letters_in(
                query: $crate::DeadLetterQuery, scope: ::queen_model::Partitions, deadline: Duration
            ) -> u64
                = delete_dead_letters($crate::DeadLetterRequest::new(query, scope), deadline);
            fn commit_cycle(
                tenant: Tenant, cycle: $crate::QueryCycle, pushes: $crate::Pushes<'_>,
                id: $crate::RequestId, deadline: Duration
            ) -> $crate::CycleAnswer = commit_query_cycle(
                $crate::CycleCommit::new(tenant, cycle, pushes, id), deadline
            );
            fn commit_flush(
                tenant: Tenant, flush: ($crate::QueryCycle, String), pushes: $crate::Pushes<'_>,
                id: $crate::RequestId, deadline: Duration
            ) -> $crate::CycleAnswer = commit_query_cycle(
                $crate::CycleCommit::new(tenant, flush.0, pushes, id)
                    .with_flush(Some(flush.1), None),
                deadline
            );
            fn commit_checked_flush(
                tenant: Tenant, flush: $crate::CheckedFlush, pushes: $crate::Pushes<'_>,
                id: $crate::RequestId, deadline: Duration
            ) -> $crate::CycleAnswer = commit_query_cycle(
                $crate::CycleCommit::new(tenant, flush.cycle, pushes, id)
                    .with_flush(flush.group, Some(flush.read_at)),
                deadline
            );
        }
    };
    (Reads, $form:ident, $error:ty) => {
        $crate::superseded_in_0_5! { @$form $error;
            fn partition_lag(query: $crate::PartitionLagQuery)
                -> $crate::Limited<Vec<$crate::PartitionLag>>
                = explain_lag(query.into());
            fn partition_lag_in(query: $crate::PartitionLagQuery, scope: ::queen_model::Partitions)
                -> $crate::Limited<Vec<$crate::PartitionLag>>
                = explain_lag($crate::LagRequest::new(query, scope));
            fn search_messages(query: $crate::SearchQuery) -> Option<$crate::SearchHits>
                = find_messages(query.into());
            fn search_messages_in(query: $crate::SearchQuery, scope: ::queen_model::Partitions)
                -> Option<$crate::SearchHits>
                = find_messages($crate::SearchRequest::new(query, scope));
            fn list_dead_letters(query: $crate::DeadLetterQuery) -> $crate::ListedLetters
                = browse_dead_letters(query.into());
            fn list_dead_letters_in(
                query: $crate::DeadLetterQuery, scope: ::queen_model::Partitions
            ) -> $crate::ListedLetters
                = browse_dead_letters($crate::DeadLetterRequest::new(query, scope));
            fn list_messages(query: $crate::MessageQuery, status: Option<$crate::DeliveryStatus>)
                -> $crate::Limited<$crate::MessageList>
                = browse_messages({
                    use $crate::BrowseRequest;
                    $crate::build!(BrowseRequest { query, status })
                });
            fn list_messages_in(
                query: $crate::MessageQuery, status: Option<$crate::DeliveryStatus>,
                scope: ::queen_model::Partitions
            ) -> $crate::Limited<$crate::MessageList> = browse_messages({
                use $crate::BrowseRequest;
                $crate::build!(BrowseRequest { query, status, scope })
            });
        }
    };
    (EphemeralQueues, $form:ident, $error:ty) => {
        $crate::superseded_in_0_5! { @$form $error;
            fn ephemeral_pop(pop: $crate::ephemeral::Pop, wait: Option<Duration>)
                -> Vec<$crate::ephemeral::Delivered>
                = ephemeral_consume($crate::ephemeral::EphemeralPop::new(pop, wait));
            fn ephemeral_pop_confined(pop: $crate::ephemeral::Pop, wait: Option<Duration>)
                -> Vec<$crate::ephemeral::Delivered>
                = ephemeral_consume({
                    let mut request = $crate::ephemeral::EphemeralPop::new(pop, wait);
                    request.is_confined = true;
                    request
                });
        }
    };
    (@in_trait $error:ty; $(
        fn $old:ident($($input:tt)*) -> $output:ty = $new:ident $call:tt $(.map($map:expr))?;
    )*) => {$(
        #[allow(deprecated, reason = "a superseded method")]
        async fn $old(&self, $($input)*) -> Result<$output, $error> {
            self.$new $call.await $(.map($map))?
        }
    )*};
    (@inherent $error:ty; $(
        fn $old:ident($($input:tt)*) -> $output:ty = $new:ident $call:tt $(.map($map:expr))?;
    )*) => {$(
        #[doc = concat!("The earlier form of [`Self::", stringify!($new), "`].")]
        #[deprecated(note = "its documentation names the replacement")]
        pub async fn $old(self, $($input)*) -> Result<$output, $error> {
            self.$new $call.await $(.map($map))?
        }
    )*};
}
