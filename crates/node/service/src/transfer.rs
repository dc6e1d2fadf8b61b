//! Turns the lines of an export into the steps of an import.

mod batches;
mod letters;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use queen_api::{
    CallError, ImportBatch, ImportReport, ImportStart, Imported, NewMessage, Pushes, QueueChange,
    TimerAction, TimerChange, TimerOp,
};
use queen_cycle::{Command, ImportStep};
use queen_model::{
    DlqInsert, Feature, MessageMetadata, PartitionTraits, Partitions, Patch, QUEUE_OPTIONS,
    Refusal, TimerOptions, TimerSchedule,
};
use queen_planner_ingest::limits::cut_reason;
use queen_planner_ingest::push::PushPart;
use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};
use queen_record::job::JobHeaders;
use queen_state::internal::{ImportKey, ImportPositionTable};
use queen_transfer::{ConsumedRuns, Item, Kind};

use crate::keys::ROW_COPIES;
use crate::prepare::Prepared;
use crate::{Node, Service};

/// The positions of the first line that go into one entry.
const POSITIONS_PER_STEP: usize = 1000;
/// More than the suffix of an occurrence's transactionId has.
const OCCURRENCE_BYTES: usize = 32;

#[expect(clippy::missing_errors_doc, reason = "as `Api`")]
impl<N: Node> Service<N> {
    /// Begins or resumes an import.
    pub async fn begin_import(
        &self,
        mut request: ImportStart,
        deadline: Duration,
    ) -> Result<Imported, CallError> {
        self.node.read_barrier(deadline).await?;
        let positions = std::mem::take(&mut request.positions);
        let (tenant, queue) = (request.selection.tenant, request.selection.queue.clone());
        let (export, reports) = (request.export, request.reports);
        let Some(mut report) = self.begin_or_resume(request, deadline).await? else {
            return Ok(Imported::NotBegun);
        };
        let mut readers = positions.into_iter().flat_map(|(group, partitions)| {
            partitions.into_iter().map(move |partition| (partition, group.clone()))
        });
        // They are repeated until a line is stored, because an earlier start may have been cut off.
        while report.position.is_empty() {
            let readers: Vec<_> = readers.by_ref().take(POSITIONS_PER_STEP).collect();
            if readers.is_empty() {
                break;
            }
            let mut step = new_step(tenant, queue.clone(), export);
            (step.from, step.readers) = (Some(String::new()), readers);
            let Some(done) = self.start_step(step, deadline).await? else {
                return Ok(Imported::NotBegun);
            };
            report.position = done.position;
            report.created_groups.extend(done.created_groups);
            report.skipped_groups.extend(done.skipped_groups);
        }
        Ok(Imported::of(report, reports))
    }

    /// Runs a step without messages. `None` if the queue was deleted meanwhile.
    async fn start_step(
        &self,
        step: ImportStep,
        deadline: Duration,
    ) -> Result<Option<ImportReport>, CallError> {
        let done = self.call(deadline, |reply| Command::Import(Box::new(step), reply)).await?;
        Ok(if let Imported::Report(report) = done { Some(*report) } else { None })
    }

    async fn begin_or_resume(
        &self,
        request: ImportStart,
        deadline: Duration,
    ) -> Result<Option<ImportReport>, CallError> {
        let ImportStart {
            selection,
            export,
            options,
            replaces_options,
            hidden_groups,
            was_encrypted,
            groups,
            restarts,
            ..
        } = request;
        let (stored, is_new, position) = {
            let state = self.data.state.read();
            let queue = state.queue(selection.tenant, &selection.queue);
            let position = queue.and_then(|it| {
                state.value::<ImportPositionTable>(ImportKey { queue: it.id, export })
            });
            // An interrupted start may have left a queue without groups.
            let is_unused =
                |it: &queen_state::Queue| it.partition_count() == 0 && it.groups().next().is_none();
            (
                queue.map(|it| it.options.clone()),
                queue.is_none_or(is_unused),
                position.map(str::to_owned),
            )
        };
        if let Some(position) = position.filter(|_| !restarts) {
            return Ok(Some(ImportReport { position, ..ImportReport::default() }));
        }
        let mut step = new_step(selection.tenant, selection.queue, export);
        (step.groups, step.hidden_groups) = (groups, hidden_groups);
        step.keeps_groups =
            options.is_none() || !(is_new || selection.partitions == Partitions::All);
        let is_encrypted = stored.as_ref().map(|it| it.encryption_enabled);
        let is_same = options.as_ref().zip(stored).is_some_and(|(options, stored)| {
            QUEUE_OPTIONS.iter().all(|it| !matches!(options.get(it.name), Patch::Set(value) if value != it.value(&stored)))
        });
        let options = options.filter(|_| is_encrypted.is_none() || replaces_options);
        if was_encrypted && options.is_none() && is_encrypted != Some(true) {
            let text = "the exported queue was encrypted, and this one would store its payloads in plain text: set encryptionEnabled \
                        on it first, or remove that option from the first line of the export";
            return Err(Refusal::BadRequest(text.to_owned()).into());
        }
        let has_options = options.is_some() || is_same;
        if let Some(options) = options {
            // Naming the option keeps the node's default from deleting old imported messages.
            let options = if options.names_retention() {
                options
            } else {
                options.consumed_retention_seconds(0)
            };
            // An export omits an option that is off.
            let is_off = options.get("timeline") == Patch::Absent;
            let options = if is_off { options.timeline(false) } else { options };
            let mut change = QueueChange::new(step.tenant, step.queue.clone(), options);
            change.replace = true;
            self.configure_queue(change, deadline).await?;
        }
        let mut begun = self.start_step(step, deadline).await?;
        if let Some(report) = &mut begun {
            (report.lacks_options, report.was_in_use) = (!has_options, !is_new);
        }
        Ok(begun)
    }

