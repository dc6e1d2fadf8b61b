//! Lists open transactions.

use std::collections::BTreeMap;

use queen_api::{OpenTransactionQuery, OpenTransactionView};
use queen_record::ids::{Offset, PartitionId, Tenant};
use queen_state::{OpenTransaction, State};

use crate::Views;

type Place = (String, String, Option<u64>);

/// The open transactions of a tenant that a query selects.
pub fn open_transactions(
    views: &Views,
    tenant: Tenant,
    query: OpenTransactionQuery<'_>,
) -> Vec<OpenTransactionView> {
    let state = views.state.read();
    let view = |open: &OpenTransaction, places| {
        (open.tenant == tenant)
            .then(|| OpenTransactionView::new(open.owner.clone(), open.started, places))
    };
    match query {
        OpenTransactionQuery::Id(id) => {
            let mut runs: Vec<_> = state.transaction_runs(id).collect();
            runs.dedup_by_key(|(partition, _)| *partition);
            let places = runs.into_iter().filter_map(|run| place(&state, run)).collect();
            Vec::from_iter(state.open_transaction(id).and_then(|open| view(open, places)))
        }
        OpenTransactionQuery::Partition(queue, partition) => {
            let id = state.queue(tenant, queue).and_then(|it| state.partition_named(it, partition));
            let Some(id) = id else { return Vec::new() };
            let mut firsts = BTreeMap::new();
            for (run, transaction) in state.uncommitted_in(id, Offset(0)..Offset(u64::MAX)) {
                firsts.entry(transaction).or_insert(run.start);
            }
            let found = firsts.into_iter().filter_map(|(transaction, first)| {
                view(state.open_transaction(transaction)?, vec![place(&state, (id, first))?])
            });
            found.collect()
        }
        OpenTransactionQuery::Group(group) => {
            let found = state
                .open_transactions()
                .filter(|open| open.staged_bytes() > 0)
                .filter_map(|open| {
                    let places = open.positions_of(group).map(|position| {
                        (
                            position.queue.clone(),
                            position.partition.clone(),
                            position.offset.map(|it| it.0),
                        )
                    });
                    view(open, places.collect()).filter(|view| !view.places.is_empty())
                });
            found.collect()
        }
    }
}

fn place(state: &State, (id, first): (PartitionId, Offset)) -> Option<Place> {
    let row = state.partition(id)?;
    let queue = state.queue_by_number(row.queue)?.name.to_string();
    Some((queue, state.partition_name(row).to_owned(), Some(first.0)))
}
