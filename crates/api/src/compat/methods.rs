//! The superseded methods of `Api` and `Reads`. They must stay inside the traits and their implementations, so they are macros.
//!
//! Each macro needs `CallError`, `Duration` and `Tenant` in scope where it is used.

/// Declares the superseded methods of `Api`.
macro_rules! superseded_writes {
    () => {
        /// Does all of a query's cycle or nothing.
        #[deprecated(note = "use `commit_query_cycle`")]
        fn cycle(
            &self,
            tenant: Tenant,
            cycle: QueryCycle,
            pushes: $crate::PushBatch<'_>,
            request: RequestId,
            deadline: Duration,
        ) -> impl Future<Output = Result<CycleAnswer, CallError>> + Send;

        /// Stores messages; one answer per item in input order.
        #[deprecated(note = "use `produce`")]
        fn push(
            &self,
            tenant: Tenant,
            batch: $crate::PushBatch<'_>,
            request: RequestId,
            deadline: Duration,
        ) -> impl Future<Output = Result<Vec<PushAnswer>, CallError>> + Send;

        /// Takes room for a write of about this many bytes.
        #[deprecated(note = "use `admit_for`")]
        fn admit(
            &self,
            bytes: usize,
        ) -> impl Future<Output = Result<$crate::Admission, CallError>> + Send;

        /// Does all of a transaction or nothing.
        #[deprecated(note = "use `commit`")]
        fn transaction(
            &self,
            transaction: $crate::Transaction<'_>,
            deadline: Duration,
        ) -> impl Future<Output = Result<$crate::TransactionAnswer, CallError>> + Send;

        /// With the redelivery delay that each acknowledgment asks for.
        #[deprecated(note = "use `commit`")]
        fn transaction_with_delays(
            &self,
            transaction: $crate::Transaction<'_>,
            delays: Vec<Option<u32>>,
            deadline: Duration,
        ) -> impl Future<Output = Result<$crate::TransactionAnswer, CallError>> + Send {
            async move {
                fallback::refuse_if(delays.iter().any(Option::is_some), "delayMs")?;
                self.transaction(transaction, deadline).await
            }
        }

        /// Sets and cancels timers.
        #[deprecated(note = "use `change_timers`")]
        fn timers(
            &self,
            tenant: Tenant,
            ops: Vec<$crate::TimerOp>,
            request: $crate::RequestId,
            deadline: Duration,
        ) -> impl Future<Output = Result<Vec<$crate::TimerResult>, CallError>> + Send;

        /// Takes messages.
        #[deprecated(note = "use `consume`")]
        fn pop(
            &self,
            request: $crate::PopRequest,
        ) -> impl Future<Output = Result<$crate::PopAnswer, CallError>> + Send;

        /// A pop by labels skips the queues that `filter` does not allow as a whole.
        #[deprecated(note = "use `consume`")]
        fn pop_within(
            &self,
            _request: $crate::PopRequest,
            _filter: ::std::sync::Arc<dyn $crate::PartitionFilter>,
        ) -> impl Future<Output = Result<$crate::PopAnswer, CallError>> + Send {
            async { Err(fallback::unsupported("grants")) }
        }

        /// Settles messages; one answer per item in input order.
        #[deprecated(note = "use `acknowledge`")]
        fn ack(
            &self,
            tenant: Tenant,
            group: String,
            items: Vec<$crate::AckItem>,
            deadline: Duration,
        ) -> impl Future<Output = Result<Vec<$crate::AckAnswer>, CallError>> + Send;

        /// With the redelivery delay in milliseconds that each item asks for.
        #[deprecated(note = "use `acknowledge`")]
        fn ack_with_delays(
            &self,
            tenant: Tenant,
            group: String,
            (items, delays): (Vec<$crate::AckItem>, Vec<Option<u32>>),
            deadline: Duration,
        ) -> impl Future<Output = Result<Vec<$crate::AckAnswer>, CallError>> + Send {
            async move {
                fallback::refuse_if(delays.iter().any(Option::is_some), "delayMs")?;
                self.ack(tenant, group, items, deadline).await
            }
        }

        /// Moves the expiry of every live partition lease of this id.
        #[deprecated(note = "use `renew_lease`")]
        fn extend(
            &self,
            tenant: Tenant,
            lease: String,
            seconds: i64,
            deadline: Duration,
        ) -> impl Future<Output = Result<$crate::Extended, CallError>> + Send;

        /// Only on the partitions that `filter` allows.
        #[deprecated(note = "use `renew_lease`")]
        fn extend_within(
            &self,
            _tenant: Tenant,
            _lease_and_seconds: (String, i64),
            _filter: ::std::sync::Arc<dyn $crate::PartitionFilter>,
            _deadline: Duration,
        ) -> impl Future<Output = Result<$crate::Extended, CallError>> + Send {
            async { Err(fallback::unsupported("grants")) }
        }

        /// Creates a queue or changes its options.
        #[deprecated(note = "use `configure_queue`")]
        fn configure(
            &self,
            tenant: Tenant,
            queue: String,
            patch: ::queen_model::OptionsPatch,
            replace: bool,
            deadline: Duration,
        ) -> impl Future<Output = Result<$crate::Configured, CallError>> + Send;

        /// With the retry options.
        #[deprecated(note = "use `configure_queue`")]
        fn configure_with_retry(
            &self,
            tenant: Tenant,
            queue: String,
            patches: (::queen_model::OptionsPatch, ::queen_model::RetryPatch),
            replace: bool,
            deadline: Duration,
        ) -> impl Future<Output = Result<$crate::Configured, CallError>> + Send {
            async move {
                let has_retry = patches.1 != ::queen_model::RetryPatch::default();
                fallback::refuse_if(has_retry, "backoff and maxDeliveries")?;
                self.configure(tenant, queue, patches.0, replace, deadline).await
            }
        }

        /// Pushes a copy of a dead letter and removes it; `None` when it is not there.
        #[deprecated(note = "use `replay_letter`")]
        fn replay(
            &self,
            tenant: Tenant,
            letter: $crate::LetterRef,
            to: $crate::ReplayTo,
            deadline: Duration,
        ) -> impl Future<Output = Result<Option<$crate::Replay>, CallError>> + Send;

        /// Only the group that failed the message receives the copy.
        #[deprecated(note = "use `replay_letter`")]
        fn replay_to_group(
            &self,
            _tenant: Tenant,
            _letter: $crate::LetterRef,
            _to: $crate::ReplayTo,
            _deadline: Duration,
        ) -> impl Future<Output = Result<Option<$crate::Replay>, CallError>> + Send {
            async { Err(fallback::unsupported("failedGroupOnly")) }
        }

        /// Moves the expiry of the live partition leases of an id.
        #[deprecated(note = "use `renew_lease`")]
        fn extend_lease(
            &self,
            request: LeaseExtension,
            deadline: Duration,
        ) -> impl Future<Output = Result<Extended, CallError>> + Send {
            fallback::extend_lease(self, request, deadline)
        }

        /// The [`ExportPage::lines`] of a page; `None` if the queue does not exist.
        #[deprecated(note = "use `export_messages`")]
        fn export(
            &self,
            _selection: Selection,
            _cursor: Option<String>,
        ) -> impl Future<Output = Result<Option<Vec<u8>>, CallError>> + Send {
            async { Err(fallback::unsupported("exports")) }
        }

        /// Like [`Api::export`], and names the partitions that end at an open transaction.
        #[deprecated(note = "use `export_messages`")]
        fn export_page(
            &self,
            selection: Selection,
            cursor: Option<String>,
        ) -> impl Future<Output = Result<Option<ExportPage>, CallError>> + Send {
            let lines = self.export(selection, cursor);
            async { Ok(lines.await?.map(|lines| ExportPage { lines, incomplete: Vec::new() })) }
        }

        /// Replays the dead letters that match a filter, oldest first in each partition.
        #[deprecated(note = "use `replay_dead_letters`")]
        fn replay_matching(
            &self,
            _request: BulkReplay,
            _deadline: Duration,
        ) -> impl Future<Output = Result<BulkReplayed, CallError>> + Send {
            async { Err(fallback::unsupported("bulk replay")) }
        }

        /// Like [`Api::replay_matching`].
        #[deprecated(note = "use `replay_dead_letters`")]
        fn replay_matching_in(
            &self,
            mut request: BulkReplay,
            scope: queen_model::Partitions,
            deadline: Duration,
        ) -> impl Future<Output = Result<BulkReplayed, CallError>> + Send {
            async move {
                fallback::narrow(&mut request.filter.partition, scope)?;
                self.replay_matching(request, deadline).await
            }
        }

        /// Deletes the dead letters that [`Reads::list_dead_letters`] lists for one queue.
        #[deprecated(note = "use `delete_dead_letters`")]
        fn delete_listed_letters(
            &self,
            _filter: DeadLetterQuery,
            _deadline: Duration,
        ) -> impl Future<Output = Result<u64, CallError>> + Send {
            async { Err(fallback::unsupported("deleting by filter")) }
        }

        /// Like [`Api::delete_listed_letters`].
        #[deprecated(note = "use `delete_dead_letters`")]
        fn delete_listed_letters_in(
            &self,
            mut filter: DeadLetterQuery,
            scope: queen_model::Partitions,
            deadline: Duration,
        ) -> impl Future<Output = Result<u64, CallError>> + Send {
            async move {
                fallback::narrow(&mut filter.partition, scope)?;
                self.delete_listed_letters(filter, deadline).await
            }
        }

        /// Does all of a query's cycle or nothing.
        #[deprecated(note = "use `commit_query_cycle`")]
        fn commit_cycle(
            &self,
            tenant: Tenant,
            cycle: QueryCycle,
            pushes: Pushes<'_>,
            request: RequestId,
            deadline: Duration,
        ) -> impl Future<Output = Result<CycleAnswer, CallError>> + Send {
            fallback::commit_cycle(self, (tenant, cycle), pushes, request, deadline)
        }

        /// Commits a cycle with a [`CycleCommit::flush_group`].
        #[deprecated(note = "use `commit_query_cycle`")]
        fn commit_flush(
            &self,
            tenant: Tenant,
            flush: (QueryCycle, String),
            pushes: Pushes<'_>,
            request: RequestId,
            deadline: Duration,
        ) -> impl Future<Output = Result<CycleAnswer, CallError>> + Send {
            self.commit_cycle(tenant, flush.0, pushes, request, deadline)
        }

        /// Commits a cycle with a [`CycleCommit::flush_read_at`].
        #[deprecated(note = "use `commit_query_cycle`")]
        fn commit_checked_flush(
            &self,
            _tenant: Tenant,
            _flush: CheckedFlush,
            _pushes: Pushes<'_>,
            _request: RequestId,
            _deadline: Duration,
        ) -> impl Future<Output = Result<CycleAnswer, CallError>> + Send {
            async { Err(fallback::unsupported("checked flushes")) }
        }
    };
}

