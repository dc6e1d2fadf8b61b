//! Replaying and deleting dead letters.

use std::ops::Bound;
use std::time::Duration;

use queen_api::{
    AckStatus, BulkReplay, BulkReplayed, CallError, DeadLetterQuery, LetterOrigin, LetterRef,
    LetterSelect, NewMessage, PartitionRef, Pushes, Repair, Replay, ReplayEnd, ReplayRequest,
    Rollback, kafka,
};
use queen_cycle::{
    Command, DeleteLettersCommand, PartAnswer, PreparedTransaction, Purpose, ReplayedLetter,
    TransactionOutcome,
};
use queen_kafka_wire::envelope::Record;
use queen_kafka_wire::record_id;
use queen_model::{DlqInsert, MessageMetadata, NIL, Partitions, Refusal};
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, Tenant, Uuid};
use queen_state::LetterEntry;
use queen_views::{self as views, LoadedLetter};
use tokio::time::Instant;

use crate::Data;
use crate::handed::{Handed, hand_over, push_answer};
use crate::{Node, Service};

/// Dead letters of one command, so that a plan does not hold up other requests.
const ROWS_PER_COMMAND: usize = 1024;
/// Bytes after which a replay command takes no further dead letter.
const BYTES_PER_COMMAND: usize = 2 << 20;

/// Negative acks are slowed down while the dead letters that await a checkpoint are this many times what makes one due.
const THROTTLE_FACTOR: u64 = 4;
const THROTTLE_STEP: Duration = Duration::from_millis(10);
const THROTTLE_MAX: Duration = Duration::from_millis(500);

/// What the copies of one replay have in common.
#[derive(Clone, Copy)]
struct Copies {
    is_group_only: bool,
    is_repaired: bool,
    is_fresh: bool,
}

#[expect(clippy::missing_errors_doc, reason = "as `Api`")]
impl<N: Node> Service<N> {
    /// Delays acks that may create dead letters while the checkpoint is behind, so that a mass failure does not fill memory.
    /// The delay is short, because the lease keeps running.
    pub async fn throttle_failures<T: Sync>(&self, acks: &[T], status: fn(&T) -> AckStatus) {
        if !acks.iter().any(|ack| matches!(status(ack), AckStatus::Failed | AckStatus::DeadLetter))
        {
            return;
        }
        let until = Instant::now() + THROTTLE_MAX;
        let bytes_max = THROTTLE_FACTOR * self.settings.checkpoint_letter_bytes;
        while self.data.state.read().letter_bytes_to_unload() > bytes_max && Instant::now() < until
        {
            Box::pin(tokio::time::sleep(THROTTLE_STEP)).await;
        }
    }

    /// Replays a dead letter. `apply_preset` completes the request once its queue is known.
    pub async fn replay_one(
        &self,
        mut request: ReplayRequest,
        apply_preset: impl FnOnce(&mut ReplayRequest, &LetterOrigin),
        deadline: Duration,
    ) -> Result<Option<Replay>, CallError> {
        self.node.read_barrier(deadline).await?;
        let (tenant, of) = (request.tenant, request.letter.clone());
        let found = self.read(move |data| {
            views::load_for_replay(&data.views, find_letter(data, tenant, of).as_slice())
        });
        let Some((mut found, mut metadata)) = found.await?.pop() else { return Ok(None) };
        apply_preset(&mut request, &origin_of(&found));
        let ReplayRequest { to, is_group_only, is_fresh, repair, .. } = request;
        let queue = to.queue.unwrap_or_else(|| found.letter.queue.clone());
        let partition = to.partition.unwrap_or_else(|| found.partition.clone());
        let is_moved = queue != found.letter.queue || partition != found.partition;
        if is_group_only && is_moved {
            let text = "failedGroupOnly cannot be combined with another queue or partition";
            return Err(Refusal::BadRequest(text.to_owned()).into());
        }
        let transaction_id = found.letter.transaction_id.clone();
        let DlqInsert { queue: source, payload, .. } = &found.letter;
        if is_moved
            && let Some(id) = record_id::of_copy(&transaction_id, source, &found.partition, payload)
        {
            found.letter.transaction_id = id;
        }
        found.partition.clone_from(&partition);
        if let Some(metadata) = metadata.as_mut().filter(|_| is_moved) {
            metadata.headers = metadata.headers.job().for_other_place();
        }
        let copies = Copies { is_group_only, is_repaired: repair.is_some(), is_fresh };
        if let Some(Repair { payload, subject }) = repair {
            self.check_repair(&found.letter, &payload)?;
            found.letter.payload = payload;
            metadata.get_or_insert_default().producer_sub = subject;
        }
        let letters = [(found, metadata)];
        let end = self.send_replay((tenant, &queue), &letters, copies, deadline).await?;
        let [(found, _)] = letters;
        let DlqInsert { id, group, transaction_id: copy_id, .. } = found.letter;
        Ok(end.map(|end| Replay { id, queue, partition, group, transaction_id, copy_id, end }))
    }

