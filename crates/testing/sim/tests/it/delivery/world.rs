//! The node and the model side by side, and the steps of the node itself.

use std::collections::BTreeMap;

use queen_broker::api::{NewMessage, QueueChange, Registered, Registration};
use queen_broker::cycle::{Command, DeleteQueueCommand, RegisterCommand};
use queen_broker::prepare::Prepared;
use queen_model::{OpenTransactionId, OptionChanges, OptionValue, Patch, QueueOption};
use queen_record::headers::{HeaderLimits, Headers, HeadersBuilder};
use queen_record::ids::{Offset, PartitionId, Tenant, Uuid};
use queen_sim_node::node::EPOCH;

use super::cases::Cases;
use super::check;
use super::model::{GROUPS, Key, Message, Model, Next, PARTITIONS, Presence, SECOND, keys};
use super::node::Node;
use super::pops::Poll;
use super::quotas::Account;
use super::script::{Script, Step, Target, index};
use super::tenants::{IdleTenant, TENANTS};
use super::timers::Timer;

pub(super) const QUEUE: &str = "q";
pub(super) const TENTH: i64 = SECOND / 10;
/// Each step takes this long. All durations are in tenths of a second, so no deadline coincides with a step.
pub(super) const STEP: i64 = 1000;

pub(super) struct World {
    pub(super) node: Node,
    pub(super) cases: Cases,
    /// How often the time may still move without a step, before a deadline could coincide with one.
    spare_ticks: usize,
    pub(super) idle: Option<IdleTenant>,
    /// The tenant whose turn it is. The following fields are its own.
    pub(super) tenant: Tenant,
    pub(super) model: Model,
    pub(super) polls: Vec<Poll>,
    /// Counts tokens, IDs and transactions.
    pub(super) counter: u64,
    pub(super) query: Uuid,
    /// They outlive their queue.
    pub(super) timers: BTreeMap<usize, Timer>,
    /// The open transaction, and its deadline.
    pub(super) transaction: Option<(OpenTransactionId, i64)>,
    pub(super) account: Account,
}

impl World {
    pub(super) fn new(script: &Script) -> Self {
        let mut world = Self {
            node: Node::new(script.has_key, EPOCH),
            cases: Cases::default(),
            spare_ticks: 99 - script.steps.len(),
            idle: None,
            tenant: TENANTS[0],
            model: Model { now: EPOCH, ..Model::default() },
            polls: Vec::new(),
            counter: 0,
            query: Uuid::default(),
            timers: BTreeMap::new(),
            transaction: None,
            account: Account::default(),
        };
        world.switch_timers(false);
        world.set_up_tenant();
        if script.steps.iter().any(|step| matches!(step, Step::Tenant(_))) {
            world.add_second_tenant();
        }
        world
    }

    pub(super) fn set_up_tenant(&mut self) {
        let (name, source, config_hash) = ("query".into(), QUEUE.into(), "1".into());
        let registration = Registration { name, source, sink: None, config_hash, reset: false };
        let tenant = self.tenant;
        let command = |reply| Command::Register(RegisterCommand { tenant, registration, reply });
        let Ok(Registered::Fresh(query)) = self.node.ask(command) else { panic!("no query") };
        self.query = query;
        self.configure(&[]).unwrap();
    }

    pub(super) fn step(&mut self, step: &Step) -> Result<(), String> {
        if let Step::OnFullDisk(step) = step {
            self.set_disk_full(true)?;
            self.step(step)?;
            return self.set_disk_full(false);
        }
        let ended_notes = self.ended_notes();
        self.pass_time(match step {
            Step::Advance(tenths) => *tenths,
            // A timer that waits for room is looked at a hundred times in a second.
            Step::Fire(_) => 1,
            _ => 0,
        })?;
        if matches!(step, Step::Advance(10..)) {
            let is_left = self.ended_notes().iter().any(|note| ended_notes.contains(note));
            check!(!is_left, "the sweep has left one of {ended_notes:?}");
        }
        self.for_each_tenant(Self::check_polls)?;
        self.carry_out(step)?;
        let replaces_cursors = matches!(step, Step::DeleteGroup { .. } | Step::Transfer);
        self.for_each_tenant(|world| {
            world.check_polls()?;
            world.check_bound(false)
        })?;
        self.for_each_tenant(|world| {
            let lags = world.explained_lag()?;
            world.compare(&lags)?;
            world.check_checkpoints(replaces_cursors)?;
            if matches!(step, Step::Transfer) { world.look_up_all() } else { world.look_up_one() }?;
            world.check_reasons(&lags)
        })
    }

