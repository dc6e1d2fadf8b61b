//! Judges and carries out what one transaction does to batches.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use queen_cycle_core::{Round, Table};
use queen_model::{Batch, BatchEffect, BatchNumber, Refusal, Sealer, TimerOptions};
use queen_ops::enqueue::{BatchRole, NewBatch, NewPart, TimerVerdict};
use queen_ops::timer::TimerAction;
use queen_planner::consume::Passes;
use queen_planner_ingest::push::{PushFacts, PushPart, PushVerdict};
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, Offset, Tenant, TxHash, Uuid};

use super::{Batches, Standing};
use crate::timers::Timers;

/// What becomes of the first call on a batch. Later calls of the transaction follow it.
#[derive(Clone, Copy, Debug)]
enum Opening {
    New,
    Continued(Standing),
    /// The batch takes no parts. The flag says whether an earlier attempt of this call has sealed it.
    Closed(Option<Standing>, bool),
}

/// What becomes of a job that belongs to a batch.
#[derive(Clone, Copy, Debug)]
enum Fate {
    Finishes(Opening),
    Counted(BatchNumber),
    /// It is stored as an ordinary job, because the job that adds it is no pending part.
    Uncounted,
    LeftOut,
}

/// The decisions on one transaction, by part and item. They hold until something else is planned.
#[derive(Debug, Default)]
pub struct BatchCalls(BTreeMap<(usize, usize), Fate>);

fn roles(
    parts: &[(PushPart, PushFacts)],
) -> impl Iterator<Item = ((usize, usize), &PushPart, &BatchRole)> {
    parts.iter().enumerate().flat_map(|(at, (part, _))| {
        part.jobs.iter().enumerate().filter_map(move |(item, job)| {
            Some(((at, item), part, job.as_ref()?.batch.as_deref()?))
        })
    })
}

impl BatchCalls {
    /// The items of a part that are not appended.
    pub fn left_out(&self, part: usize) -> impl Iterator<Item = usize> {
        let own = self.0.range((part, 0)..(part + 1, 0));
        own.filter(|(_, fate)| matches!(fate, Fate::Finishes(_) | Fate::LeftOut))
            .map(|((_, item), _)| *item)
    }
}

/// The parts that one transaction adds to one batch.
#[derive(Default)]
struct Added<'a> {
    identities: Table<TxHash, ()>,
    groups: BTreeSet<(&'a str, &'a str)>,
    /// Whether the transaction finishes a pending part, or stores a checkpoint for one.
    has_own_part: Option<bool>,
}

