//! Timers: messages that are pushed later. Setting one and taking it back are never refused here; what cannot be meant, or would
//! not fit, the edge has refused.

use std::collections::BTreeMap;

use bytes::Bytes;
use queen_model::{Effect, ExtensionEffect, TimerEffect, TimerOptions, TimerSchedule, TimerSet};
use queen_ops::timer::{TimerAction, TimerChange, TimerOp, TimerResult};
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, Tenant, Uuid};
use queen_state::{State, StoredTimer};

use crate::draft::{Draft, Route};
use crate::origin::Origin;

/// Starts the key of the timer that makes an extra run.
const RUN_PREFIX: &str = "run:";

/// What is known of a timer that is pending.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pending {
    /// The ID of its next message.
    pub id: Uuid,
    created: Micros,
    /// The transactionId of its next message.
    pub transaction_id: String,
    /// When that message is due.
    pub due: Micros,
    /// Its schedule, if it is recurring.
    pub schedule: Option<TimerSchedule>,
    /// Set if it has the header `kind`.
    pub job: Option<Box<PendingJob>>,
    /// The message of a recurring timer whose setting is not applied yet. Otherwise the state has it.
    unapplied: Option<Box<Content>>,
}

/// What identifies the job of a timer, besides its ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingJob {
    /// Partition name.
    pub partition: String,
    /// The name of its kind.
    pub kind: String,
    /// The subject of the token that has set it.
    pub producer: Option<String>,
}

impl PendingJob {
    fn of(options: &TimerOptions, partition: &str, producer: Option<&str>) -> Option<Box<Self>> {
        let kind = options.headers.job().kind()?.to_owned();
        Some(Box::new(Self {
            partition: partition.to_owned(),
            kind,
            producer: producer.map(str::to_owned),
        }))
    }
}

/// What an extra run copies from its recurring timer.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Content {
    partition: String,
    payload: Bytes,
    encrypted: bool,
    is_raw: bool,
    producer_sub: Option<String>,
    options: TimerOptions,
}

impl From<StoredTimer<'_>> for Content {
    fn from(StoredTimer { view, options }: StoredTimer<'_>) -> Self {
        Self {
            partition: view.partition.to_owned(),
            payload: Bytes::copy_from_slice(view.payload),
            encrypted: view.encrypted,
            is_raw: view.is_raw,
            producer_sub: view.producer_sub.map(str::to_owned),
            options,
        }
    }
}

/// What plans that are not applied leave of the timers that they change.
#[derive(Debug, Default)]
pub struct TimerOverlay {
    rows: BTreeMap<(Tenant, String, String), (u64, Option<Pending>)>,
}

impl TimerOverlay {
    /// The timer as the plans so far leave it.
    pub fn pending(
        &self,
        state: &State,
        tenant: Tenant,
        queue: &str,
        key: &str,
    ) -> Option<Pending> {
        if !self.rows.is_empty()
            && let Some((_, row)) = self.rows.get(&(tenant, queue.to_owned(), key.to_owned()))
        {
            return row.clone();
        }
        state.stored_timer(tenant, queue, key).map(|timer| Pending {
            id: timer.view.id,
            created: timer.view.created,
            transaction_id: timer.view.transaction_id.to_owned(),
            due: timer.view.due,
            job: PendingJob::of(&timer.options, timer.view.partition, timer.view.producer_sub),
            schedule: timer.options.schedule,
            unapplied: None,
        })
    }

    /// Whether no plan in flight changes a timer.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    fn put(&mut self, plan: u64, place: (Tenant, &str, &str), row: Option<Pending>) {
        let (tenant, queue, key) = place;
        self.rows.insert((tenant, queue.to_owned(), key.to_owned()), (plan, row));
    }

    /// Forgets what plans up to `plan` noted: they are applied.
    pub fn retire(&mut self, plan: u64) {
        self.rows.retain(|_, (of, _)| *of > plan);
    }

    /// Whether the message of this id is still to be pushed.
    pub fn is_pending(&self, state: &State, place: (Tenant, &str, &str), id: Uuid) -> bool {
        let (tenant, queue, key) = place;
        self.pending(state, tenant, queue, key).is_some_and(|pending| pending.id == id)
    }
}

/// Debounced timers that replace each other.
#[derive(Clone, Copy)]
struct Series {
    first_set: Micros,
    max_wait_us: i64,
}

