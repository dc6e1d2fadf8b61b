//! The broker's [`DeadLetters`].

use std::time::Duration;

use queen_api::subjects::DeadLetters;
use queen_api::{
    BulkReplayRequest, BulkReplayed, CallError, DeadLetterRequest, LetterOrigin, LetterRef,
    LetterSelect, ListedLetters, Replay, ReplayRequest, async_trait,
};
use queen_record::ids::Tenant;
use queen_views as views;

use crate::service::Broker;

#[async_trait]
impl DeadLetters for Broker {
    async fn list_dead_letters(
        &self,
        DeadLetterRequest { query, scope, .. }: DeadLetterRequest,
    ) -> Result<ListedLetters, CallError> {
        let service = &self.shared.service;
        service.read(move |data| views::list_dead_letters(&data.views, &query, &scope)).await
    }

    fn dead_letter_counts(&self) -> Vec<(Tenant, String, u64)> {
        let state = self.shared.data.state.read();
        let queues = state.catalog().all_queues().filter(|queue| queue.letters().count() > 0);
        queues
            .map(|queue| (queue.tenant, queue.name.to_string(), queue.letters().count()))
            .collect()
    }

    async fn locate_letter(
        &self,
        tenant: Tenant,
        letter: LetterRef,
    ) -> Result<Option<LetterOrigin>, CallError> {
        self.shared.service.letter_origin(tenant, letter).await
    }

    async fn replay_letter(
        &self,
        request: ReplayRequest,
        deadline: Duration,
    ) -> Result<Option<Replay>, CallError> {
        let apply_preset =
            |request: &mut ReplayRequest, origin: &_| request.apply_preset(self, origin);
        self.shared.service.replay_one(request, apply_preset, deadline).await
    }

    async fn replay_dead_letters(
        &self,
        request: BulkReplayRequest,
        deadline: Duration,
    ) -> Result<BulkReplayed, CallError> {
        self.shared.service.replay_in_bulk(request.replay, request.scope, deadline).await
    }

    async fn delete_dead_letters(
        &self,
        request: DeadLetterRequest,
        deadline: Duration,
    ) -> Result<u64, CallError> {
        self.shared.service.remove_requested(request, deadline).await
    }

    async fn delete_letters(
        &self,
        tenant: Tenant,
        select: LetterSelect,
        deadline: Duration,
    ) -> Result<u64, CallError> {
        self.shared.service.remove_letters(tenant, select, deadline).await
    }
}
