//! The broker's [`Browse`].

use queen_api::subjects::Browse;
use queen_api::{
    BrowseRequest, CallError, Changed, ChangedQuery, FETCH_WAIT_MAX, FetchRequest, FetchedMessages,
    Limited, MessageList, MessageReport, OffsetFound, OffsetQuery, PartitionRef, async_trait,
};
use queen_record::ids::{PartitionId, Tenant};
use queen_views as views;
use queen_views::Fetch;
use queen_views::arrivals::Waiter;
use tokio::time::{Instant, timeout_at};

use crate::service::Broker;

#[async_trait]
impl Browse for Broker {
    async fn list_messages(
        &self,
        BrowseRequest { query, scope }: BrowseRequest,
    ) -> Result<Limited<MessageList>, CallError> {
        let service = &self.shared.service;
        service.read(move |data| views::list_messages(&data.views, &query, &scope)).await
    }

    async fn message_report(
        &self,
        tenant: Tenant,
        partition: PartitionRef,
        transaction_id: String,
    ) -> Result<Option<MessageReport>, CallError> {
        self.shared
            .service
            .read(move |data| {
                views::message_report(&data.views, tenant, partition, &transaction_id)
            })
            .await
    }

    async fn fetch(&self, request: FetchRequest) -> Result<Vec<FetchedMessages>, CallError> {
        let until = Instant::now() + request.wait.min(FETCH_WAIT_MAX);
        let waits = !request.wait.is_zero();
        let earliest = self.shared.arrivals.topic_wake().map(|after| Instant::now() + after);
        let mut fetch = self.fetch_more(Fetch::new(request)).await?;
        let mut waiter: Option<Waiter> = None;
        let mut is_queue_written = false;
        while waits && !fetch.is_enough() && !self.shared.arrivals.is_stopped() {
            let watched = fetch.watched(earliest.is_some() && fetch.is_empty());
            match &waiter {
                Some(waiter) if waiter.watched() == watched => {
                    let early = earliest.filter(|_| is_queue_written);
                    let until = early.map_or(until, |early| early.min(until));
                    // On a busy queue a wake is always pending, and the timeout alone would never fire.
                    if Instant::now() >= until || timeout_at(until, waiter.woken()).await.is_err() {
                        break;
                    }
                }
                // What arrived before the registration is read by one more pass.
                _ => match self.shared.arrivals.wait_for(watched) {
                    Some(registered) => waiter = Some(registered),
                    None => break,
                },
            }
            // Read before the pass, which therefore sees the write if it was to a requested partition.
            is_queue_written = waiter.as_ref().is_some_and(Waiter::is_queue_written);
            fetch = self.fetch_more(fetch).await?;
        }
        let unmarked = fetch.unmarked(&self.shared.data.views);
        if !unmarked.is_empty() {
            Box::pin(self.shared.service.mark_read_by_offset(unmarked)).await;
        }
        Ok(fetch.into_messages())
    }

    async fn offsets(
        &self,
        tenant: Tenant,
        queries: Vec<OffsetQuery>,
    ) -> Result<Vec<OffsetFound>, CallError> {
        self.shared.service.read(move |data| views::offsets(&data.views, tenant, &queries)).await
    }

    async fn changed(
        &self,
        tenant: Tenant,
        queries: Vec<ChangedQuery>,
    ) -> Result<Changed, CallError> {
        self.shared
            .service
            .read(move |data| Ok(views::changed(&data.views, tenant, &queries)))
            .await
    }

    async fn traced(
        &self,
        tenant: Tenant,
        partition: PartitionRef,
    ) -> Result<Option<(PartitionId, String, String)>, CallError> {
        self.shared
            .service
            .read(move |data| Ok(views::traced(&data.views, tenant, partition)))
            .await
    }
}

impl Broker {
    /// Reads on as far as there are messages.
    async fn fetch_more(&self, mut fetch: Fetch) -> Result<Fetch, CallError> {
        self.shared.service.read(move |data| fetch.pass(&data.views).map(|()| fetch)).await
    }
}
