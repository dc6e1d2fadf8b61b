//! The node and the model side by side, and the steps of producers and of the node itself.

use std::collections::BTreeMap;
use std::time::Duration;

use queen_broker::api::{NewMessage, QueueChange, Registered, Registration, TransactionStep};
use queen_broker::cycle::{
    Command, DeleteQueueCommand, PreparedTransaction, RegisterCommand, TransactionOutcome,
};
use queen_broker::prepare::Prepared;
use queen_model::{
    OpenTransactionId, OptionChanges, OptionValue, Patch, QueueOption, StoredOptions,
};
use queen_planner::push::PushVerdict;
use queen_record::headers::{HeaderLimits, Headers, HeadersBuilder};
use queen_record::ids::{Offset, PartitionId, Tenant, Uuid};
use queen_sim::node::EPOCH;

use super::check;
use super::model::{GROUPS, Key, Message, Model, Next, PARTITIONS, Presence, SECOND, keys};
use super::node::Node;
use super::pops::Poll;
use super::script::{Script, Step, Target, index};
use super::timers::Timer;

pub(super) const T: Tenant = Tenant::DEFAULT;
pub(super) const QUEUE: &str = "q";
pub(super) const TENTH: i64 = SECOND / 10;
/// Each step takes this long. All durations are in tenths of a second, so no deadline coincides with a step.
pub(super) const STEP: i64 = 1000;
const TRANSACTION_SECONDS: i64 = 4;

pub(super) struct World {
    pub(super) node: Node,
    pub(super) model: Model,
    pub(super) polls: Vec<Poll>,
    /// Counts tokens, IDs and transactions.
    pub(super) counter: u64,
    pub(super) query: Uuid,
    /// They outlive their queue.
    pub(super) timers: BTreeMap<usize, Timer>,
    /// How often the time may still move without a step, before a deadline could coincide with one.
    spare_ticks: usize,
    /// The open transaction, and its deadline.
    transaction: Option<(OpenTransactionId, i64)>,
}

impl World {
    pub(super) fn new(script: &Script) -> Self {
        let model = Model { now: EPOCH, version: script.version, ..Model::default() };
        let mut node = Node::new(script.version, script.has_key, EPOCH);
        let (name, source, config_hash) = ("query".into(), QUEUE.into(), "1".into());
        let registration = Registration { name, source, sink: None, config_hash, reset: false };
        let command = |reply| Command::Register(RegisterCommand { tenant: T, registration, reply });
        let Ok(Registered::Fresh(query)) = node.ask(command) else { panic!("no query") };
        let mut world = Self {
            node,
            model,
            polls: Vec::new(),
            counter: 0,
            query,
            timers: BTreeMap::new(),
            spare_ticks: 99 - script.steps.len(),
            transaction: None,
        };
        world.switch_timers(false);
        world.configure(&[]).unwrap();
        world
    }

    pub(super) fn step(&mut self, step: &Step) -> Result<(), String> {
        self.pass_time(match step {
            Step::Advance(tenths) => *tenths,
            // A timer that waits for room is looked at a hundred times in a second.
            Step::Fire(_) => 1,
            _ => 0,
        })?;
        self.check_polls()?;
        self.carry_out(step)?;
        self.check_polls()?;
        self.compare()
    }

    pub(super) fn has_spare_tick(&mut self) -> bool {
        self.spare_ticks.checked_sub(1).map(|left| self.spare_ticks = left).is_some()
    }

    pub(super) fn pass_time(&mut self, tenths: u64) -> Result<(), String> {
        let tenths = tenths.cast_signed();
        if self
            .transaction
            .is_some_and(|(_, deadline)| deadline < self.model.now + STEP + tenths * TENTH)
        {
            // A poll that something else wakes in the same step may be served before the abort, or after it.
            let waits =
                |key: Key| !matches!(self.model.next(key), Next::Nothing | Next::Uncommitted);
            let groups: Vec<_> = keys().filter(|key| waits(*key)).map(|key| key.0).collect();
            let is_limited = self.model.limits.set != queen_model::DeliveryLimits::default()
                || !self.model.key_delays.is_empty();
            self.abandon(|poll| is_limited || groups.contains(&poll.pop.group))?;
        }
        self.model.now += STEP + tenths * TENTH;
        self.model.limits.refill(STEP + tenths * TENTH);
        self.node.begin_step(self.model.now);
        self.node.settle()?;
        if self.transaction.take_if(|(_, deadline)| *deadline < self.model.now).is_some() {
            self.end_uncommitted(Presence::Gone);
        }
        Ok(())
    }

