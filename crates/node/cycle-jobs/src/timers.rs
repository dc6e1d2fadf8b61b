//! Timers in the cycle: setting them, taking them back, and pushing what is due.
//!
//! - F1: a message is pushed by the entry that removes its timer, or advances it (`recurring.rs`). So it is pushed once, whatever happens.
//! - F2: a message that [repeats](Origin) one within its queue's window is not pushed again; its timer goes.
//! - F3: what was taken back, set anew or switched off while the log was asked about it is not pushed.
//! - F4: their ids are older than those of other messages, so they wait for a millisecond in which their partition has none. They
//!   come first in a plan, before it gets any. Giving them a later time instead would carry the clock ahead, and end leases early.
//! - F5: a timer waits while a cap or a full disk would refuse its message, and delays no other partition (`waiting.rs`). A failure
//!   job waits for neither (`own.rs`).

mod ended;
mod hidden;
mod lateness;
mod own;
mod realign;
mod recurring;
mod waiting;

use queen_api::CallError;
use queen_cipher::{QueueSealing, Vault, sealed_len_max};
use queen_clock::Calendar;
use queen_cycle_core::{Round, Table, note_leaders};
use queen_model::Flags;
use queen_model::PartitionTraits;
use queen_model::{Entry, Flag};
use queen_ops::timer::{TimerAction, TimerChange, TimerResult};
use queen_planner_ingest::origin::Origin;
use queen_planner_ingest::push::{
    IdsOf, PushPart, PushPartItem, PushVerdict, inherited_line, refusal_of_line,
};
use queen_planner_ingest::timer::Pending;
use queen_planner_ingest::timer::{self, TimerOverlay};
use queen_record::frame::Frame;
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, Tenant, Uuid};
use queen_state::{State, StoredTimer};
use queen_time::Schedule;

pub use own::exempt_failure_jobs;
pub(super) use recurring::check_schedule;

/// Messages that one plan pushes at most, and their bytes: what is left comes with the next.
const FIRED_MAX: usize = 256;
const FIRED_BYTES_MAX: usize = 4 << 20;
/// What a message needs beside its payload and its transactionId, generously.
const OVERHEAD_BYTES: usize = 1024;
/// Appends that the due timers of one partition become at most, so that they come in the order in which they are due. Each takes
/// an entry of its own: with more of them timers would fall ever further behind.
const RUNS_MAX: usize = 64;
/// The same when more timers are due than one plan pushes.
const RUNS_MAX_BEHIND: usize = 4;
/// Due timers that one plan passes over because their partitions have a message of this millisecond.
const HELD_MAX: usize = 1024;
/// Until timers are looked at again when all that are due wait for the log.
const PAUSE_US: i64 = 10_000;
const MILLI_US: i64 = 1000;
/// The same after the log could not be read.
const FAILED_PAUSE_US: i64 = 1_000_000;

/// The timers as planned.
#[derive(Default)]
pub struct Timers {
    in_flight: InFlight,
    /// When the first applied timer is due.
    first_due: Option<Micros>,
    /// None are pushed before.
    not_before: Micros,

    waiting: waiting::Waiting,
    hidden: hidden::HiddenLog,
    alignment: realign::Alignment,
}

/// What the applied timers do not show yet.
#[derive(Default)]
struct InFlight {
    overlay: TimerOverlay,
    /// The IDs of the timers whose messages are being pushed.
    firing: Table<Uuid, ()>,
}

impl InFlight {
    /// Whether an applied timer is still set, and its message is not being pushed already.
    fn may_fire(
        &self,
        state: &State,
        tenant: Tenant,
        queue: &str,
        stored: &StoredTimer<'_>,
    ) -> bool {
        let timer = &stored.view;
        !own::awaits_batch(stored)
            && !self.firing.contains_key(&timer.id)
            && self.overlay.is_pending(state, (tenant, queue, timer.key), timer.id)
    }
}

