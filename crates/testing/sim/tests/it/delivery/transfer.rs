//! Exports the queue, deletes it and imports the lines. The script then goes on with the copy.

use std::collections::{BTreeMap, BTreeSet};

use queen_broker::api::{Imported, QueueChange, Selection};
use queen_broker::cycle::{Command, DeleteQueueCommand, ImportStep};
use queen_model::{DlqInsert, MessageMetadata, Partitions, Quota};
use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};
use queen_state::DeliveryStatus as Status;
use queen_transfer::{Header, Item, Kind};

use super::cases::{Case, Way};
use super::check;
use super::lookup::name_of;
use super::model::{GROUPS, Key, Letter, Message, Model, PARTITIONS, Presence, Slot, keys};
use super::pops::wanted;
use super::quotas::{APPEND_BYTES, bytes_of};
use super::script::index;
use super::world::{QUEUE, World};

fn group_named(name: &str) -> usize {
    GROUPS.iter().position(|kind| kind.name == name).unwrap()
}

fn offset_of(item: &Item) -> usize {
    index(item.offset.unwrap())
}

/// What an export has about one partition.
struct Lines<'a> {
    partition: usize,
    messages: Vec<&'a Item>,
    letters: Vec<&'a Item>,
    /// The groups that the first line lists for it.
    pinned: Vec<&'a String>,
}

impl World {
    pub(super) fn transfer(&mut self) -> Result<(), String> {
        self.abandon(|_| true)?;
        let (header, items) = self.export()?;
        self.node.ask(|reply| {
            Command::DeleteQueue(DeleteQueueCommand((self.tenant, QUEUE.into()), reply))
        })?;
        self.check_bound(false)?;
        let Model { now, ref options, .. } = self.model;
        let copy = Model { now, options: options.clone(), ..Model::default() };
        let old = std::mem::replace(&mut self.model, copy);
        self.begin_import(&old, &header)?;
        for (partition, name) in PARTITIONS.iter().enumerate() {
            let of_kind =
                |kind| items.iter().filter(move |it| it.kind == kind && it.partition == *name);
            let lines: Vec<_> = of_kind(Kind::Message).collect();
            let (offsets, messages): (Vec<_>, _) = (
                lines.iter().map(|it| offset_of(it)).collect(),
                &old.partitions[partition].messages,
            );
            let stored = (old.partitions[partition].start..old.stable_end(partition))
                .filter(|at| messages[*at].presence == Presence::Stored);
            check!(stored.eq(offsets.iter().copied()), "{name} is exported as {offsets:?}");
            let letters: Vec<_> = of_kind(Kind::DeadLetter).collect();
            let expected = old.letters.iter().filter(|letter| letter.key.1 == partition).count();
            check!(letters.len() == expected, "{name} is exported with {letters:?}");

            let copy =
                |at: &usize| Message { created: now, copy_of: None, ..messages[*at].clone() };
            let copies = offsets.iter().map(copy).collect();
            let pinned = header
                .groups
                .iter()
                .filter(|it| it.partitions.iter().flatten().any(|it| it == name));
            let lines = Lines {
                partition,
                messages: lines,
                letters,
                pinned: pinned.map(|it| &it.name).collect(),
            };
            self.import_lines(&lines, copies)?;
            for key in keys().filter(|key| key.1 == partition && old.reads(*key)) {
                self.model.inherit(&old, key, &lines.messages)?;
                for (at, offset) in offsets.iter().enumerate() {
                    let before = &old.reader(key).slots[*offset];
                    let is_passed = self.model.reader(key).slots[at].status == Status::Unknown;
                    self.cases.note_if(is_passed, Case::Imported(name_of(before.status)));
                }
            }
        }
        Ok(())
    }

    fn export(&self) -> Result<(Header, Vec<Item>), String> {
        let selection = Selection::new(self.tenant, QUEUE.into(), Partitions::All);
        let page = queen_views::export(
            &self.node.views,
            queen_views::ExportSource::Node,
            &selection,
            Uuid::default(),
            None,
        );
        let text =
            String::from_utf8(page.map_err(|error| error.to_string())?.unwrap().lines).unwrap();
        let mut lines = text.lines();
        let header = serde_json::from_str(lines.next().unwrap()).unwrap();
        assert_eq!(Kind::of(lines.next_back().unwrap().as_bytes()).unwrap(), Kind::End);
        Ok((header, lines.map(|line| serde_json::from_str(line).unwrap()).collect()))
    }

    fn begin_import(&mut self, old: &Model, header: &Header) -> Result<(), String> {
        // As in the service, the node's default does not apply.
        let options = header.options()?.timeline(header.options.contains_key("timeline"));
        let change = QueueChange::new(self.tenant, QUEUE.into(), options);
        self.node.ask(|reply| Command::ConfigureQueue(change, reply))?;
        let mut step =
            ImportStep { tenant: self.tenant, queue: QUEUE.into(), ..ImportStep::default() };
        for (group, kind) in GROUPS.iter().enumerate() {
            let line =
                header.groups.iter().find(|it| it.name == kind.name && it.partitions.is_none());
            check!(line.is_some() == old.groups[group].start.is_some(), "{header:?} and {group}");
            let Some(line) = line else { continue };
            let color = old.groups[group].filters.last().map(|it| it.1);
            check!(line.filter.is_some() == color.is_some(), "{line:?} has the wrong filter");
            step.groups.push((line.name.clone(), line.conflation, color.map(wanted)));
            let now = self.model.now;
            let group = &mut self.model.groups[group];
            (group.start, group.filters) =
                (Some(i64::MIN), Vec::from_iter(color.map(|it| (now, it))));
        }
        self.node.ask(|reply| Command::Import(Box::new(step), reply)).map(drop)
    }

