//! Retries everything that waits in a key or a prefix, some partitions at a time.

use std::collections::BTreeMap;
use std::time::Duration;

use queen_api::{CallError, Retried, Selection};
use queen_cycle::{Command, RetryCommand};
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, PartitionId};
use queen_state::State;

use crate::erasure::rows::ROWS_PER_STEP;
use crate::{Node, Service};

/// Partitions that are looked at for one command, under several holds of the lock.
const SCANNED_PER_STEP: usize = 16 * ROWS_PER_STEP;

impl<N: Node> Service<N> {
    /// See [`queen_api::subjects::Delivery::retry_in`].
    ///
    /// # Errors
    /// As `Api`. The earlier steps have then taken effect.
    pub async fn retry_in(
        &self,
        selection: Selection,
        group: String,
        failed_by: Option<Micros>,
        deadline: Duration,
    ) -> Result<Option<Retried>, CallError> {
        self.node.read_barrier(deadline).await?;
        let (mut sum, mut from) = (Retried::default(), Some(PartitionId(0)));
        while let Some(first) = from {
            let (selection, group) = (selection.clone(), group.clone());
            let step = self.read(move |data| Ok(next_step(&data.state, &selection, &group, first)));
            let Some((command, next)) = step.await? else { return Ok(None) };
            from = next;
            if !(command.partitions.is_empty() && command.delayed.is_empty()) {
                let command = RetryCommand { failed_by, ..command };
                let done =
                    self.call(deadline, |reply| Command::Retry(command.into(), reply)).await?;
                sum.partitions += done.partitions;
                sum.keys += done.keys;
            }
        }
        Ok(Some(sum))
    }
}

/// The next command, and where to continue; `None` without the queue or the group.
fn next_step(
    state: &parking_lot::RwLock<State>,
    Selection { tenant, queue: name, partitions: scope, .. }: &Selection,
    group: &str,
    first: PartitionId,
) -> Option<(RetryCommand, Option<PartitionId>)> {
    let limits = {
        let state = state.read();
        state.limits(state.queue(*tenant, name)?, group).unwrap_or_default()
    };
    let (mut partitions, mut delayed) = (Vec::new(), BTreeMap::new());
    let (mut from, mut scanned) = (Some(first), 0);
    while let Some(start) = from
        && scanned < SCANNED_PER_STEP
        && partitions.len() + delayed.len() < ROWS_PER_STEP
    {
        let state = state.read();
        let queue = state.queue(*tenant, name)?;
        let number = queue.group(group)?.number;
        let ids;
        (ids, from) = state.partitions_in((queue, scope), start, ROWS_PER_STEP);
        scanned += ROWS_PER_STEP;
        if state.key_delays(queue, group).next().is_some() {
            let rows = ids.iter().filter_map(|id| state.partition(*id));
            // A delay can outlast the partitions of its key, so the scope's own names count too.
            let own = <[_; 2]>::from(scope.fields()).into_iter().flatten();
            for name in rows.map(|row| state.partition_name(row)).chain(own) {
                let key = tx_hash(limits.key_of(name));
                if !delayed.contains_key(&key.0) && state.key_delay(queue, group, key).is_some() {
                    delayed.insert(key.0, name.to_owned());
                }
            }
        }
        partitions.extend(ids.into_iter().filter(|id| {
            let mut cursors = state.cursors_of(*id, number);
            cursors.any(|it| {
                let retry = it.retry_state();
                it.failures().is_some() || retry.not_before.is_some() || retry.trial.is_some()
            })
        }));
    }
    let command = RetryCommand {
        tenant: *tenant,
        queue: name.clone(),
        group: group.to_owned(),
        partitions,
        delayed: delayed.into_values().collect(),
        failed_by: None,
    };
    Some((command, from))
}