/// The messages of due timers.
pub struct DueTimers {
    /// One for each partition.
    pub parts: Vec<PushPart>,
    /// The timers of each part, in the order of its items.
    pub timers: Vec<Vec<Fired>>,
}

impl Timers {
    /// The timers of a node that starts on this state.
    pub fn new(state: &State) -> Self {
        Self { first_due: state.first_timer(), ..Self::default() }
    }

    /// The entry of a plan is applied to `state`.
    pub fn applied(&mut self, state: &State, plan: u64, entry: &Entry) {
        self.in_flight.overlay.retire(plan);
        self.waiting.applied(state, entry);
        self.first_due = state.first_timer();
    }

    /// Refuses the schedules and the partitions that a client may not set. An import is not
    /// checked, because its timers have been stored before.
    pub fn check_changes(
        &self,
        round: &Round<'_>,
        tenant: Tenant,
        changes: &[TimerChange],
    ) -> Result<(), CallError> {
        for TimerChange { op, options, .. } in changes {
            if let TimerAction::Set { partition, .. } = &op.action
                && round.overlay.names_line(round.state, tenant, &op.queue, partition)
                && inherited_line(round.state, tenant, (&op.queue, partition)).is_none()
            {
                return Err(refusal_of_line(partition).into());
            }
            if let Some(schedule) = &options.schedule {
                let replaced = self.pending(round.state, tenant, &op.queue, &op.key);
                check_schedule(round, schedule, replaced)?;
            }
        }
        Ok(())
    }

    /// Refuses invalid schedules, and chooses the occurrence of each recurring timer. It adds no
    /// effect, and can be repeated if the request has to wait.
    pub fn resolve(
        &self,
        round: &Round<'_>,
        tenant: Tenant,
        changes: &mut [TimerChange],
    ) -> Result<(), CallError> {
        recurring::resolve(round, &self.in_flight.overlay, tenant, changes)
    }

    /// Plans changes that [`Timers::resolve`] has accepted.
    pub fn carry_out(
        &mut self,
        round: &mut Round<'_>,
        tenant: Tenant,
        mut ops: Vec<TimerChange>,
    ) -> Vec<TimerResult> {
        for op in &ops {
            ended::record(round, &self.in_flight.overlay, tenant, op);
        }
        let occurrences: Vec<_> = ops
            .iter_mut()
            .map(|op| recurring::set_due(round, &self.in_flight.overlay, tenant, op))
            .collect();
        let mut results = timer::apply(
            round.state,
            &mut self.in_flight.overlay,
            &mut round.draft,
            (round.plan, tenant),
            ops,
        );
        for (result, occurrence) in results.iter_mut().zip(occurrences) {
            if let (TimerResult::Set { due, .. }, Some(occurrence)) = (result, occurrence) {
                *due = occurrence;
            }
        }
        results
    }

    /// The timer of this key, as the plans so far leave it.
    pub(super) fn pending(
        &self,
        state: &State,
        tenant: Tenant,
        queue: &str,
        key: &str,
    ) -> Option<Pending> {
        self.in_flight.overlay.pending(state, tenant, queue, key)
    }

    /// Whether a plan in flight changes any timer.
    pub(super) fn are_changing(&self) -> bool {
        !self.in_flight.overlay.is_empty()
    }

    /// When timers are to be looked at next; never while they are switched off.
    pub fn next_due(&self, flags: Flags) -> Option<Micros> {
        let first = self.first_due.filter(|_| flags.is_on(Flag::TimersFire));
        first.map(|at| at.max(self.not_before))
    }

    /// Whether a plan is needed for [`Timers::realign`].
    pub fn must_realign(&self, calendar: Option<Calendar>, applied: u64) -> bool {
        self.first_due.is_some() && self.alignment.is_due(calendar, applied)
    }

    /// Corrects the due times of some recurring timers, if entry time has moved against the clock.
    pub fn realign(&mut self, round: &mut Round<'_>) {
        self.alignment.step(round, &mut self.in_flight);
    }

