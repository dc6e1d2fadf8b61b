//! Ties the results of jobs to their partitions, and encrypts them with those.

use bytes::Bytes;
use queen_api::{CallError, KvAction, KvOp};
use queen_cipher::QueueSealing;
use queen_ops::job::{RESULTS_NAMESPACE, StoredResult};
use queen_record::ids::{PartitionId, Tenant, Uuid};
use queen_state::{LetterEntry, Queue, State};

use crate::prepare::sealed;
use crate::{Node, Service};

/// A worker writes a dead letter's result just after the ack, so only the newest are searched.
const LETTER_AGE_MAX_S: i64 = 120;
const LETTERS_MAX: usize = 8192;

/// Whether a call reads or writes a result.
pub(crate) fn has_results(ops: &[KvOp]) -> bool {
    ops.iter().any(|op| op.namespace == RESULTS_NAMESPACE)
}

impl<N: Node> Service<N> {
    /// Replaces the value of each result that a call writes by its stored form. `acked` has the
    /// partitions of the call's acks.
    pub(crate) fn tie_results(
        &self,
        tenant: Tenant,
        ops: &mut [KvOp],
        acked: impl Iterator<Item = PartitionId>,
    ) -> Result<(), CallError> {
        let mut acked: Vec<_> = acked.collect();
        acked.dedup();
        for op in ops.iter_mut().filter(|op| op.namespace == RESULTS_NAMESPACE) {
            if let KvAction::Put { key, value, .. } = &mut op.action {
                *value = self.stored_result(tenant, (key, value), &acked)?;
            }
        }
        Ok(())
    }

    fn stored_result(
        &self,
        tenant: Tenant,
        (key, value): (&str, &Bytes),
        acked: &[PartitionId],
    ) -> Result<Bytes, CallError> {
        let (origin, sealing) = {
            let state = self.data.state.read();
            let partition = match acked {
                [] => partition_of_letter(&state, tenant, key),
                [only] => Some(*only),
                _ => None,
            };
            let origin = partition.and_then(|id| names_of(&state, tenant, id));
            let sealing = self.result_sealing(&state, tenant, origin.map(|(queue, _)| queue));
            (origin.map(|(queue, name)| (queue.name.clone(), name.to_owned())), sealing)
        };
        let origin = origin.as_ref().map(|(queue, partition)| (&**queue, &**partition));
        if origin.is_none() && sealing.is_none() {
            return Ok(value.clone());
        }
        let stored = sealing.map(|it| sealed(it, RESULTS_NAMESPACE, value)).transpose()?;
        let data = stored.as_ref().map_or(&**value, |stored| &stored.data);
        Ok(StoredResult { origin, data, is_encrypted: stored.is_some() }.to_bytes())
    }

    /// `None` if the result stays plain. One of an unknown queue may be that of any encrypted one.
    fn result_sealing(
        &self,
        state: &State,
        tenant: Tenant,
        queue: Option<&Queue>,
    ) -> Option<QueueSealing<'_>> {
        let vault = Some(self.data.reader.vault()).filter(|vault| vault.is_in_use())?;
        let encrypted = || state.catalog().queues(tenant).find(|it| it.options.encryption_enabled);
        let queue = queue.or_else(encrypted)?;
        Some(vault.sealing_of(state, tenant, &queue.name)).filter(QueueSealing::is_due)
    }
}

fn names_of(state: &State, tenant: Tenant, id: PartitionId) -> Option<(&Queue, &str)> {
    let row = state.partition(id)?;
    let queue = state.queue_by_number(row.queue).filter(|queue| queue.tenant == tenant)?;
    Some((queue, state.partition_name(row)))
}

/// The partition of the recent dead letter whose result has this key.
fn partition_of_letter(state: &State, tenant: Tenant, key: &str) -> Option<PartitionId> {
    let (group, id) = key.rsplit_once('/')?;
    let id = Uuid::parse(id)?;
    let since = state.last_time().plus_seconds(-LETTER_AGE_MAX_S);
    state.catalog().queues(tenant).filter(|it| it.group(group).is_some()).find_map(|queue| {
        let newest = queue.letters().entries_before(None).map(LetterEntry::header);
        let mut recent = newest.take(LETTERS_MAX).take_while(|letter| letter.failed >= since);
        recent.find(|letter| letter.message_id == Some(id)).map(|letter| letter.partition)
    })
}
