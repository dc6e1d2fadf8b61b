//! The scripted [`DeadLetters`].

use std::time::Duration;

use queen_api::subjects::DeadLetters;
use queen_api::{
    BulkReplayRequest, BulkReplayed, DeadLetterRequest, LetterOrigin, LetterRef, LetterSelect,
    ListedLetters, Replay, ReplayRequest, async_trait,
};
use queen_record::ids::{Micros, Tenant};

use super::{Called, Fake};
use crate::fake_reads::narrow;

#[async_trait]
impl DeadLetters for Fake {
    async fn list_dead_letters(&self, request: DeadLetterRequest) -> Called<ListedLetters> {
        let DeadLetterRequest { mut query, scope, .. } = request;
        narrow(&mut query.partition, scope);
        self.reads.letter_queries.lock().unwrap().push(query);
        Ok(self.reads.letters.lock().unwrap().clone())
    }

    fn dead_letter_counts(&self) -> Vec<(Tenant, String, u64)> {
        vec![(Tenant::DEFAULT, "a\"b".to_owned(), 3)]
    }

    async fn locate_letter(&self, _: Tenant, _: LetterRef) -> Called<Option<LetterOrigin>> {
        Ok(None)
    }

    async fn replay_letter(
        &self,
        ReplayRequest { letter, to, .. }: ReplayRequest,
        _: Duration,
    ) -> Called<Option<Replay>> {
        self.replays.lock().unwrap().push((letter, to));
        Ok(self.replayed.lock().unwrap().pop_front())
    }

    async fn replay_dead_letters(&self, _: BulkReplayRequest, _: Duration) -> Called<BulkReplayed> {
        Ok(BulkReplayed { matched: 0, replayed: 0, remaining: 0, before: Micros(0), refusal: None })
    }

    async fn delete_dead_letters(&self, _: DeadLetterRequest, _: Duration) -> Called<u64> {
        Ok(0)
    }

    async fn delete_letters(&self, _: Tenant, select: LetterSelect, _: Duration) -> Called<u64> {
        self.purges.lock().unwrap().push(select);
        Ok(*self.count.lock().unwrap())
    }
}