    /// Makes the messages of the timers that are due. The caller must push them, and report the
    /// result of each part.
    pub fn take_due(&mut self, round: &mut Round<'_>) -> Option<DueTimers> {
        let state = round.state;
        let now = round.now;
        if self.next_due(*round.flags).is_none_or(|at| at > now) {
            return None;
        }
        // Each of them fits alone, or it had not been set.
        let bytes_max = FIRED_BYTES_MAX.min(round.limits.planning.command_bytes_max);
        let mut places: Vec<(Tenant, &str, &str)> = Vec::new();
        let mut due: Table<(Tenant, &str, &str), Vec<StoredTimer<'_>>> = Table::default();
        let (mut count, mut bytes, mut held, mut runs_max) = (0, 0, 0, RUNS_MAX);
        let (admitted, has_more) = self.waiting.admit(round, &self.in_flight);
        let all = admitted.is_none().then(|| state.stored_timers_due(now));
        for (tenant, queue, stored) in
            admitted.into_iter().flatten().chain(all.into_iter().flatten())
        {
            let timer = stored.view;
            if !self.in_flight.may_fire(state, tenant, queue, &stored) {
                continue;
            }
            if has_message_of(round, tenant, queue, timer.partition) {
                held += 1;
                if held == HELD_MAX {
                    break;
                }
                continue;
            }
            let payload = payload_len_max(state, round.reader.vault(), tenant, queue, &stored);
            let own_bytes =
                payload + timer.transaction_id.len() + stored.options.bytes() + OVERHEAD_BYTES;
            if count == FIRED_MAX || (count > 0 && bytes + own_bytes > bytes_max) {
                runs_max = RUNS_MAX_BEHIND;
                break;
            }
            let place = (tenant, queue, timer.partition);
            let of_place = due.entry(place).or_insert_with(|| {
                places.push(place);
                Vec::new()
            });
            of_place.push(stored);
            count += 1;
            bytes += own_bytes;
        }
        if count == 0 {
            let next_milli = (now.0.div_euclid(MILLI_US) + 1) * MILLI_US;
            self.not_before =
                Micros(if held > 0 || has_more { next_milli } else { now.0 + PAUSE_US });
            return None;
        }
        let (mut parts, mut timers_of_parts) = (Vec::with_capacity(places.len()), Vec::new());
        for (tenant, queue, partition) in places {
            let timers = due.remove(&(tenant, queue, partition)).unwrap_or_default();
            let sealing = round.reader.vault().sealing_of(state, tenant, queue);
            let (mut part, mut fired) = (empty_part(tenant, queue, partition), Vec::new());
            for timer in first_run(timers, runs_max) {
                // What cannot be added waits until the next start or leader: it would fail again each time.
                let (key, id) = (timer.view.key, timer.view.id);
                self.in_flight.firing.insert(id, ());
                match timer.options.schedule.as_ref().map(recurring::parse).transpose() {
                    Ok(schedule) => {
                        let timer = lateness::recorded(round, timer, schedule.as_ref());
                        if add(&mut part, &timer, sealing) {
                            fired.push(Fired {
                                key: key.to_owned(),
                                id,
                                schedule: schedule.map(Box::new),
                                only_for: own::addressee(&timer).map(str::to_owned),
                            });
                        }
                    }
                    // A later release may know time zones that this one does not.
                    Err(error) => tracing::error!(queue, key, "cannot push a due timer: {error}"),
                }
            }
            if !fired.is_empty() {
                note_repeats(&mut part.items);
                parts.push(part);
                timers_of_parts.push(fired);
            }
        }
        Some(DueTimers { parts, timers: timers_of_parts })
    }