    fn set_disk_full(&mut self, is_full: bool) -> Result<(), String> {
        self.node.set_disk_full(is_full);
        self.for_each_tenant(|world| {
            world.model.is_disk_full = is_full;
            for case in std::mem::take(&mut world.model.disk_cases) {
                world.cases.note(case);
            }
            Ok(())
        })
    }

    pub(super) fn has_spare_tick(&mut self) -> bool {
        self.spare_ticks.checked_sub(1).map(|left| self.spare_ticks = left).is_some()
    }

    pub(super) fn pass_time(&mut self, tenths: u64) -> Result<(), String> {
        let now = self.model.now + STEP + tenths.cast_signed() * TENTH;
        self.for_each_tenant(|world| world.abandon_before_abort(now))?;
        self.node.begin_step(now);
        self.node.settle()?;
        self.for_each_tenant(|world| {
            world.model.limits.refill(now - world.model.now);
            world.model.now = now;
            if world.transaction.take_if(|(_, deadline)| *deadline < now).is_some() {
                world.end_uncommitted(Presence::Gone);
            }
            Ok(())
        })
    }

    fn abandon_before_abort(&mut self, now: i64) -> Result<(), String> {
        if self.transaction.is_some_and(|(_, deadline)| deadline < now) {
            // A poll that something else wakes in the same step may be served before the abort, or after it.
            let waits =
                |key: Key| !matches!(self.model.next(key), Next::Nothing | Next::Uncommitted);
            let groups: Vec<_> = keys().filter(|key| waits(*key)).map(|key| key.0).collect();
            let is_limited = self.model.limits.set != queen_model::DeliveryLimits::default()
                || !self.model.key_delays.is_empty();
            self.abandon(|poll| is_limited || groups.contains(&poll.pop.group))?;
        }
        Ok(())
    }

    fn carry_out(&mut self, step: &Step) -> Result<(), String> {
        if matches!(step, Step::Resume(_) | Step::Retry(..) | Step::Unblock { .. }) {
            self.model.released_at = self.model.released_at.max(self.model.now);
        }
        match *step {
            Step::Tenant(index) => {
                self.select_tenant(index);
                Ok(())
            }
            Step::Configure(ref options) => self.configure(options),
            Step::Push { partition, count, bits, is_uncommitted } => {
                self.push(partition, (count, bits), is_uncommitted)
            }
            Step::Race(change, ref pushes) => self.race(change, pushes),
            Step::EndTransaction { commits } => self.end_transaction(commits),
            Step::Pop(pop) => self.pop(pop),
            Step::AbandonPoll => self.abandon(|_| true),
            Step::Ack(target, route, ref items) => {
                let key = self.choose(target);
                self.check_events(key, |world| world.ack(key, route, items))
            }
            Step::Share(target, presents_lease, ref members) => {
                self.share(self.choose(target), presents_lease, members)
            }
            Step::SetTimer { key, partition, delay, bits } => {
                self.set_timer((key, partition), delay, bits)
            }
            Step::CancelTimer(key) => self.cancel_timer(key),
            Step::RunTimer(key) => self.run_timer(key),
            Step::Fire(commit_tenths) => self.fire(commit_tenths),
            Step::Extend(target) => {
                let key = self.choose(target);
                self.checkpoint(key).and_then(|()| self.extend(key))
            }
            Step::Release(target) => self.release(self.choose(target), false),
            Step::Interrupt(target, is_batch) => self.interrupt(self.choose(target), is_batch),
            Step::ReleasePartition(target) => self.release(self.choose(target), true),
            Step::ClaimQuiet(target) => self.claim_quiet((target.group, target.partition)),
            Step::ReadByOffset(partition) => self.read_by_offset(partition),
            Step::Advance(_) | Step::OnFullDisk(_) => Ok(()),
            Step::Pause(group, scope) => self.pause((group, scope), true),
            Step::Retry(target, scope) => self.retry(self.choose(target).0, scope),
            Step::Resume(pick) => {
                let all: Vec<_> = self.model.pauses.iter().copied().collect();
                choose(&all, pick).map_or(Ok(()), |scope| self.pause(scope, false))
            }
            Step::Limits(limits) => self.set_limits(limits),
            Step::Declare(group, start) => self.declare(group, start),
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
            Step::Quota(change) => self.set_quota(self.quota_of(change)),
            Step::Forward(target, pick, ref writes) => {
                self.forward(self.choose(target), pick, writes)
            }
            Step::Erase(partition) => {
                let id = self.id_of(partition);
                self.erase(partition).and_then(|()| self.check_late_events(id))
            }
            Step::Import(target, bits) => self.import(self.choose(target), bits),
            Step::Transfer => {
                self.timers.values_mut().for_each(|timer| timer.created = None);
                self.transfer()
            }
            Step::Retention => self.retain(),
            Step::Reclaim => self.retain().and_then(|()| self.node.reclaim()),
            Step::ResumeExpiry => {
                self.model.is_expiry_suspended = false;
                self.node.resume_expiry(self.tenant)
            }
            Step::Restore => self.restore(),
            Step::Cleanup => {
                self.node.clean().and_then(|()| self.for_each_tenant(Self::note_removals))
            }
            Step::Restart { checkpoints } => {
                self.lose_leader()?;
                self.node.restart(checkpoints, false)
            }
            Step::LeaderChange => {
                self.lose_leader()?;
                self.node.change_leader()
            }
        }
    }