    fn carry_out(&mut self, step: &Step) -> Result<(), String> {
        match *step {
            Step::Configure(ref options) => self.configure(options),
            Step::Push { partition, count, bits, is_uncommitted } => {
                self.push(partition, (count, bits), is_uncommitted)
            }
            Step::EndTransaction { commits } => self.end_transaction(commits),
            Step::Pop(pop) => self.pop(pop),
            Step::AbandonPoll => self.abandon(|_| true),
            Step::Ack(target, route, ref items) => self.ack(self.choose(target), route, items),
            Step::Share(target, presents_lease, ref members) => {
                self.share(self.choose(target), presents_lease, members)
            }
            Step::SetTimer { key, partition, delay, bits } => {
                self.set_timer((key, partition), delay, bits)
            }
            Step::CancelTimer(key) => self.cancel_timer(key),
            Step::Fire(commit_tenths) => self.fire(commit_tenths),
            Step::Extend(target) => self.extend(self.choose(target)),
            Step::Release(target) => self.release(self.choose(target)),
            Step::ClaimQuiet(target) => self.claim_quiet((target.group, target.partition)),
            Step::Advance(_) => Ok(()),
            Step::Pause { group, partition } => self.pause((group, partition), true),
            Step::Resume(pick) => {
                let all: Vec<_> = self.model.pauses.iter().copied().collect();
                choose(&all, pick).map_or(Ok(()), |scope| self.pause(scope, false))
            }
            Step::Limits(limits) => self.set_limits(limits),
            Step::ChangeFilter(group) => self.change_filter(group),
            Step::Seek { target, is_whole_queue, place } => {
                self.seek(self.choose(target), is_whole_queue, place)
            }
            Step::Position(target, place) => self.position(self.choose(target), place),
            Step::Resubscribe { group, ago } => self.resubscribe(group, ago),
            Step::DeleteGroup { group, metadata } => self.delete_group(group, metadata),
            Step::DeleteQueue => self.delete_queue(),
            Step::Unblock { target, action, names_offset } => {
                self.unblock(self.choose(target), action, names_offset)
            }
            Step::Replay { pick, is_group_only } => self.replay(pick, is_group_only),
            Step::PurgeLetter(pick) => self.purge_letter(pick),
            Step::Cancel(target, pick) => self.cancel(self.choose(target), pick),
            Step::AckCancelled(target, status) => self.ack_cancelled(self.choose(target), status),
            Step::Purge(partition, ago) => self.purge(partition, ago),
            Step::Cap(total, per_key) => self.cap((total, per_key)),
            Step::Forward(target, pick, to) => self.forward(self.choose(target), pick, to),
            Step::Erase(partition) => self.erase(partition),
            Step::Import(target, bits) => self.import(self.choose(target), bits),
            Step::Transfer => self.transfer(),
            Step::Retention => self.node.retain().and_then(|()| self.note_removals()),
            Step::Reclaim => self
                .node
                .retain()
                .and_then(|()| self.note_removals())
                .and_then(|()| self.node.reclaim()),
            Step::ResumeExpiry => {
                self.model.is_expiry_suspended = false;
                self.node.resume_expiry()
            }
            Step::Restore => self.restore(),
            Step::Cleanup => self.node.clean().and_then(|()| self.note_removals()),
            Step::Restart { .. } | Step::Upgrade | Step::LeaderChange => {
                self.polls.clear();
                self.model.change_leader();
                match *step {
                    Step::Restart { checkpoints } => {
                        self.node.restart(self.model.version, checkpoints, false)
                    }
                    Step::Upgrade => {
                        self.model.version =
                            (self.model.version + 1).min(queen_model::KINDS_VERSION);
                        self.node.restart(self.model.version, false, false)
                    }
                    _ => self.node.change_leader(),
                }
            }
        }
    }

    fn choose(&self, Target { group, partition, is_busy }: Target) -> Key {
        let busy = keys().filter(|key| {
            let progress = &self.model.reader(*key).progress;
            is_busy
                && (progress.lease.is_some() || progress.blocker.is_some() || progress.has_expired)
        });
        choose(&busy.collect::<Vec<_>>(), (group + partition) as u64).unwrap_or((group, partition))
    }

    pub(super) fn id_of(&self, partition: usize) -> Option<PartitionId> {
        let state = self.node.state();
        state.partition_named(state.queue(T, QUEUE)?, PARTITIONS[partition])
    }

    /// The partition, unless an operation on it would create a group without its conflation or filter.
    pub(super) fn usable(&self, (group, partition): Key) -> Option<PartitionId> {
        let is_plain = !GROUPS[group].conflates && !GROUPS[group].is_filtered && group > 0;
        self.id_of(partition).filter(|_| is_plain || self.model.groups[group].start.is_some())
    }