    /// Leaves out of a part what was taken back or set anew, or all of it when timers were switched off meanwhile; whether
    /// anything is left.
    pub fn drop_unset(
        &mut self,
        round: &Round<'_>,
        part: &mut PushPart,
        fired: &mut Vec<Fired>,
    ) -> bool {
        let fires = round.flags.is_on(Flag::TimersFire);
        let is_set = |timer: &Fired| {
            let place = (part.tenant, &*part.queue, &*timer.key);
            fires && self.in_flight.overlay.is_pending(round.state, place, timer.id)
        };
        let kept: Vec<bool> = fired.iter().map(is_set).collect();
        if kept.iter().all(|is_kept| *is_kept) {
            return !fired.is_empty();
        }
        let (mut items, mut frames, mut start) = (Vec::new(), Vec::new(), 0);
        for (item, is_kept) in part.items.iter().zip(&kept) {
            let frame = part.frames.get(start..item.end as usize).unwrap_or_default();
            start = item.end as usize;
            if *is_kept {
                frames.extend_from_slice(frame);
                let end = u32::try_from(frames.len()).unwrap_or(u32::MAX);
                items.push(PushPartItem { end, ..*item });
            }
        }
        note_repeats(&mut items);
        (part.items, part.frames) = (items, frames.into());
        let mut at = 0;
        fired.retain(|timer| {
            let is_kept = kept.get(at).copied().unwrap_or_default();
            at += 1;
            if !is_kept {
                self.in_flight.firing.remove(&timer.id);
            }
            is_kept
        });
        !fired.is_empty()
    }

    /// The messages of a part are stored by this plan, or were before: their timers are removed or advanced with it.
    pub fn fired(
        &mut self,
        round: &mut Round<'_>,
        part: &PushPart,
        fired: &[Fired],
        verdicts: &[PushVerdict],
    ) {
        own::address(round, part, fired, verdicts);
        if let Some(first) = fired.first() {
            self.hidden.fired(round.state, round.now, part, &first.key);
        }
        for timer in fired {
            let place = (part.tenant, &*part.queue, &*timer.key);
            if let Some(schedule) = &timer.schedule {
                recurring::advance(
                    round,
                    &mut self.in_flight.overlay,
                    part.tenant,
                    &part.queue,
                    &timer.key,
                    schedule,
                );
            } else {
                timer::remove(&mut self.in_flight.overlay, &mut round.draft, round.plan, place);
                round.tallies.timer_fired();
            }
            self.in_flight.firing.remove(&timer.id);
        }
    }

    /// A cap has refused the messages of a part. The next plan finds that they have to wait.
    pub fn refused(&mut self, fired: &[Fired]) {
        for timer in fired {
            self.in_flight.firing.remove(&timer.id);
        }
    }

    /// The messages of a part are not pushed now.
    pub fn failed(&mut self, now: Micros, fired: &[Fired]) {
        self.refused(fired);
        if !fired.is_empty() {
            self.not_before = Micros(now.0 + FAILED_PAUSE_US);
        }
    }
}

/// A timer whose message is being pushed.
#[derive(Clone, Debug)]
pub struct Fired {
    key: String,
    id: Uuid,
    schedule: Option<Box<Schedule>>,
    /// The only group that receives its message.
    only_for: Option<String>,
}

/// Two timers with one transactionId push one message, unless either is debounced or a job (F2).
fn note_repeats(items: &mut [PushPartItem]) {
    note_leaders(items);
    let is_accepted = |item: &PushPartItem| Origin::of(item.id, item.hash) == Origin::Accepted;
    let accepted: Vec<bool> = items.iter().map(is_accepted).collect();
    for item in items {
        let is_own = is_accepted(item);
        item.leader.take_if(|at| is_own || accepted.get(*at as usize) == Some(&true));
    }
}

/// The most bytes that a timer's payload has in its message, which may have to be sealed.
fn payload_len_max(
    state: &State,
    vault: &Vault,
    tenant: Tenant,
    queue: &str,
    stored: &StoredTimer<'_>,
) -> usize {
    let timer = &stored.view;
    let is_sealed_now = !timer.encrypted && vault.sealing_of(state, tenant, queue).is_due();
    if is_sealed_now { sealed_len_max(timer.payload.len()) } else { timer.payload.len() }
}

