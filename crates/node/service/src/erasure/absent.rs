//! Finds the queues that an erasure of every queue would miss, because no listing has them.
//!
//! A timer creates its queue only when it fires, and a result outlives the deletion of its queue.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::time::Duration;

use queen_api::{AbsentQueue, CallError};
use queen_cycle::separator_of_deleted;
use queen_ops::job::{RESULTS_NAMESPACE, StoredResult};
use queen_record::ids::Tenant;

use super::rows::ROWS_PER_STEP;
use crate::{Data, Node, Service};

#[expect(clippy::missing_errors_doc, reason = "as `Api`")]
impl<N: Node> Service<N> {
    /// The queues that do not exist but have timers or results, ordered by name.
    pub async fn absent_queues(
        &self,
        tenant: Tenant,
        deadline: Duration,
    ) -> Result<Vec<AbsentQueue>, CallError> {
        self.node.read_barrier(deadline).await?;
        self.read(move |data| {
            let mut names = queues_with_results(data, tenant);
            let state = data.state.read();
            names.extend(state.timer_queues(tenant).map(|(name, _)| name.to_owned()));
            let absent = names.into_iter().filter(|name| state.queue(tenant, name).is_none());
            let describe = |name: String| {
                let separator = separator_of_deleted(&state, tenant, &name);
                AbsentQueue { name, separator }
            };
            Ok(absent.map(describe).collect())
        })
        .await
    }
}

fn queues_with_results(data: &Data, tenant: Tenant) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let mut from = Some(String::new());
    while let Some(first) = from {
        let state = data.state.read();
        let mut rows = state.kv_from(tenant, RESULTS_NAMESPACE, Bound::Included(&first));
        for row in rows.by_ref().take(ROWS_PER_STEP) {
            let origin = StoredResult::read(row.value()).and_then(|result| result.origin);
            if let Some((queue, _)) = origin.filter(|(queue, _)| !names.contains(*queue)) {
                names.insert(queue.to_owned());
            }
        }
        from = rows.next().map(|row| row.key().to_owned());
    }
    names
}