impl Series {
    /// When a timer is due that is set `now` for the time `asked`.
    fn due(self, asked: Micros, now: Micros, is_job: bool) -> Micros {
        let after_first = |wait_us: i64| Micros(self.first_set.0.saturating_add(wait_us));
        if !is_job {
            return asked.min(after_first(self.max_wait_us));
        }
        let wait_us = self.max_wait_us.max(asked.0.saturating_sub(now.0));
        // A job's expiry counts from its due time, so the series must not move that into the past.
        asked.min(after_first(wait_us).max(now))
    }
}

/// Carries operations out; the keys of one call differ.
pub fn apply(
    state: &State,
    overlay: &mut TimerOverlay,
    draft: &mut Draft<'_>,
    (plan, tenant): (u64, Tenant),
    ops: Vec<TimerChange>,
) -> Vec<TimerResult> {
    let mut results = Vec::with_capacity(ops.len());
    for TimerChange { op, at, options, max_wait_us, only_transaction_id } in ops {
        let TimerOp { queue, key, action } = op;
        let before = overlay.pending(state, tenant, &queue, &key);
        results.push(match action {
            TimerAction::Cancel => match before {
                Some(Pending { transaction_id, .. })
                    if only_transaction_id.is_none_or(|only| only == transaction_id) =>
                {
                    remove(overlay, draft, plan, (tenant, &queue, &key));
                    TimerResult::Cancelled { transaction_id }
                }
                _ => TimerResult::Absent,
            },
            TimerAction::Run { transaction_id } => {
                run(state, overlay, draft, plan, (tenant, &queue, &key), transaction_id)
            }
            TimerAction::Set {
                delay_us,
                partition,
                payload,
                encrypted,
                is_raw,
                transaction_id,
                producer_sub,
            } => {
                let now = draft.now();
                let first_set = before.as_ref().filter(|it| it.schedule.is_none());
                let first_set = first_set.map_or(now, |it| it.created);
                let asked = at.unwrap_or(Micros(now.0.saturating_add(delay_us)));
                let series = max_wait_us.map(|max_wait_us| Series { first_set, max_wait_us });
                let due = series.map_or(asked, |it| it.due(asked, now, options.job.is_some()));
                let schedule = options.schedule.clone();
                // An occurrence keeps its id, so that registering a schedule again does not withdraw a push that has begun.
                let same = before
                    .as_ref()
                    .filter(|it| schedule.is_some() && it.schedule.is_some() && it.due == due);
                let mut id = same.map_or_else(|| draft.mint(), |same| same.id);
                if schedule.is_none() {
                    // Two extra runs with one ID are one run.
                    let is_job = options.job.is_some() && !key.starts_with(RUN_PREFIX);
                    id = Origin::id_of_timer(id, &key, &transaction_id, is_job);
                }
                let created = before.as_ref().map_or(now, |before| before.created);
                let unapplied = schedule.is_some().then(|| {
                    Box::new(Content {
                        partition: partition.clone(),
                        payload: payload.clone(),
                        encrypted,
                        is_raw,
                        producer_sub: producer_sub.clone(),
                        options: options.clone(),
                    })
                });
                let pending = Pending {
                    id,
                    created,
                    transaction_id: transaction_id.clone(),
                    due,
                    schedule,
                    job: PendingJob::of(&options, &partition, producer_sub.as_deref()),
                    unapplied,
                };
                overlay.put(plan, (tenant, &queue, &key), Some(pending));
                let bytes = 200 + queue.len() + key.len() + payload.len() + transaction_id.len();
                let extra = (!options.is_empty()).then(|| {
                    (
                        bytes - payload.len() + options.bytes(),
                        change((tenant, &queue, &key), TimerEffect::Options(options)),
                    )
                });
                let is_relative = at.is_none() && state.doubted_lead_us() > 0;
                let mark = is_relative.then(|| {
                    (
                        64 + queue.len() + key.len(),
                        change((tenant, &queue, &key), TimerEffect::Relative),
                    )
                });
                let timer = TimerSet {
                    tenant,
                    queue,
                    key,
                    partition,
                    due,
                    payload,
                    encrypted,
                    is_raw,
                    transaction_id,
                    id,
                    producer_sub,
                    created,
                    updated: now,
                };
                draft.add(Effect::TimerSet(timer), Route::Anywhere, bytes);
                for (bytes, effect) in extra.into_iter().chain(mark) {
                    draft.add(effect, Route::Anywhere, bytes);
                }
                TimerResult::Set { is_new: before.is_none(), id, due }
            }
        });
    }
    results
}