/// Whether a partition has a message of this millisecond, or a later one.
fn has_message_of(round: &Round<'_>, tenant: Tenant, queue: &str, partition: &str) -> bool {
    let state = round.state;
    let view = round.overlay.queue(state, tenant, queue);
    let id = view.and_then(|view| round.overlay.partition(state, tenant, queue, &view, partition));
    let tip = id.and_then(|id| round.overlay.tip(state, id));
    let milli = |at: Micros| at.0.div_euclid(MILLI_US);
    tip.is_some_and(|tip| tip.last_offset >= 0 && milli(tip.last_created) >= milli(round.now))
}

fn empty_part(tenant: Tenant, queue: &str, partition: &str) -> PushPart {
    PushPart {
        tenant,
        queue: queue.to_owned(),
        partition: partition.to_owned(),
        items: Vec::new(),
        frames: bytes::Bytes::new(),
        packed: None,
        packed_runs: Vec::new(),
        // They were told when the timers were set.
        ids: IdsOf::Earlier,
        jobs: Vec::new(),
        traits: PartitionTraits::default(),
    }
}

/// Which of a partition's due timers go into one append, whose ids must ascend: readers sort messages of one time by id, and these
/// have the ids that they got when their timers were set. The others are to come in later milliseconds.
///
/// Shape: in the order in which they are due, as far as their ids ascend; when that would take more than `runs_max` appends, all
/// of them, by id.
fn first_run(mut timers: Vec<StoredTimer<'_>>, runs_max: usize) -> Vec<StoredTimer<'_>> {
    timers.sort_by_key(|timer| (timer.view.due, timer.view.id.0));
    let falls =
        |pair: &&[StoredTimer<'_>]| matches!(pair, [one, next] if one.view.id.0 >= next.view.id.0);
    let mut ends = (1..).zip(timers.windows(2)).filter(|(_, pair)| falls(pair));
    let Some((first, _)) = ends.next() else { return timers };
    if 2 + ends.count() <= runs_max {
        timers.truncate(first);
    } else {
        timers.sort_by_key(|timer| timer.view.id.0);
    }
    timers
}

/// Bytes that operations add to an entry, by the same count as what is pushed when they are due.
pub fn bytes_of(ops: &[TimerChange]) -> usize {
    let bytes = |TimerChange { op, options, .. }: &TimerChange| match &op.action {
        TimerAction::Set { payload, transaction_id, .. } => {
            let message = payload.len() + transaction_id.len() + options.bytes();
            message + op.queue.len() + op.key.len() + OVERHEAD_BYTES
        }
        TimerAction::Cancel | TimerAction::Run { .. } => {
            op.queue.len() + op.key.len() + OVERHEAD_BYTES
        }
    };
    ops.iter().map(bytes).sum()
}

/// Adds a timer's message to a part, sealed if its queue wants that by now.
fn add(part: &mut PushPart, stored: &StoredTimer<'_>, sealing: QueueSealing<'_>) -> bool {
    let timer = &stored.view;
    let mut sealed = None;
    if !timer.encrypted && sealing.is_due() {
        match sealing.stored(timer.payload) {
            Ok(stored) => sealed = Some(stored.data),
            Err(error) => {
                tracing::error!(queue = part.queue, "cannot push a due timer: {error}");
                return false;
            }
        }
    }
    let mut frames = Vec::from(std::mem::take(&mut part.frames));
    let data = sealed.as_deref().unwrap_or(timer.payload);
    let mut frame = Frame::new(timer.id, timer.transaction_id, data);
    (frame.producer_sub, frame.encrypted) =
        (timer.producer_sub, timer.encrypted || sealed.is_some());
    frame.headers = stored.options.headers.block();
    let is_added = frame.encode(&mut frames).is_ok();
    if is_added {
        part.traits = part.traits.with(stored.options.job.unwrap_or_default());
        part.items.push(PushPartItem {
            hash: tx_hash(timer.transaction_id),
            id: timer.id,
            end: u32::try_from(frames.len()).unwrap_or(u32::MAX),
            own_text: false,
            leader: None,
        });
    }
    part.frames = frames.into();
    is_added
}