    /// An export has the error of a failure job in plain text.
    fn seal_error_header(&self, (tenant, queue): (Tenant, &str), item: &mut Item) {
        if let Some(error) = JobHeaders::error_mut(&mut item.headers) {
            let is_encrypted = self.sealing().of(tenant, queue).is_due();
            *error = self.data.reader.vault().stored_error(cut_reason(error), is_encrypted);
        }
    }

    fn prepare_timers(&self, step: &mut ImportStep) -> Result<(), CallError> {
        let of_batches = step.batches.batches.iter_mut().map(|(_, timer)| timer);
        step.timers.iter_mut().chain(of_batches).try_for_each(|timer| {
            crate::timers::prepare(step.tenant, std::slice::from_mut(timer), self.sealing())
        })
    }

    fn check_features(&self, items: &[Item]) -> Result<(), Refusal> {
        if !items.iter().any(|item| item.line) {
            return Ok(());
        }
        let features = self.data.state.read().features();
        features.require(Feature::Lines, "an export with the lines of unordered jobs")
    }

    /// Stores the next lines of an import.
    pub async fn import(
        &self,
        batch: ImportBatch,
        deadline: Duration,
    ) -> Result<Imported, CallError> {
        let ImportBatch { tenant, queue, export, positions: (from, to), mut items, .. } = batch;
        let mut runs = ConsumedRuns::default();
        for item in &mut items {
            runs.correct(item);
            self.seal_error_header((tenant, &queue), item);
        }
        let checked: Result<Vec<_>, _> =
            items.iter().map(|item| Ok((item, item.check()?))).collect();
        let checked = checked.map_err(Refusal::BadRequest)?;
        self.check_features(&items)?;
        let messages = checked.iter().filter(|(item, _)| item.kind == Kind::Message).map(
            |(item, (id, metadata))| NewMessage {
                queue: &queue,
                partition: &item.partition,
                transaction_id: Some(&item.transaction_id),
                payload: item.payload(),
                producer_sub: metadata.producer_sub.as_deref(),
                trace_id: metadata.trace_id,
                headers: metadata.headers.block(),
                message_id: *id,
                ..NewMessage::default()
            },
        );
        let Prepared { mut parts, places } =
            self.prepare(tenant, Pushes::Items(&messages.collect::<Vec<_>>()))?;
        parts.iter_mut().flat_map(|part| &mut part.items).for_each(|item| item.leader = None);
        add_traits(&mut parts, &places, &items);
        let mut step = ImportStep {
            tenant,
            export,
            from: Some(from),
            to,
            parts,
            redelivers: batch.redelivers,
            reports: batch.reports,
            lines: lines_of_letters(&items),
            known_letters: letters::known(&self.data.state, (tenant, &queue), export, &items),
            ..ImportStep::default()
        };
        let sealing = self.sealing().of(tenant, &queue);
        let (mut places, mut by_offset, mut consumed) =
            (places.into_iter(), BTreeMap::new(), BTreeMap::new());
        let mut readers = BTreeSet::new();
        for (item, (message_id, metadata)) in checked {
            let source = item.offset.map(|offset| (&item.partition, offset));
            if item.kind == Kind::Timer {
                self.check_growth(Some(ROW_COPIES * item.payload().len()))?;
                batches::add_timer(&mut step, item, timer_of(&queue, item, metadata)?);
                continue;
            }
            if item.kind == Kind::Message {
                let Some(place) = places.next() else { unreachable!("each message has a place") };
                by_offset.extend(source.zip(Some(place)));
                consumed.extend(item.consumed_by.iter().map(|group| ((place.0, group), place)));
                readers.extend(item.pending_for.iter().map(|group| (&item.partition, group)));
                step.settled.extend(item.settled_by.iter().map(|group| (place, group.clone())));
                step.matched.extend(item.matched_by.iter().map(|group| (place, group.clone())));
                step.addressed.extend(item.only_for.clone().map(|group| (place, group)));
                step.superseded.extend(item.superseded.then_some(place));
                step.batches.parts.extend(batches::part(&queue, item, place));
                continue;
            }
            self.check_growth(Some(ROW_COPIES * item.payload().len()))?;
            let stored = crate::prepare::sealed(sealing, &queue, item.payload())?;
            let error = cut_reason(item.error.as_deref().unwrap_or_default());
            let letter = DlqInsert {
                id: Uuid::default(),
                tenant,
                queue: queue.clone(),
                partition: PartitionId(0),
                group: item.consumer_group.clone().unwrap_or_default(),
                offset: -1,
                message_id,
                transaction_id: item.transaction_id.clone(),
                payload: Bytes::copy_from_slice(&stored.data),
                encrypted: stored.encrypted,
                error: self.data.reader.vault().stored_error(error, stored.encrypted),
                retries: item.retries.unwrap_or(0),
                failed: Micros(0),
            };
            if letter.transaction_id.len() > queen_model::TRANSACTION_ID_BYTES_MAX {
                let text = "the transactionId of a dead letter is too long";
                return Err(Refusal::BadRequest(text.to_owned()).into());
            }
            let message = source.and_then(|source| by_offset.get(&source).copied());
            step.letters.push((letter, metadata, (item.partition.clone(), message)));
        }
        step.consumed =
            consumed.into_iter().map(|((_, group), place)| (place, group.clone())).collect();
        step.readers =
            readers.into_iter().map(|(name, group)| (name.clone(), group.clone())).collect();
        self.prepare_timers(&mut step)?;
        step.queue = queue;
        self.call(deadline, |reply| Command::Import(Box::new(step), reply)).await
    }
}