    /// A time between two steps.
    pub(super) fn ago(&self, tenths: u64) -> i64 {
        self.model.now - tenths.cast_signed() * TENTH - STEP / 4
    }

    fn configure(&mut self, options: &[(&str, &str)]) -> Result<(), String> {
        let mut changes = OptionChanges::default().namespace("ns".into()).retry_jitter(0);
        for (name, text) in options {
            let value = match (text.parse::<i64>(), text.parse::<bool>()) {
                (Ok(number), _) => OptionValue::Number(number),
                (_, Ok(value)) => OptionValue::Boolean(value),
                _ => OptionValue::Text((*text).to_owned()),
            };
            changes.set(QueueOption::named(name).unwrap(), Patch::Set(value)).unwrap();
        }
        let change = QueueChange::new(T, QUEUE.into(), changes);
        self.node.ask(|reply| Command::ConfigureQueue(change, reply))?;
        let state = self.node.state();
        let queue = state.queue(T, QUEUE).unwrap();
        self.model.options = StoredOptions::new(queue.options.clone(), queue.retry);
        Ok(())
    }

    /// The payload and the headers, as a Kafka producer's are stored: in an encrypted queue, only
    /// the payload has the header.
    pub(super) fn content(&self, Message { color, bits, .. }: &Message) -> (String, Headers) {
        let value = if bits % 8 == 0 { "null" } else { "\"dmFsdWU=\"" };
        let (header, key) =
            (["MA==", "MQ=="][index(*color)], ["YQ==", "Yg==", "Yw=="][index(bits % 3)]);
        let payload =
            format!(r#"{{"h":[{{"k":"Color","v":"{header}"}}],"k":"{key}","v":{value}}}"#);
        let mut headers = HeadersBuilder::new(HeaderLimits::default());
        if !self.model.options.base.encryption_enabled {
            headers.add("color".to_owned(), color.to_string()).unwrap();
        }
        (payload, headers.finish())
    }

    pub(super) fn prepare(&self, partition: usize, messages: &[Message]) -> Prepared {
        let parts: Vec<_> = messages.iter().map(|message| self.content(message)).collect();
        let items = messages.iter().zip(&parts).map(|(message, (payload, headers))| {
            queen_broker::api::build!(NewMessage {
                queue: QUEUE,
                partition: PARTITIONS[partition],
                transaction_id: Some(&message.id),
                payload: payload.as_bytes(),
                headers: headers.block(),
            })
        });
        self.node.prepare(&items.collect::<Vec<_>>())
    }

    fn push(
        &mut self,
        partition: usize,
        (count, bits): (u64, u64),
        is_uncommitted: bool,
    ) -> Result<(), String> {
        if is_uncommitted && self.transaction.is_none() {
            self.counter += 1;
            let deadline = self.model.now + TRANSACTION_SECONDS * SECOND;
            let timeout = Duration::from_secs(TRANSACTION_SECONDS.cast_unsigned());
            self.transaction = Some((OpenTransactionId(self.counter), deadline));
            self.transact(Vec::new(), TransactionStep::Begin("producer".into(), timeout))?;
        }
        let presence = if is_uncommitted { Presence::Uncommitted } else { Presence::Stored };
        let messages = self.new_messages(partition, (count, bits), presence);
        let parts = self.prepare(partition, &messages).parts;
        let room = self.model.room(partition);
        let result = if is_uncommitted {
            // Whether the first message is a duplicate is not reported.
            self.transact(parts, TransactionStep::Add)?
                .map(|mut parts| parts.remove(0))
                .ok_or(count)
        } else {
            let mut produced = self.node.ask(|reply| Command::Produce(parts, reply))?;
            produced.parts.remove(0).map_err(|_| count - produced.duplicates.len() as u64)
        };
        let verdicts = match result {
            Ok(verdicts) => verdicts,
            Err(new) => {
                check!(new > room, "{new} messages were refused with room for {room}");
                return Ok(());
            }
        };
        let is_new =
            |(_, verdict): &(Message, PushVerdict)| matches!(verdict, PushVerdict::Queued { .. });
        let new: Vec<_> = messages.into_iter().zip(verdicts).filter(is_new).collect();
        check!(new.len() as u64 <= room, "{} messages were stored with room for {room}", new.len());
        for (message, _) in new {
            self.model.append(partition, message);
        }
        Ok(())
    }

    pub(super) fn new_messages(
        &mut self,
        partition: usize,
        (count, bits): (u64, u64),
        presence: Presence,
    ) -> Vec<Message> {
        let last = self.model.partitions[partition].messages.last().map(|it| it.id.clone());
        let message = |at| {
            let bits = bits >> (8 * at);
            self.counter += 1;
            let repeated = last.clone().filter(|_| at == 0 && bits % 7 == 0);
            Message {
                id: repeated.unwrap_or_else(|| format!("m{}", self.counter)),
                color: u64::from(bits % 5 < 2),
                bits: bits >> 2,
                created: self.model.now,
                presence,
                only_for: None,
                copy_of: None,
                is_superseded: false,
            }
        };
        (0..count).map(message).collect()
    }

    /// `None` if a cap has refused it.
    fn transact(
        &mut self,
        parts: Vec<queen_planner::push::PushPart>,
        step: TransactionStep,
    ) -> Result<Option<Vec<Vec<PushVerdict>>>, String> {
        let mut transaction = PreparedTransaction::new(T, parts);
        transaction.step = self.transaction.map(|(id, _)| (id, step));
        match self.node.ask(|reply| Command::Commit(Box::new(transaction), reply))? {
            TransactionOutcome::Committed { parts, .. } => Ok(Some(parts)),
            TransactionOutcome::RolledBack(it) if it.code() == "backlog_full" => Ok(None),
            other => Err(format!("a step of a transaction ended as {other:?}")),
        }
    }

    fn end_transaction(&mut self, commits: bool) -> Result<(), String> {
        if self.transaction.is_some() {
            let step = if commits { TransactionStep::Commit } else { TransactionStep::Abort };
            self.transact(Vec::new(), step)?;
            self.transaction = None;
            self.end_uncommitted(if commits { Presence::Stored } else { Presence::Gone });
        }
        Ok(())
    }

    fn end_uncommitted(&mut self, presence: Presence) {
        let messages = self.model.partitions.iter_mut().flat_map(|it| &mut it.messages);
        for message in messages.filter(|it| it.presence == Presence::Uncommitted) {
            message.presence = presence;
        }
    }

    fn delete_queue(&mut self) -> Result<(), String> {
        self.abandon(|_| true)?;
        self.node
            .ask(|reply| Command::DeleteQueue(DeleteQueueCommand((T, QUEUE.into()), reply)))?;
        self.model = Model { now: self.model.now, version: self.model.version, ..Model::default() };
        self.configure(&[])
    }

    /// A restore aborts the open transaction. The retention that follows removes no pending message by its age.
    fn restore(&mut self) -> Result<(), String> {
        if self.model.version >= 9 && self.transaction.take().is_some() {
            self.end_uncommitted(Presence::Gone);
        }
        self.polls.clear();
        self.model.change_leader();
        self.node.restart(self.model.version, false, true)?;
        if self.model.version < 7 {
            return Ok(());
        }
        self.model.is_expiry_suspended = true;
        self.node.retain().and_then(|()| self.note_removals())?;
        self.model.is_expiry_suspended = self.node.state().suspended_queues().next().is_some();
        Ok(())
    }

    /// Learns from the node what it has removed, and checks that an option allowed it.
    fn note_removals(&mut self) -> Result<(), String> {
        let StoredOptions { base, retry, .. } = self.model.options.clone();
        let ages =
            base.retention_enabled && base.retention_seconds > 0 || base.max_wait_time_seconds > 0;
        let removes_pending =
            ages && !self.model.is_expiry_suspended || retry.cleanup.retention_bytes > 0;
        for partition in 0..PARTITIONS.len() {
            let Some(id) = self.id_of(partition) else { continue };
            let state = self.node.state();
            let start = index(state.partition(id).unwrap().log_start().0);
            for key in keys().filter(|key| key.1 == partition && self.model.reads(*key)) {
                let first = self.model.pending(key).first().copied().unwrap_or(usize::MAX);
                check!(
                    first >= start || removes_pending,
                    "{key:?}: retention removed the pending {first}"
                );
            }
            self.model.trim(partition, start);
            let partition = &mut self.model.partitions[partition];
            for (offset, message) in (0..).zip(&mut partition.messages) {
                if message.presence != Presence::Gone && state.is_gap(id, Offset(offset)) {
                    check!(retry.cleanup.compaction, "{offset} has vanished");
                    message.presence = Presence::Gone;
                }
            }
        }
        Ok(())
    }
}

pub(super) fn choose<T: Copy>(values: &[T], pick: u64) -> Option<T> {
    values.get(index(pick).checked_rem(values.len())?).copied()
}