/// Makes a one-time timer due now, or sets a one-time copy of a recurring one.
fn run(
    state: &State,
    overlay: &mut TimerOverlay,
    draft: &mut Draft<'_>,
    plan: u64,
    place @ (tenant, queue, key): (Tenant, &str, &str),
    extra_id: Option<String>,
) -> TimerResult {
    let Some(timer) = overlay.pending(state, tenant, queue, key) else {
        return TimerResult::Absent;
    };
    let now = draft.now();
    if timer.schedule.is_none() {
        let transaction_id = timer.transaction_id.clone();
        // It keeps its message ID, under which a caller may wait for the result.
        move_to(overlay, draft, plan, place, Pending { due: timer.due.min(now), ..timer });
        return TimerResult::Due { transaction_id };
    }
    let stored = || state.stored_timer(tenant, queue, key).map(Content::from);
    let Some(content) = timer.unapplied.map(|it| *it).or_else(stored) else {
        unreachable!("a pending timer is stored, or its setting is in flight")
    };
    let transaction_id = extra_id.unwrap_or_else(|| {
        let name = timer.transaction_id.rsplit_once('@').map_or(key, |(name, _)| name);
        format!("{name}@run-{}", now.0)
    });
    let action = TimerAction::Set {
        delay_us: 0,
        partition: content.partition,
        payload: content.payload,
        encrypted: content.encrypted,
        is_raw: content.is_raw,
        transaction_id: transaction_id.clone(),
        producer_sub: content.producer_sub,
    };
    let key = format!("{RUN_PREFIX}{}", Uuid(tx_hash(&format!("{key}\0{transaction_id}")).0));
    debug_assert_eq!(key.len(), TimerAction::RUN_KEY_BYTES);
    let mut copy = TimerChange::from(TimerOp { queue: queue.to_owned(), key, action });
    copy.options = TimerOptions { schedule: None, ..content.options };
    apply(state, overlay, draft, (plan, tenant), vec![copy]);
    TimerResult::Due { transaction_id }
}

fn change((tenant, queue, key): (Tenant, &str, &str), effect: TimerEffect) -> Effect {
    let (queue, key) = (queue.to_owned(), key.to_owned());
    ExtensionEffect::Timer { tenant, queue, key, effect: Box::new(effect) }.into()
}

/// Moves a recurring timer to `next`, with a new message id. Its last occurrence is pushed in the same draft.
pub fn advance(
    overlay: &mut TimerOverlay,
    draft: &mut Draft<'_>,
    plan: u64,
    place: (Tenant, &str, &str),
    next: Pending,
) {
    let id = draft.mint();
    move_to(overlay, draft, plan, place, Pending { id, ..next });
}

fn move_to(
    overlay: &mut TimerOverlay,
    draft: &mut Draft<'_>,
    plan: u64,
    place: (Tenant, &str, &str),
    next: Pending,
) {
    let (id, due, transaction_id) = (next.id, next.due, next.transaction_id.clone());
    let bytes = 96 + place.1.len() + place.2.len() + transaction_id.len();
    overlay.put(plan, place, Some(next));
    draft.add(
        change(place, TimerEffect::Advance { due, id, transaction_id }),
        Route::Anywhere,
        bytes,
    );
}

/// Removes a timer that is pending: it was taken back, or its message is pushed in the same draft.
pub fn remove(
    overlay: &mut TimerOverlay,
    draft: &mut Draft<'_>,
    plan: u64,
    (tenant, queue, key): (Tenant, &str, &str),
) {
    overlay.put(plan, (tenant, queue, key), None);
    let bytes = 64 + queue.len() + key.len();
    let (queue, key) = (queue.to_owned(), key.to_owned());
    draft.add(Effect::TimerDelete { tenant, queue, key }, Route::Anywhere, bytes);
}

/// Gives a pending one-time timer other options, and makes it due now. It keeps its message ID.
pub fn release(
    overlay: &mut TimerOverlay,
    draft: &mut Draft<'_>,
    plan: u64,
    place: (Tenant, &str, &str),
    timer: Pending,
    options: TimerOptions,
) {
    let bytes = 64 + place.1.len() + place.2.len() + options.bytes();
    draft.add(change(place, TimerEffect::Options(options)), Route::Anywhere, bytes);
    let due = draft.now();
    move_to(overlay, draft, plan, place, Pending { due, ..timer });
}