/// Gives each part the traits of its messages.
fn add_traits(parts: &mut [PushPart], places: &[(u32, u32)], items: &[Item]) {
    let messages = items.iter().filter(|item| item.kind == Kind::Message);
    for (item, (part, _)) in messages.zip(places) {
        if let Some(part) = parts.get_mut(*part as usize) {
            part.traits = part.traits.with(item.traits());
        }
    }
}

/// The traits of the lines that have dead letters among these items.
fn lines_of_letters(items: &[Item]) -> BTreeMap<String, PartitionTraits> {
    let mut lines = BTreeMap::<_, PartitionTraits>::new();
    for item in items.iter().filter(|item| item.line && item.kind == Kind::DeadLetter) {
        let traits = lines.entry(item.partition.clone()).or_default();
        *traits = traits.with(item.traits());
    }
    lines
}

fn timer_of(queue: &str, item: &Item, metadata: MessageMetadata) -> Result<TimerChange, Refusal> {
    // A recurring timer adds the time of each occurrence.
    if item.transaction_id.len() + OCCURRENCE_BYTES > queen_model::TRANSACTION_ID_BYTES_MAX {
        return Err(Refusal::BadRequest("the transactionId of a timer is too long".to_owned()));
    }
    let action = TimerAction::Set {
        delay_us: 0,
        partition: item.partition.clone(),
        payload: Bytes::copy_from_slice(item.payload()),
        encrypted: false,
        is_raw: false,
        transaction_id: item.transaction_id.clone(),
        producer_sub: metadata.producer_sub,
    };
    let schedule = item.cron.clone().zip(item.timezone.clone());
    let schedule = schedule.map(|(cron, timezone)| TimerSchedule { cron, timezone });
    let key = item.timer_key.clone().unwrap_or_default();
    Ok(TimerChange {
        max_wait_us: None,
        only_transaction_id: None,
        op: TimerOp { queue: queue.to_owned(), key, action },
        at: item.due(),
        options: TimerOptions {
            schedule,
            headers: metadata.headers,
            job: (item.enqueued || item.conflates || item.line).then(|| item.traits()),
        },
    })
}

fn new_step(tenant: Tenant, queue: String, export: Uuid) -> ImportStep {
    ImportStep { tenant, queue, export, reports: true, ..ImportStep::default() }
}
