//! Jobs: transactions that complete a message and write others, under caps and quotas.

use std::collections::BTreeSet;

use queen_broker::api::{AckStatus, Acks, GroupAck, RefusalKind};
use queen_broker::cycle::{Command, PreparedTransaction, TransactionOutcome};
use queen_planner_ingest::push::PushVerdict;

use super::acks::verdicts_of;
use super::cases::{Case, Way};
use super::check;
use super::model::{GROUPS, Key, Message, Next, Presence};
use super::quotas::{Full, Write, bytes_of};
use super::script::{Item, Writes};
use super::world::{World, choose};

/// Bits for [`World::new_messages`] that repeat no ID.
pub(super) const UNIQUE_IDS: u64 = 0x0203_0401;

/// The messages for one partition.
type Output = (usize, Vec<Message>);

impl World {
    /// Completes a leased message, if there is one, and writes in the same transaction.
    pub(super) fn forward(&mut self, key: Key, pick: u64, writes: &Writes) -> Result<(), String> {
        let lease = self.model.progress(key).lease.as_ref().map(|it| it.id);
        let input = lease.and_then(|_| choose(&self.model.acknowledgeable(key), pick));
        let outputs = self.outputs(writes, input.map(|offset| (key.1, offset)));
        if outputs.is_empty() {
            return Ok(());
        }
        // A poll would be served between the ack and the pushes.
        self.abandon(|_| true)?;
        let parts = outputs.iter().flat_map(|(to, messages)| self.prepare(*to, messages).parts);
        let mut transaction = PreparedTransaction::new(self.tenant, parts.collect());
        let item = Item::plain(AckStatus::Completed);
        let ack = input.map(|offset| self.ack_of((key.1, offset), lease, item));
        transaction.acks.extend(ack.map(|ack| GroupAck::new(GROUPS[key.0].name.into(), ack)));
        let is_link = matches!(writes, Writes::Link(_));
        transaction.links.places.extend(is_link.then_some((0, 0)));

        let counts: Vec<_> = outputs.iter().map(|(to, it)| (*to, it.len() as u64)).collect();
        let sizes: Vec<_> = transaction.parts.iter().map(|part| bytes_of(part, 0)).collect();
        let way = if is_link { Way::Link } else { Way::Transaction };
        let mut write = self.write_of(way, &transaction.parts);
        // An ack also completes the messages before its own.
        let completed = self.model.pending(key).into_iter().filter(|at| Some(*at) <= input).count();
        write.has_margin = counts.iter().map(|it| it.1).sum::<u64>() <= completed as u64;
        let fits_caps = self.model.fits_caps(&counts, input.map(|offset| (key, offset)));

        let outcome = self.node.ask(|reply| Command::Transaction(Box::new(transaction), reply))?;
        if self.check_cancelled(key, input, &outcome)? {
            return Ok(());
        }
        let verdicts = match verdicts_of(outcome)? {
            Ok(verdicts) => verdicts,
            Err(full) => {
                self.check_refused_job(full, &write, fits_caps)?;
                return input.map_or(Ok(()), |offset| self.wait_for_room(key, offset));
            }
        };
        let is_duplicate = matches!(verdicts[0][0], PushVerdict::Duplicate(_));
        if !is_duplicate {
            check!(fits_caps, "{counts:?} was committed beyond a cap");
            self.check_admitted(&write)?;
            self.cases.note_if(!self.model.fits_caps(&counts, None), Case::JobAtCap);
            self.cases.note_if(write.needs_margin(), Case::JobWithinMargin);
        }
        if let Some(offset) = input {
            self.cases.note_if(self.has_waited_long(key, offset), Case::CommitAfterLongWait);
            self.model.acknowledge(key, &[(offset, item)].into(), true);
        }
        for ((to, messages), bytes) in outputs.into_iter().zip(sizes).filter(|_| !is_duplicate) {
            self.model.append_all(to, messages, bytes);
        }
        self.check_bound(write.has_margin)
    }