    /// Kafka consumers would get a plain payload as a value without its key and headers.
    fn check_repair(&self, letter: &DlqInsert, payload: &[u8]) -> Result<(), CallError> {
        self.check_growth(Some(payload.len()))?;
        let id = letter.transaction_id.as_bytes();
        let key = kafka::topic_key(&letter.queue);
        let is_topic = self.data.state.read().kv(letter.tenant, kafka::NAMESPACE, &key).is_some();
        if is_topic && Record::is_envelope(&letter.payload, id) && !Record::is_envelope(payload, id)
        {
            let text = "this dead letter is a Kafka record, so its new payload must be an envelope \
                        like its own, with k and v in base64";
            return Err(Refusal::BadRequest(text.to_owned()).into());
        }
        Ok(())
    }

    /// Replays in chunks, one after the other, and stops at the first refusal so that no partition's order has a gap.
    pub async fn replay_in_bulk(
        &self,
        request: BulkReplay,
        scope: Partitions,
        deadline: Duration,
    ) -> Result<BulkReplayed, CallError> {
        let BulkReplay { mut filter, is_group_only, is_fresh, is_dry_run } = request;
        let (tenant, queue) = (filter.tenant, required_queue(&filter)?);
        let stop_at = Instant::now() + deadline / 2;
        let copies = Copies { is_group_only, is_repaired: false, is_fresh };
        self.node.read_barrier(deadline).await?;
        let next = Micros(self.data.state.read().last_time().0 + 1);
        let before = *filter.to.insert(filter.to.map_or(next, |to| to.min(next)));
        let (entries, matched) =
            self.read(move |data| views::oldest_letters(&data.views, &filter, &scope)).await?;
        let mut done =
            BulkReplayed { matched, replayed: 0, remaining: matched, before, refusal: None };
        let mut entries = entries.into_iter();
        while !is_dry_run && entries.len() > 0 && (done.replayed == 0 || Instant::now() < stop_at) {
            let chunk = next_chunk(&mut entries);
            let letters = self.read(move |data| {
                views::load_for_replay(&data.views, &chunk).map(|letters| (letters, chunk.len()))
            });
            let (letters, selected) = letters.await?;
            done.remaining -= selected - letters.len();
            let (mut rest, mut step) = (&letters[..], letters.len().max(1));
            while let Some((batch @ [(first, _), ..], later)) = rest.split_at_checked(step) {
                match self.send_replay((tenant, &queue), batch, copies, deadline).await? {
                    Some(ReplayEnd::Moved(_) | ReplayEnd::Duplicate(_)) => done.replayed += step,
                    // One of them fails the whole chunk: find it.
                    _ if step > 1 => {
                        step = 1;
                        continue;
                    }
                    None => {}
                    Some(ReplayEnd::Refused(Rollback { error: reason, .. })) => {
                        return Ok(BulkReplayed {
                            refusal: Some(format!("dead letter {}: {reason}", first.letter.id)),
                            ..done
                        });
                    }
                }
                (rest, done.remaining) = (later, done.remaining - step);
            }
        }
        Ok(done)
    }