    /// Imports one partition. If the quota refuses it, it is lifted for a second attempt.
    fn import_lines(&mut self, lines: &Lines<'_>, messages: Vec<Message>) -> Result<(), String> {
        let (step, letters) = self.import_step(lines, &messages);
        let mut write = self.write(Way::Import);
        let message_bytes = step.parts.iter().map(|part| bytes_of(part, 0)).sum();
        let letter_bytes = step.letters.iter().map(|(letter, ..)| letter.payload.len() as u64);
        write.bytes = message_bytes + letter_bytes.sum::<u64>();
        write.partitions = u64::from(!step.parts.is_empty() || !step.readers.is_empty());
        // The node counts each dead letter as an append.
        write.slack = APPEND_BYTES * letters.len() as u64;
        let Some(result) = self.try_import(step, &write)? else {
            let quota = self.account.quota;
            self.set_quota(Quota::default())?;
            self.import_lines(lines, messages)?;
            return self.set_quota(quota);
        };
        check!(result == Imported::At(String::new()), "the import ended as {result:?}");
        self.model.partitions[lines.partition].was_created_empty = write.partitions > 0;
        self.model.append_all(lines.partition, messages, message_bytes);
        self.model.letters.extend(letters);
        Ok(())
    }

    /// Also returns the step's dead letters as the model has them.
    fn import_step(&self, lines: &Lines<'_>, messages: &[Message]) -> (ImportStep, Vec<Letter>) {
        let Lines { partition, messages: ref lines, ref letters, ref pinned } = *lines;
        let (name, mut consumed) = (PARTITIONS[partition].to_owned(), BTreeMap::new());
        let mut step = ImportStep {
            tenant: self.tenant,
            queue: QUEUE.into(),
            from: Some(String::new()),
            ..ImportStep::default()
        };
        step.parts = self.prepare(partition, messages).parts;
        step.parts.iter_mut().flat_map(|part| &mut part.items).for_each(|item| item.leader = None);
        for (place, line) in (0..).map(|at| (0, at)).zip(lines) {
            consumed.extend(line.consumed_by.iter().map(|group| (group.clone(), place)));
            step.matched.extend(line.matched_by.iter().map(|group| (place, group.clone())));
            step.addressed.extend(line.only_for.clone().map(|group| (place, group)));
            step.superseded.extend(line.superseded.then_some(place));
        }
        let readers: BTreeSet<_> =
            lines.iter().flat_map(|line| &line.pending_for).chain(pinned.iter().copied()).collect();
        step.readers = readers.into_iter().map(|group| (name.clone(), group.clone())).collect();
        step.consumed = consumed.into_iter().map(|(group, place)| (place, group)).collect();
        let mut filed = Vec::new();
        for line in letters {
            // The model has no dead letter without an offset, so these lines are dropped.
            let Some(at) = lines.iter().position(|it| it.offset == line.offset) else { continue };
            let key = (group_named(line.consumer_group.as_ref().unwrap()), partition);
            // A dead letter must not make queue mode a consumer, so it belongs to a deleted group.
            let is_orphan = key.0 == 0 && self.model.groups[0].start.is_none();
            let life = if is_orphan { u32::MAX } else { 0 };
            filed.push(Letter { key, offset: at, life, checkpoint: None });
            let place = (name.clone(), Some((0, u32::try_from(at).unwrap())));
            step.letters.push((
                letter_of(self.tenant, line),
                MessageMetadata::new(None, None),
                place,
            ));
        }
        (step, filed)
    }
}

fn letter_of(tenant: Tenant, line: &Item) -> DlqInsert {
    DlqInsert {
        id: Uuid::default(),
        tenant,
        queue: QUEUE.into(),
        partition: PartitionId(0),
        group: line.consumer_group.clone().unwrap(),
        offset: -1,
        message_id: None,
        transaction_id: line.transaction_id.clone(),
        payload: line.payload().to_vec().into(),
        encrypted: false,
        error: String::new(),
        retries: 0,
        failed: Micros(0),
    }
}

impl Model {
    /// A group keeps every message that was pending for it, and gets none that it had completed.
    fn inherit(&mut self, old: &Self, key: Key, lines: &[&Item]) -> Result<(), String> {
        let is_subscribed = self.groups[key.0].start.is_some();
        let reader = self.reader_mut(key);
        (reader.has_cursor, reader.was_positioned) = (!is_subscribed, true);
        for (slot, line) in reader.slots.iter_mut().zip(lines) {
            let (offset, before) = (offset_of(line), &old.reader(key).slots[offset_of(line)]);
            let is_consumed = line.consumed_by.iter().any(|name| name == GROUPS[key.0].name);
            let is_open = old.is_open(key, offset);
            check!(
                if is_consumed {
                    !is_open
                } else {
                    !matches!(before.status, Status::Completed | Status::Unknown)
                },
                "{key:?}: {before:?} is exported as {line:?}"
            );
            if is_consumed {
                (slot.status, reader.has_cursor) = (Status::Unknown, true);
            } else if old.receives(key, offset) {
                let matches = slot.matches.map(|_| true);
                *slot = Slot { matches, is_own_replay: before.is_own_replay, ..Slot::PENDING };
            }
        }
        Ok(())
    }
}