impl Batches {
    /// Decides what a transaction does to batches. `own` has the messages that it finishes, or
    /// stores a checkpoint for.
    pub fn judge(
        &self,
        round: &Round<'_>,
        tenant: Tenant,
        parts: &[(PushPart, PushFacts)],
        own: &Passes,
    ) -> Result<BatchCalls, Refusal> {
        let (mut calls, mut openings) = (BatchCalls::default(), BTreeMap::new());
        let mut first_partitions = BTreeMap::new();
        for (place, part, role) in roles(parts) {
            if let BatchRole::Finishes(new) = role {
                let opening = self.opening(round, part, new)?;
                let first = *first_partitions.entry(new.id).or_insert(tx_hash(&part.partition));
                check_place(first, part, new)?;
                calls.0.insert(place, Fate::Finishes(*openings.entry(new.id).or_insert(opening)));
            }
        }
        let mut added: BTreeMap<Uuid, (BatchNumber, Option<Standing>, Added<'_>)> = BTreeMap::new();
        for (place, part, role) in roles(parts) {
            let BatchRole::Part(NewPart { batch: id, identity, group, is_from_part }) = role else {
                continue;
            };
            let (number, standing, added) = added.entry(*id).or_insert_with(|| {
                let number = BatchNumber::of(tenant, *id);
                let is_new = matches!(openings.get(id), Some(Opening::New));
                (
                    number,
                    self.standing(round.state, number)
                        .filter(|it| !is_new && it.name == (tenant, *id)),
                    Added::default(),
                )
            });
            let is_open = matches!(openings.get(id), Some(Opening::New | Opening::Continued(_)));
            let is_known = standing.is_some_and(|it| self.has_identity(round.state, it, *identity));
            let fate = if !(is_open || *is_from_part)
                || is_known
                || added.identities.insert(identity.digest, ()).is_some()
            {
                Fate::LeftOut
            } else if !is_from_part
                || standing.is_some_and(|it| it.reopens.is_none() && it.is_applied(round.state))
                    && *added.has_own_part.get_or_insert_with(|| has_part_in(round, *number, own))
            {
                added.groups.insert((&part.queue, group));
                Fate::Counted(*number)
            } else {
                Fate::Uncounted
            };
            calls.0.insert(place, fate);
        }
        added.values().try_for_each(|(number, standing, added)| {
            check_size(round, *number, *standing, added)
        })?;
        Ok(calls)
    }

    fn opening(
        &self,
        round: &Round<'_>,
        part: &PushPart,
        new: &NewBatch,
    ) -> Result<Opening, Refusal> {
        let tenant = part.tenant;
        let Some(batch) = self.standing(round.state, BatchNumber::of(tenant, new.id)) else {
            return Ok(if new.message_id.is_some() {
                Opening::Closed(None, false)
            } else {
                Opening::New
            });
        };
        let is_named = new.message_id.is_none_or(|id| id == batch.message_id);
        let is_repeated = is_named
            && matches!(new.sealed_by, Some(Sealer::Call(_)))
            && new.sealed_by == batch.sealed_by;
        Ok(match batch.reopens {
            _ if batch.name != (tenant, new.id) => {
                return Err(Refusal::BadRequest(
                    "another batch has the same digest: choose another ID".to_owned(),
                ));
            }
            _ if batch.is_stub => {
                let text = "an import has brought parts of this batch: import the queue of its finishing job first";
                return Err(Refusal::BadRequest(text.to_owned()));
            }
            _ if !is_named => Opening::Closed(None, false),
            Some(at) if at <= round.now && new.message_id.is_none() && !is_repeated => Opening::New,
            reopens => {
                check_place(batch.partition, part, new)?;
                if reopens.is_none() && batch.sealed_by.is_none() {
                    Opening::Continued(batch)
                } else {
                    Opening::Closed(Some(batch), is_repeated)
                }
            }
        })
    }

    /// Call it after the parts were appended. It sets the verdicts on the finishing jobs.
    pub fn carry_out(
        &mut self,
        round: &mut Round<'_>,
        timers: &mut Timers,
        calls: &BatchCalls,
        parts: &[(PushPart, PushFacts)],
        verdicts: &mut [Vec<PushVerdict>],
    ) {
        if calls.0.is_empty() {
            return;
        }
        let mut opened = BTreeMap::new();
        for (place @ (at, item), part, role) in roles(parts) {
            let (BatchRole::Finishes(new), Some(Fate::Finishes(opening))) =
                (role, calls.0.get(&place))
            else {
                continue;
            };
            let (batch, is_duplicate) = match *opening {
                Opening::New => (
                    Some(
                        *opened
                            .entry(new.id)
                            .or_insert_with(|| self.open(round, timers, (part, item), new)),
                    ),
                    false,
                ),
                Opening::Continued(batch) => (Some(batch), false),
                Opening::Closed(batch, is_repeated) => (batch, !is_repeated),
            };
            if let (Some(by), Opening::New | Opening::Continued(_)) = (new.sealed_by, opening) {
                self.plan(
                    round,
                    BatchEffect::Seal {
                        number: BatchNumber::of(part.tenant, new.id),
                        by,
                        cancels: false,
                    },
                );
            }
            let (id, due) = batch.map_or((new.message_id.unwrap_or_default(), round.now), |it| {
                (it.message_id, it.deadline)
            });
            if let Some(slot) = verdicts.get_mut(at).and_then(|it| it.get_mut(item)) {
                *slot = PushVerdict::Timer(TimerVerdict {
                    id,
                    due,
                    is_duplicate,
                    has_second_key: false,
                });
            }
        }
        for (at, ((part, _), verdicts)) in parts.iter().zip(verdicts).enumerate() {
            let counted =
                calls.0.range((at, 0)..(at + 1, 0)).filter_map(|((_, item), fate)| {
                    match (fate, part.job(*item)?.batch.as_deref()?, verdicts.get(*item)?) {
                        (
                            Fate::Counted(number),
                            BatchRole::Part(new),
                            PushVerdict::Queued { offset, .. },
                        ) => Some((*number, new, *offset)),
                        _ => None,
                    }
                });
            self.add_parts(round, part, &counted.collect::<Vec<_>>(), false);
        }
    }

    /// Counts appended messages of one partition as parts, with one effect for each run.
    pub(super) fn add_parts(
        &mut self,
        round: &mut Round<'_>,
        part: &PushPart,
        added: &[(BatchNumber, &NewPart, Offset)],
        is_imported: bool,
    ) {
        let Some(id) = added.first().and_then(|_| round.push_context().known_place(part).1) else {
            return;
        };
        for run in added.chunk_by(|one, next| {
            (one.0, &one.1.group, one.2.0 + 1) == (next.0, &next.1.group, next.2.0)
        }) {
            let Some(&(number, first, start)) = run.first() else { continue };
            let identities =
                run.iter().map(|(_, new, _)| new.identity.stored(round.features())).collect();
            let offsets = start..Offset(start.0 + run.len() as u64);
            self.plan(
                round,
                BatchEffect::Parts {
                    number,
                    id,
                    group: first.group.clone(),
                    offsets,
                    is_imported,
                    identities,
                },
            );
        }
    }

    fn open(
        &mut self,
        round: &mut Round<'_>,
        timers: &mut Timers,
        (part, item): (&PushPart, usize),
        new: &NewBatch,
    ) -> Standing {
        let (Some(job), Some(frame)) = (part.job(item), part.frame(item)) else {
            unreachable!("the item is a job, and has a frame")
        };
        let producer = frame.producer_sub.map(str::to_owned);
        let action = TimerAction::Set {
            delay_us: 0,
            partition: part.partition.clone(),
            payload: Bytes::copy_from_slice(frame.data),
            encrypted: frame.encrypted,
            is_raw: false,
            transaction_id: frame.transaction_id.to_owned(),
            producer_sub: producer.clone(),
        };
        let options =
            TimerOptions { schedule: None, headers: frame.headers.into(), job: Some(job.traits) };
        let deadline = Micros(round.now.0.saturating_add(new.deadline_us));
        let (timer_key, message_id) =
            timers.set_own(round, (part.tenant, &part.queue), (action, options), deadline);
        let batch = Batch {
            tenant: part.tenant,
            id: new.id,
            queue: part.queue.clone(),
            partition: part.partition.clone(),
            kind: frame.headers.job().kind().unwrap_or_default().to_owned(),
            key: new.key.clone(),
            name: frame.transaction_id.to_owned(),
            timer_key,
            message_id,
            producer,
            opened: round.now,
            deadline,
            ..Batch::default()
        };
        let (number, standing) = (batch.number(), Standing::of(&batch));
        // Those of an earlier batch with this ID may still be in flight.
        if self.changed.contains_key(&number) {
            self.identities.retain(|(of, _), _| *of != number);
        }
        self.plan(round, BatchEffect::Open(Box::new(batch)));
        standing
    }
}

/// Refuses a call on a batch whose finishing job is elsewhere (B5). `partition` is the hash of that
/// job's partition, which the error must not disclose.
fn check_place(partition: TxHash, part: &PushPart, new: &NewBatch) -> Result<(), Refusal> {
    let mut named = [&part.partition].into_iter().chain(&new.other_partitions);
    if named.any(|name| tx_hash(name) == partition) {
        return Ok(());
    }
    let text = "a batch with this kind and ID was opened in another partition: give its finishing job \
                the same partition in every call, or choose another ID";
    Err(Refusal::BadRequest(text.to_owned()))
}

fn has_part_in(round: &Round<'_>, number: BatchNumber, own: &Passes) -> bool {
    own.iter().any(|((id, group), ranges)| {
        let (_, _, name) = round.engine.names(*group);
        ranges.iter().any(|it| round.state.batches().has_part_in(number, (*id, &name), it.clone()))
    })
}

fn check_size(
    round: &Round<'_>,
    number: BatchNumber,
    standing: Option<Standing>,
    added: &Added<'_>,
) -> Result<(), Refusal> {
    if added.groups.is_empty() {
        return Ok(());
    }
    let applied = standing
        .and_then(|_| round.state.batches().get(number))
        .into_iter()
        .flat_map(|it| &it.groups);
    let others = applied.filter(|(queue, group)| !added.groups.contains(&(queue, group))).count();
    let text =
        if standing.map_or(0, |it| it.total) + added.identities.len() as u64 > Batch::PARTS_MAX {
            format!("a batch has at most {} parts: split it", Batch::PARTS_MAX)
        } else if others + added.groups.len() > Batch::GROUPS_MAX {
            format!(
                "the parts of a batch have at most {} combinations of queue and group",
                Batch::GROUPS_MAX
            )
        } else {
            return Ok(());
        };
    Err(Refusal::BadRequest(text))
}
