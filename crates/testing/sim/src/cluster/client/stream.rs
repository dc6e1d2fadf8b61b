//! A stream processor that counts: what it keeps and what it has consumed change in one step, or its count is wrong.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use queen_broker::Broker;
use queen_broker::api::prelude::*;
use queen_broker::api::{
    BatchSettle, BatchStep, CycleAnswer, CycleCommit, Pushes, QueryCycle, Registered, Registration,
    StateOp,
};
use queen_record::ids::{PartitionId, Tenant, Uuid};
use queen_state::State;

use super::{CALL_MAX, Client, Held};

/// The query's name.
const NAME: &str = "totals";
/// What it keeps for each partition.
const COUNT: &str = "count";

/// What the query has counted of a partition; 0 when it has not.
pub(crate) fn counted(state: &State, partition: PartitionId) -> u64 {
    let query = state.query_named(Tenant::DEFAULT, NAME).map(|query| query.id);
    query.map_or(0, |query| count_of(state, query, partition))
}

fn count_of(state: &State, query: Uuid, partition: PartitionId) -> u64 {
    let row = state.query_state_from((query, partition), Bound::Included(COUNT)).next();
    let text = row.and_then(|row| std::str::from_utf8(row.value()).ok());
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

impl Client {
    /// Counts the messages of a queue until the run ends.
    pub(crate) async fn count(mut self, queue: &'static str, group: &'static str) {
        while !self.world.is_over() {
            self.pause().await;
            self.count_some(queue, group).await;
        }
    }

    /// As `drain`, with what is left counted.
    pub(crate) async fn drain_counts(&mut self, queue: &str, group: &str) -> bool {
        self.until_empty(4_000, async |client| client.count_some(queue, group).await).await
    }

    /// One step of it: how many claims it took.
    async fn count_some(&mut self, queue: &str, group: &str) -> Option<usize> {
        let query = self.registered(queue).await?;
        let claims = self.pop(queue, group, 8, 2).await?;
        for held in &claims {
            self.commit(query, group, held).await;
        }
        Some(claims.len())
    }

    async fn registered(&mut self, source: &str) -> Option<Uuid> {
        let registration = Registration {
            name: NAME.to_owned(),
            source: source.to_owned(),
            sink: None,
            config_hash: "1".to_owned(),
            reset: false,
        };
        let made = |api: Arc<Broker>| async move {
            api.register(Tenant::DEFAULT, registration, CALL_MAX).await
        };
        match self.call("a registration", made).await? {
            Registered::Fresh(id) | Registered::Known(id) => Some(id),
            other => {
                self.judge().violated(format!("a registration came to {other:?}"));
                None
            }
        }
    }

    /// Reads on any node behind the read barrier, as the HTTP route does. A stale read shows as a wrong count (J13).
    async fn read_count(&self, query: Uuid, partition: PartitionId) -> Option<u64> {
        let node = self.world.any()?;
        node.api.may_read(CALL_MAX).await.then_some(())?;
        // A standby may be behind.
        node.is_primary().then(|| count_of(&node.state.read(), query, partition))
    }

    /// Adds a batch to what was counted and is done with it, all or nothing.
    async fn commit(&mut self, query: Uuid, group: &str, held: &Held) {
        self.judge().settles(group, held.partition);
        let (partition, lease) = (held.partition, held.lease);
        let count = held.messages.len() as u64;
        let mut call = self.repeated();
        // As it is when the batch is held: nobody else may change it.
        let Some(before) = self.read_count(query, partition).await else { return };
        let made = |api: Arc<Broker>, request| {
            let value = Bytes::from((before + count).to_string());
            let ops = vec![StateOp::Put { key: COUNT.to_owned(), value }];
            let step = BatchStep::Whole;
            let settle = Some(BatchSettle { group: group.to_owned(), lease, step });
            let cycle = QueryCycle { query, partition, settle, ops };
            let request = CycleCommit::new(Tenant::DEFAULT, cycle, Pushes::Items(&[]), request);
            async move { api.commit_cycle(request, CALL_MAX).await }
        };
        match self.repeat("a cycle", &mut call, 200, made).await {
            Some(CycleAnswer::Committed { .. }) => {
                self.judge().count("cycles");
                self.acknowledged(group, held, held.messages.len());
            }
            // A lease that ran out while nobody led.
            Some(_) => self.judge().count("cycles refused"),
            None => {}
        }
    }
}