    /// Replays all of the dead letters or none. The result describes the first; `None` if one no longer exists.
    async fn send_replay(
        &self,
        (tenant, queue): (Tenant, &str),
        letters: &[(LoadedLetter, Option<MessageMetadata>)],
        Copies { is_group_only, is_repaired, is_fresh }: Copies,
        deadline: Duration,
    ) -> Result<Option<ReplayEnd>, CallError> {
        // A copy is ready when it is stored, so it has its whole expiry.
        let headers: Vec<_> = letters
            .iter()
            .map(|(_, metadata)| metadata.as_ref().map(|it| it.headers.block()).unwrap_or_default())
            .map(|block| block.job().without_lateness())
            .collect();
        let items: Vec<_> = letters
            .iter()
            .zip(&headers)
            .map(|((found, metadata), headers)| NewMessage {
                queue,
                partition: &found.partition,
                transaction_id: Some(&found.letter.transaction_id),
                payload: &found.letter.payload,
                producer_sub: metadata.as_ref().and_then(|it| it.producer_sub.as_deref()),
                headers: headers.block(),
                trace_id: metadata.as_ref().and_then(|it| it.trace_id),
                ..NewMessage::default()
            })
            .collect();
        let sealing =
            self.sealing().derived(letters.iter().any(|(found, _)| found.letter.encrypted));
        let ids = |count| self.node.mint_ids(count);
        let prepared = self.prepare_with(tenant, Pushes::Items(&items), &ids, sealing);
        let Handed { parts, minted, places } = match prepared {
            Err(CallError::Refused(refusal)) => {
                let rollback = Rollback::of_refusal(&refusal, refusal.to_string());
                return Ok(Some(ReplayEnd::Refused(rollback)));
            }
            prepared => hand_over(prepared?),
        };
        let mut transaction = PreparedTransaction::new(tenant, parts);
        let replayed = letters
            .iter()
            .zip(&places)
            .map(|((LoadedLetter { letter, .. }, _), place)| ReplayedLetter {
                queue: letter.queue.clone(),
                id: letter.id,
                copy: *place,
                only_for: is_group_only.then(|| letter.group.clone()),
                is_repaired,
                is_fresh,
            })
            .collect();
        transaction.purpose = Purpose::Replay(replayed);
        let command = |reply| Command::Transaction(Box::new(transaction), reply);
        Ok(match self.call(deadline, command).await? {
            TransactionOutcome::LetterGone => None,
            TransactionOutcome::KeyRefused(_) | TransactionOutcome::NotThere(_) => {
                unreachable!("a replay has no keys and no cycle")
            }
            TransactionOutcome::RolledBack(rollback)
            | TransactionOutcome::Duplicate(rollback, _) => Some(ReplayEnd::Refused(rollback)),
            TransactionOutcome::Committed { parts, .. } => {
                let parts: Vec<PartAnswer> = parts.into_iter().map(Ok).collect();
                let Some(&place) = places.first() else {
                    unreachable!("a replay has a dead letter")
                };
                Some(ReplayEnd::Moved(push_answer(place, &minted, &parts)))
            }
        })
    }

    /// Where a dead letter comes from.
    pub async fn letter_origin(
        &self,
        tenant: Tenant,
        of: LetterRef,
    ) -> Result<Option<LetterOrigin>, CallError> {
        let found = self.read(move |data| {
            views::load_letters(&data.views, find_letter(data, tenant, of).as_slice())
        });
        Ok(found.await?.first().map(origin_of))
    }

    /// Deletes the dead letters of a queue or a message.
    pub async fn remove_letters(
        &self,
        tenant: Tenant,
        select: LetterSelect,
        deadline: Duration,
    ) -> Result<u64, CallError> {
        match select {
            LetterSelect::Queue { queue, group } => {
                let filter = DeadLetterQuery {
                    tenant,
                    queue: Some(queue),
                    group,
                    limit: usize::MAX,
                    ..DeadLetterQuery::default()
                };
                self.remove_listed(filter, Partitions::All, deadline).await
            }
            LetterSelect::Message { partition, transaction_id } => {
                self.node.read_barrier(deadline).await?;
                let found = self.read(move |data| {
                    Ok(letters_of_message(data, tenant, partition, &transaction_id))
                });
                let Some((queue, entries)) = found.await? else { return Ok(0) };
                let ids: Vec<Uuid> = entries.iter().map(|entry| entry.header().id).collect();
                self.remove_ids((tenant, &queue), &ids, deadline).await
            }
        }
    }

