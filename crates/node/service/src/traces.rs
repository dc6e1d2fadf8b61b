//! Stores traces.

use std::time::Duration;

use bytes::Bytes;
use queen_api::{CallError, NewMessage, Pushes, QueueChange, RequestId, Trace, TracesOf};
use queen_cycle::{Command, PreparedTransaction, Purpose, TransactionOutcome};
use queen_model::Refusal;
use queen_ops::kv::{Expiry, KvAction, KvOp};
use queen_record::hash::tx_hash;
use queen_record::ids::{Tenant, Uuid};
use queen_views::trace_queue::{QUEUE, changes, keeper, place};

use crate::handed::{Handed, hand_over};
use crate::{Node, Service};

/// Bytes of a name at most: a store's key of 511 less tenant, namespace and their length.
const NAME_BYTES_MAX: usize = 511 - 17 - QUEUE.len();

/// Bytes of all copies of one trace at most.
const COPIES_BYTES_MAX: usize = 16 << 20;

#[expect(clippy::missing_errors_doc, reason = "as `Api`")]
impl<N: Node> Service<N> {
    /// Stores a trace under its message and its names, in one step.
    pub async fn keep_trace(
        &self,
        trace: Trace,
        request: RequestId,
        deadline: Duration,
    ) -> Result<(), CallError> {
        let Trace { tenant, partition, transaction_id, names, body } = trace;
        if let Some(name) = names.iter().find(|name| name.len() > NAME_BYTES_MAX) {
            return Err(Refusal::NameTooLong { bytes: name.len(), max: NAME_BYTES_MAX }.into());
        }
        // It is stored once for its message and once for each name.
        let (bytes, max) = ((1 + names.len()).saturating_mul(body.len()), COPIES_BYTES_MAX);
        if bytes > max {
            return Err(Refusal::TooLarge { bytes, max }.into());
        }
        let _room = self.admissions.take(tenant, bytes).await?;
        if let Some(change) = self.trace_queue_change(tenant) {
            self.configure_queue(change, deadline).await?;
        }
        let keeper = keeper(tenant);
        let of_message = place(&TracesOf::Message(partition, transaction_id));
        // Tells the traces of a name apart by their messages.
        let message = Uuid(tx_hash(&of_message.1).0);
        let of_names = names.iter().map(|name| place(&TracesOf::Name(name.clone())));
        let places: Vec<(String, String)> = [of_message].into_iter().chain(of_names).collect();
        let item = |(partition, id)| NewMessage {
            queue: QUEUE,
            partition,
            transaction_id: Some(id),
            payload: &body,
            producer_sub: None,
            trace_id: Some(message),
            ..NewMessage::default()
        };
        let items: Vec<NewMessage<'_>> =
            places.iter().map(|(partition, id)| item((partition.as_str(), id.as_str()))).collect();
        let Handed { parts, .. } = hand_over(self.prepare(keeper, Pushes::Items(&items))?);
        let kept_s = i64::from(self.settings.traces_kept_s);
        let note = |name: String| KvOp {
            namespace: QUEUE.to_owned(),
            action: KvAction::Put {
                key: name,
                value: Bytes::from_static(b"0"),
                expires: Expiry::After(kept_s),
                expect: None,
            },
            is_required: false,
        };
        let kv = names.into_iter().map(note).collect();
        let request = self.shared_request(request);
        let outcome = self.call(deadline, |reply| {
            let mut transaction = PreparedTransaction::new(keeper, parts);
            transaction.purpose = Purpose::Internal;
            transaction.kv = kv;
            transaction.identity = request.into();
            Command::Transaction(Box::new(transaction), reply)
        });
        match outcome.await? {
            TransactionOutcome::Committed { .. } => Ok(()),
            TransactionOutcome::RolledBack(rollback)
            | TransactionOutcome::Duplicate(rollback, _) => {
                Err(Refusal::BadRequest(rollback.error).into())
            }
            TransactionOutcome::KeyRefused(_)
            | TransactionOutcome::LetterGone
            | TransactionOutcome::NotThere(_) => {
                unreachable!("nothing goes with it that can be lost")
            }
        }
    }

    /// The change that creates a tenant's trace queue or updates its options, if one is needed.
    pub(crate) fn trace_queue_change(&self, tenant: Tenant) -> Option<QueueChange> {
        let keeper = keeper(tenant);
        let changes = changes(self.settings.traces_kept_s, self.data.reader.vault().has_key())
            .task(tenant.to_string());
        let is_open = {
            let state = self.data.state.read();
            state.queue(keeper, QUEUE).is_some_and(|queue| {
                changes.apply(&queue.options, false).is_ok_and(|after| after == queue.options)
            })
        };
        (!is_open).then(|| QueueChange::new(keeper, QUEUE.to_owned(), changes))
    }
}