    /// Whether a job's writes were refused because its ack would complete a cancelled message.
    fn check_cancelled(
        &mut self,
        key: Key,
        input: Option<usize>,
        outcome: &TransactionOutcome,
    ) -> Result<bool, String> {
        let is_refused = matches!(outcome, TransactionOutcome::RolledBack(it) if it.reason == RefusalKind::JobCancelled);
        let (all, lease) =
            (&self.model.partitions[key.1].cancelled, &self.model.reader(key).progress.lease);
        let is_before = |cancelled: &BTreeSet<usize>| cancelled.iter().any(|it| Some(*it) < input);
        let must = lease.as_ref().is_some_and(|it| is_before(&it.cancelled));
        // A new leader does not know which messages were delivered.
        let may = must || lease.as_ref().is_some_and(|it| it.is_inherited && is_before(all));
        check!(if is_refused { may } else { !must }, "{key:?}: {input:?} ended as {outcome:?}");
        self.cases.note_if(must, Case::WritesOfCancelledJob);
        Ok(is_refused)
    }

    /// What the libraries do when a job is refused. However often that happens, its message must
    /// stay pending: `check_attempt` lets no such delivery count for a later one either.
    fn wait_for_room(&mut self, key: Key, offset: usize) -> Result<(), String> {
        let item =
            Item { delay_ms: Some(700), waits_for_room: true, ..Item::plain(AckStatus::Retry) };
        let lease = self.model.progress(key).lease.as_ref().map(|it| it.id);
        let ack = self.ack_of((key.1, offset), lease, item);
        let acks = Acks::new(self.tenant, GROUPS[key.0].name.into(), vec![ack]);
        let results = self.node.ask(|reply| Command::Ack(acks, reply))?;
        check!(
            results[0].as_ref().is_ok_and(|done| !done.dead_lettered),
            "{key:?}: the wait of {offset} ended as {results:?}"
        );
        self.model.acknowledge(key, &[(offset, item)].into(), true);
        // The comparison after the step shows that the node has done the same.
        self.model.tidy();
        let next = self.model.next(key);
        check!(
            self.model.is_open(key, offset) && next != Next::Held,
            "{key:?}: waiting for room has given up {offset}, and left {next:?}"
        );
        self.model.reader_mut(key).slots[offset].waits += 1;
        self.cases.note_if(self.has_waited_long(key, offset), Case::LongWait);
        self.cases.note_if(matches!(next, Next::WaitingForRoom(_)), Case::LagShowsWait);
        Ok(())
    }

    fn has_waited_long(&self, key: Key, offset: usize) -> bool {
        let waits = self.model.reader(key).slots[offset].waits;
        (1..waits).contains(&self.model.options.max_deliveries)
    }

    /// `input` is the partition and the offset of the job's message.
    fn outputs(&mut self, writes: &Writes, input: Option<(usize, usize)>) -> Vec<Output> {
        match *writes {
            Writes::Pushes(ref pushes) => {
                let output = |&(to, count): &(usize, u64)| {
                    (to, self.new_messages(to, (count, UNIQUE_IDS), Presence::Stored))
                };
                pushes.iter().map(output).collect()
            }
            Writes::Link(to) => Vec::from_iter(input.map(|(partition, offset)| {
                let new = self.new_messages(to, (1, UNIQUE_IDS), Presence::Stored).remove(0);
                let Message { id, color, bits, .. } =
                    self.model.partitions[partition].messages[offset].clone();
                (to, vec![Message { id, color, bits, ..new }])
            })),
        }
    }

    fn check_refused_job(
        &mut self,
        full: Full,
        write: &Write,
        fits_caps: bool,
    ) -> Result<(), String> {
        if full == Full::Backlog {
            check!(!fits_caps, "a cap has refused {write:?}, which fits");
            self.cases.note(Case::JobRefusedByCap);
            return Ok(());
        }
        self.cases.note_if(write.has_margin, Case::JobBeyondMargin);
        self.check_refused(write)
    }
}