    fn lose_leader(&mut self) -> Result<(), String> {
        self.for_each_tenant(|world| {
            world.polls.clear();
            world.model.change_leader();
            Ok(())
        })
    }

    fn retain(&mut self) -> Result<(), String> {
        self.node.retain()?;
        self.for_each_tenant(Self::note_removals)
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
        state.partition_named(state.queue(self.tenant, QUEUE)?, PARTITIONS[partition])
    }

    /// The partition, unless an operation on it would create a group without its conflation or filter.
    pub(super) fn usable(&self, (group, partition): Key) -> Option<PartitionId> {
        self.id_of(partition).filter(|_| self.is_usable(group))
    }

    pub(super) fn is_usable(&self, group: usize) -> bool {
        let is_plain = !GROUPS[group].conflates && !GROUPS[group].is_filtered && group > 0;
        is_plain || self.model.groups[group].start.is_some()
    }

    /// A time between two steps.
    pub(super) fn ago(&self, tenths: u64) -> i64 {
        self.model.now - tenths.cast_signed() * TENTH - STEP / 4
    }

    fn configure(&mut self, options: &[(&str, &str)]) -> Result<(), String> {
        let mut changes = OptionChanges::default().namespace("ns".into()).retry_jitter(0);
        let encryption = options.iter().find(|it| it.0 == "encryptionEnabled").map(|it| it.1);
        let is_refused = encryption == Some("true") && !self.node.has_key();
        if is_refused {
            let change = changes.clone().encryption_enabled(true);
            let change = QueueChange::new(self.tenant, QUEUE.into(), change);
            let result = self.node.try_ask(|reply| Command::ConfigureQueue(change, reply))?;
            check!(result.is_err(), "encryption was turned on without a key");
        }
        let is_left_out = is_refused || encryption == Some("end");
        for (name, text) in options.iter().filter(|it| !is_left_out || it.0 != "encryptionEnabled")
        {
            let value = match (text.parse::<i64>(), text.parse::<bool>()) {
                (Ok(number), _) => OptionValue::Number(number),
                (_, Ok(value)) => OptionValue::Boolean(value),
                _ => OptionValue::Text((*text).to_owned()),
            };
            changes.set(QueueOption::named(name).unwrap(), Patch::Set(value)).unwrap();
        }
        let change = QueueChange::new(self.tenant, QUEUE.into(), changes);
        self.node.ask(|reply| Command::ConfigureQueue(change, reply))?;
        if encryption == Some("end") {
            let end =
                QueueChange::new(self.tenant, QUEUE.into(), OptionChanges::end_of_encryption());
            self.node.ask(|reply| Command::ConfigureQueue(end, reply))?;
        }
        let state = self.node.state();
        let queue = state.queue(self.tenant, QUEUE).unwrap();
        let expected = match encryption {
            Some("end") => Some(false),
            Some("true") => Some(!is_refused),
            _ => self.model.options.encryption_enabled.then_some(true),
        };
        let is_encrypted = queue.options.encryption_enabled;
        check!(expected.is_none_or(|it| it == is_encrypted), "encryption is {is_encrypted}");
        self.model.options = queue.options.clone();
        Ok(())
    }