/// Declares the superseded methods of `Reads`.
macro_rules! superseded_reads {
    () => {
        /// A page of dead letters.
        #[deprecated(note = "use `browse_dead_letters`")]
        fn dead_letters(
            &self,
            query: DeadLetterQuery,
        ) -> impl Future<Output = Result<$crate::DeadLetterPage, CallError>> + Send;

        /// One step of a message search; `None` if the query names a queue that does not exist.
        #[deprecated(note = "use `find_messages`")]
        fn search(
            &self,
            _query: $crate::SearchQuery,
        ) -> impl Future<Output = Result<Option<$crate::SearchPage>, CallError>> + Send {
            async { Err(fallback::unsupported("searching messages")) }
        }

        /// Messages by offset; may be dropped while it waits.
        #[deprecated(note = "use `fetch_messages`")]
        fn fetch(
            &self,
            request: FetchRequest,
        ) -> impl Future<Output = Result<Vec<$crate::Fetched>, CallError>> + Send;

        /// A timer with its payload.
        #[deprecated(note = "use `describe_timer`")]
        fn timer(
            &self,
            tenant: Tenant,
            queue: String,
            key: String,
        ) -> impl Future<Output = Result<Option<$crate::TimerRow>, CallError>> + Send;

        /// A page of a queue's timers.
        #[deprecated(note = "use `list_timers`")]
        fn timer_page(
            &self,
            query: $crate::TimerQuery,
        ) -> impl Future<Output = Result<$crate::TimerPage, CallError>> + Send;

        /// One queue with its partitions.
        #[deprecated(note = "use `queue_with_totals`")]
        fn queue(
            &self,
            tenant: Tenant,
            queue: String,
            partitions_max: usize,
        ) -> impl Future<Output = Result<Option<$crate::QueueDetail>, CallError>> + Send;

        /// A page of messages, newest first.
        #[deprecated(note = "use `browse_messages`")]
        fn messages(
            &self,
            query: $crate::MessageQuery,
        ) -> impl Future<Output = Result<$crate::MessagePage, CallError>> + Send;

        /// A page of messages, newest first.
        #[deprecated(note = "use `browse_messages`")]
        fn messages_limited(
            &self,
            query: $crate::MessageQuery,
        ) -> impl Future<Output = Result<Limited<$crate::MessagePage>, CallError>> + Send {
            fallback::messages_limited(self, query)
        }

        /// One message by its partition and transactionId.
        #[deprecated(note = "use `message_report`")]
        fn message(
            &self,
            tenant: Tenant,
            partition: PartitionRef,
            transaction_id: String,
        ) -> impl Future<Output = Result<Option<$crate::MessageDetail>, CallError>> + Send;

        /// A group's cursors, queue by queue.
        #[deprecated(note = "use `group_limited`")]
        fn group(
            &self,
            tenant: Tenant,
            group: String,
            cursors_max: usize,
        ) -> impl Future<Output = Result<Vec<$crate::GroupOnQueue>, CallError>> + Send;

        /// Cursors whose oldest unconsumed message is older than this, oldest first.
        #[deprecated(note = "use `lagging_limited`")]
        fn lagging(
            &self,
            tenant: Tenant,
            seconds_min: i64,
        ) -> impl Future<Output = Result<Vec<$crate::LaggingCursor>, CallError>> + Send;

        /// Partitions with a backlog, each with the reason. Only the leader knows who is polling.
        #[deprecated(note = "use `explain_lag`")]
        fn partition_lag(
            &self,
            _query: $crate::PartitionLagQuery,
        ) -> impl Future<Output = Result<Limited<Vec<$crate::PartitionLag>>, CallError>> + Send {
            async { Err(fallback::unsupported("explaining lag")) }
        }

        /// Like [`Reads::partition_lag`].
        #[deprecated(note = "use `explain_lag`")]
        fn partition_lag_in(
            &self,
            mut query: $crate::PartitionLagQuery,
            scope: queen_model::Partitions,
        ) -> impl Future<Output = Result<Limited<Vec<$crate::PartitionLag>>, CallError>> + Send {
            async move {
                fallback::narrow(&mut query.partition, scope)?;
                self.partition_lag(query).await
            }
        }

        /// One step of a message search; `None` if the query names a queue that does not exist.
        #[deprecated(note = "use `find_messages`")]
        fn search_messages(
            &self,
            query: $crate::SearchQuery,
        ) -> impl Future<Output = Result<Option<$crate::SearchHits>, CallError>> + Send {
            async move { Ok(self.search(query).await?.map(Into::into)) }
        }

        /// Like [`Reads::search_messages`].
        #[deprecated(note = "use `find_messages`")]
        fn search_messages_in(
            &self,
            mut query: $crate::SearchQuery,
            scope: queen_model::Partitions,
        ) -> impl Future<Output = Result<Option<$crate::SearchHits>, CallError>> + Send {
            async move {
                fallback::narrow(&mut query.partition, scope)?;
                self.search_messages(query).await
            }
        }

        /// A page of dead letters.
        #[deprecated(note = "use `browse_dead_letters`")]
        fn list_dead_letters(
            &self,
            query: DeadLetterQuery,
        ) -> impl Future<Output = Result<ListedLetters, CallError>> + Send {
            async move { self.dead_letters(query).await.map(Into::into) }
        }

        /// Like [`Reads::list_dead_letters`].
        #[deprecated(note = "use `browse_dead_letters`")]
        fn list_dead_letters_in(
            &self,
            mut query: DeadLetterQuery,
            scope: queen_model::Partitions,
        ) -> impl Future<Output = Result<ListedLetters, CallError>> + Send {
            async move {
                fallback::narrow(&mut query.partition, scope)?;
                self.list_dead_letters(query).await
            }
        }

        /// A page of messages, newest first. `status` replaces the query's own.
        #[deprecated(note = "use `browse_messages`")]
        fn list_messages(
            &self,
            query: MessageQuery,
            status: Option<$crate::DeliveryStatus>,
        ) -> impl Future<Output = Result<Limited<$crate::MessageList>, CallError>> + Send {
            fallback::list_messages(self, query, status)
        }

        /// Like [`Reads::list_messages`].
        #[deprecated(note = "use `browse_messages`")]
        fn list_messages_in(
            &self,
            mut query: MessageQuery,
            status: Option<$crate::DeliveryStatus>,
            scope: queen_model::Partitions,
        ) -> impl Future<Output = Result<Limited<$crate::MessageList>, CallError>> + Send {
            async move {
                fallback::narrow(&mut query.partition, scope)?;
                self.list_messages(query, status).await
            }
        }
    };
}

/// Declares the superseded methods of `EphemeralQueues`.
macro_rules! superseded_ephemeral {
    () => {
        /// Takes messages, and waits for some no longer than `wait`; dropped, it has taken none.
        #[deprecated(note = "use `ephemeral_consume`")]
        fn ephemeral_pop(
            &self,
            pop: Pop,
            wait: Option<Duration>,
        ) -> impl Future<Output = Result<Vec<Delivered>, EphemeralError>> + Send;

        /// Takes messages with [`EphemeralPop::is_confined`].
        #[deprecated(note = "use `ephemeral_consume`")]
        fn ephemeral_pop_confined(
            &self,
            pop: Pop,
            wait: Option<Duration>,
        ) -> impl Future<Output = Result<Vec<Delivered>, EphemeralError>> + Send {
            self.ephemeral_pop(pop, wait)
        }
    };
}

pub(crate) use {superseded_ephemeral, superseded_reads, superseded_writes};