    /// Deletes the one dead letter that the request names, or else those that it would list.
    pub async fn remove_requested(
        &self,
        request: queen_api::DeadLetterRequest,
        deadline: Duration,
    ) -> Result<u64, CallError> {
        let Some(id) = request.delete_only else {
            return self.remove_listed(request.query, request.scope, deadline).await;
        };
        let queue = required_queue(&request.query)?;
        self.remove_ids((request.query.tenant, &queue), &[id], deadline).await
    }

    /// Deletes the dead letters that a listing would show.
    pub async fn remove_listed(
        &self,
        filter: DeadLetterQuery,
        scope: Partitions,
        deadline: Duration,
    ) -> Result<u64, CallError> {
        let (tenant, queue) = (filter.tenant, required_queue(&filter)?);
        self.node.read_barrier(deadline).await?;
        let ids =
            self.read(move |data| views::listed_letters(&data.views, &filter, &scope)).await?;
        self.remove_ids((tenant, &queue), &ids, deadline).await
    }

    async fn remove_ids(
        &self,
        (tenant, queue): (Tenant, &str),
        ids: &[Uuid],
        deadline: Duration,
    ) -> Result<u64, CallError> {
        let mut removed = 0;
        for chunk in ids.chunks(ROWS_PER_COMMAND) {
            let (queue, ids) = (queue.to_owned(), chunk.to_vec());
            let command =
                |reply| Command::DeleteLetters(DeleteLettersCommand { tenant, queue, ids, reply });
            removed += self.call(deadline, command).await?;
        }
        Ok(removed)
    }
}

fn origin_of(LoadedLetter { letter, partition }: &LoadedLetter) -> LetterOrigin {
    let (queue, group) = (letter.queue.clone(), letter.group.clone());
    LetterOrigin { id: letter.id, queue, partition: partition.clone(), group }
}

fn required_queue(filter: &DeadLetterQuery) -> Result<String, Refusal> {
    filter.queue.clone().ok_or_else(|| Refusal::BadRequest("queue is required".to_owned()))
}

fn next_chunk(entries: &mut impl Iterator<Item = LetterEntry>) -> Vec<LetterEntry> {
    let (mut chunk, mut bytes) = (Vec::new(), 0);
    while chunk.len() < ROWS_PER_COMMAND
        && bytes < BYTES_PER_COMMAND
        && let Some(entry) = entries.next()
    {
        bytes += entry.payload_bytes() + entry.transaction_bytes() + entry.error_json_bytes();
        chunk.push(entry);
    }
    chunk
}

/// The queue of a message, and the message's dead letters.
fn letters_of_message(
    data: &Data,
    tenant: Tenant,
    partition: PartitionRef,
    transaction_id: &str,
) -> Option<(String, Vec<LetterEntry>)> {
    let PartitionRef::Number(id) = views::numbered(&data.views, partition) else { return None };
    let (state, hash) = (data.state.read(), tx_hash(transaction_id));
    let queue =
        state.queue_by_number(state.partition(id)?.queue).filter(|queue| queue.tenant == tenant)?;
    let entries =
        queue.letters().entries_from(Bound::Included((id, i64::MIN, Micros(i64::MIN), NIL)));
    let entries = entries
        .take_while(|entry| entry.header().partition == id)
        .filter(|entry| entry.transaction() == hash);
    Some((queue.name.to_string(), entries.cloned().collect()))
}

fn find_letter(data: &Data, tenant: Tenant, of: LetterRef) -> Option<LetterEntry> {
    match of {
        LetterRef::Id(id) => data
            .state
            .read()
            .catalog()
            .queues(tenant)
            .find_map(|queue| queue.letters().entry(id))
            .cloned(),
        LetterRef::Message { partition, transaction_id } => {
            let (_, entries) = letters_of_message(data, tenant, partition, &transaction_id)?;
            entries.into_iter().max_by_key(|entry| (entry.header().failed, entry.header().id))
        }
    }
}