    fn read_by_offset(&mut self, partition: usize) -> Result<(), String> {
        let Some(id) = self.id_of(partition) else { return Ok(()) };
        self.node.ask(|reply| Command::MarkReadByOffset(vec![id], reply))?;
        check!(self.node.state().is_read_by_offset(id), "partition {partition} is not marked");
        Ok(())
    }

    /// The payload and the headers, as a Kafka producer's are stored: in an encrypted queue, only
    /// the payload has the header.
    pub(super) fn content(&self, Message { color, bits, .. }: &Message) -> (String, Headers) {
        let value = match bits % 8 {
            0 => "null".to_owned(),
            // Its record is large enough for the record cache.
            1 | 2 => format!("\"{}\"", "dmFs".repeat(100)),
            _ => "\"dmFsdWU=\"".to_owned(),
        };
        let (header, key) =
            (["MA==", "MQ=="][index(*color)], ["YQ==", "Yg==", "Yw=="][index(bits % 3)]);
        let payload =
            format!(r#"{{"h":[{{"k":"Color","v":"{header}"}}],"k":"{key}","v":{value}}}"#);
        let mut headers = HeadersBuilder::new(HeaderLimits::default());
        if !self.model.options.encryption_enabled {
            headers.add("color".to_owned(), color.to_string()).unwrap();
        }
        (payload, headers.finish())
    }

    pub(super) fn prepare(&self, partition: usize, messages: &[Message]) -> Prepared {
        let contents: Vec<_> = messages.iter().map(|message| self.content(message)).collect();
        self.prepare_contents(partition, messages, &contents)
    }

    pub(super) fn prepare_contents(
        &self,
        partition: usize,
        messages: &[Message],
        contents: &[(String, Headers)],
    ) -> Prepared {
        let items = messages.iter().zip(contents).map(|(message, (payload, headers))| NewMessage {
            queue: QUEUE,
            partition: PARTITIONS[partition],
            transaction_id: Some(&message.id),
            payload: payload.as_bytes(),
            headers: headers.block(),
            ..NewMessage::default()
        });
        self.node.prepare(self.tenant, &items.collect::<Vec<_>>())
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

    fn delete_queue(&mut self) -> Result<(), String> {
        self.abandon(|_| true)?;
        self.node.ask(|reply| {
            Command::DeleteQueue(DeleteQueueCommand((self.tenant, QUEUE.into()), reply))
        })?;
        self.model = Model { now: self.model.now, ..Model::default() };
        self.configure(&[])
    }

    /// A restore aborts the open transaction. The retention that follows removes no pending message by its age.
    fn restore(&mut self) -> Result<(), String> {
        self.for_each_tenant(|world| {
            if world.transaction.take().is_some() {
                world.end_uncommitted(Presence::Gone);
            }
            Ok(())
        })?;
        self.lose_leader()?;
        self.node.restart(false, true)?;
        self.node.retain()?;
        self.for_each_tenant(|world| {
            world.model.is_expiry_suspended = true;
            world.note_removals()?;
            world.model.is_expiry_suspended =
                world.node.state().suspended_queues().any(|queue| queue.tenant == world.tenant);
            Ok(())
        })
    }

    /// Learns from the node what it has removed, and checks that an option allowed it.
    fn note_removals(&mut self) -> Result<(), String> {
        let options = self.model.options.clone();
        let ages = options.retention_enabled && options.retention_seconds > 0
            || options.max_wait_time_seconds > 0;
        let removes_pending =
            ages && !self.model.is_expiry_suspended || options.cleanup.retention_bytes > 0;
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
            partition.may_be_compacted |= options.cleanup.compaction;
            for (offset, message) in (0..).zip(&mut partition.messages) {
                if message.presence != Presence::Gone && state.removals().is_gap(id, Offset(offset))
                {
                    check!(options.cleanup.compaction, "{offset} has vanished");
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
