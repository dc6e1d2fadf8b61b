//! Bounds the running handlers, and decides how many partitions each pop asks for (rules W27 and W28).
//!
//! A [`Slot`] stands for one partition that the worker has leased or asked for. Its lane runs only
//! while the slot has a *seat*, of which there is one for each unit of concurrency.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout_at};

use super::poll::PARTITIONS_MAX;
use crate::lock;

/// How long a spare lane waits for a seat.
const WINDOW: Duration = Duration::from_millis(50);
const SPARES_PER_SEAT: usize = 3;
/// A spare then waits for about half of the window, so that few are released.
const FINISHED_PER_SPARE: usize = 2;
/// No spares are taken for this long after a redelivered job has found no seat.
const PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Slots {
    state: Mutex<State>,
    /// Wakes the task that polls.
    has_room: Notify,
}

#[derive(Default)]
struct State {
    seats: usize,
    seated: usize,
    slots: usize,
    /// The spare lanes, oldest first, each with its number.
    waiting: VecDeque<(u64, oneshot::Sender<()>)>,
    numbers: u64,
    /// When the latest short lanes were completed, oldest first.
    finished: VecDeque<Instant>,
    /// What the latest response with messages has said about spares.
    are_allowed: bool,
    paused_until: Option<Instant>,
    /// Whether the latest ack got all that it asked for.
    has_backlog: bool,
    is_polling: bool,
}

impl State {
    /// How many slots the worker may have.
    fn limit(&mut self) -> usize {
        while self.finished.front().is_some_and(|at| at.elapsed() > WINDOW) {
            self.finished.pop_front();
        }
        self.seats + self.finished.len().div_ceil(FINISHED_PER_SPARE)
    }

    /// Spares are left to the acks, which get them without a sync of their own. Without a backlog
    /// the poll takes half, so that it is open while the acks wait.
    fn for_poll(&mut self) -> usize {
        let free = self.seats.saturating_sub(self.slots);
        if self.has_backlog {
            return free;
        }
        free.max(self.limit().saturating_sub(self.slots).div_ceil(2))
    }

    fn for_ack(&mut self, ended: usize) -> usize {
        let wanted = (self.limit() + ended).saturating_sub(self.slots);
        let most = if self.has_backlog { PARTITIONS_MAX } else { PARTITIONS_MAX.min(ended + 1) };
        // A poll that has asked for spares must not make a free seat wait.
        wanted.max(if self.waiting.is_empty() { ended.min(self.seats) } else { 0 }).min(most)
    }

    fn takes_spares(&self) -> bool {
        self.are_allowed && self.paused_until.is_none_or(|until| until <= Instant::now())
    }

    /// Makes the waiting lanes release their partitions.
    fn drop_spares(&mut self) {
        self.waiting.clear();
        self.finished.clear();
    }

    fn pass_seat_on(&mut self) {
        while self.seated <= self.seats
            && let Some((_, next)) = self.waiting.pop_front()
        {
            if next.send(()).is_ok() {
                return;
            }
        }
        self.seated -= 1;
    }
}

impl Slots {
    pub(super) fn new(concurrency: u16) -> Arc<Self> {
        let state = State { seats: concurrency.into(), ..State::default() };
        Arc::new(Self { state: Mutex::new(state), has_room: Notify::new() })
    }

    fn add(self: &Arc<Self>, state: &mut State) -> Slot {
        state.slots += 1;
        Slot {
            slots: Arc::clone(self),
            has_seat: false,
            turn: None,
            since: Instant::now(),
            is_careful: false,
            is_finished: false,
        }
    }

    pub(super) fn one(self: &Arc<Self>) -> Slot {
        self.add(&mut lock(&self.state))
    }

    fn wake_poll(&self, mut state: MutexGuard<'_, State>) {
        if !state.is_polling && state.for_poll() > 0 {
            self.has_room.notify_one();
        }
    }

    pub(super) async fn wait_for_room(&self) {
        while lock(&self.state).for_poll() == 0 {
            self.has_room.notified().await;
        }
    }

    /// The slots of a poll, which counts as open until [`Slots::end_poll`].
    pub(super) fn begin_poll(self: &Arc<Self>, most: usize) -> Vec<Slot> {
        let mut state = lock(&self.state);
        state.is_polling = true;
        (0..state.for_poll().clamp(1, most)).map(|_| self.add(&mut state)).collect()
    }

    pub(super) fn end_poll(&self) {
        lock(&self.state).is_polling = false;
    }

    pub(super) fn is_pop_wanted(&self, ended: usize) -> bool {
        ended > 0 && lock(&self.state).for_ack(ended) > 0
    }

    /// Adds spares to the slots of an ack. Returns the number of partitions to pop, and whether the
    /// broker may hold the request until another one needs a sync.
    pub(super) fn begin_ack(self: &Arc<Self>, slots: &mut Vec<Slot>, acks: usize) -> (usize, bool) {
        let mut state = lock(&self.state);
        let finished = slots.iter().filter(|slot| slot.is_finished).count();
        let partitions = state.for_ack(slots.len()).max(1);
        while slots.len() < partitions {
            slots.push(self.add(&mut state));
        }
        (partitions, state.is_polling && finished == acks)
    }

    pub(super) fn end_ack(&self, has_backlog: bool) {
        let mut state = lock(&self.state);
        state.has_backlog = has_backlog;
        self.wake_poll(state);
    }

    /// Called for each response with messages, with the slots of its request.
    pub(super) fn received(&self, slots: &mut [Slot], allows_spares: bool) {
        let mut state = lock(&self.state);
        state.are_allowed = allows_spares;
        if !allows_spares {
            state.drop_spares();
        }
        for slot in slots {
            slot.leave_seat(&mut state);
        }
    }
}

pub(super) struct Slot {
    slots: Arc<Slots>,
    has_seat: bool,
    /// Set for a spare lane. Its sender is dropped if the lane must release its partition.
    turn: Option<(u64, oneshot::Receiver<()>)>,
    /// When its lane was received, or got a seat.
    since: Instant,
    /// A finished lane has left its seat before its ack is durable, which a careful one does not.
    is_careful: bool,
    is_finished: bool,
}

impl Slot {
    /// Gives a new lane a seat, or makes it wait for one.
    pub(super) fn enter(mut self, is_redelivered: bool, is_suspect: bool) -> Self {
        let slots = Arc::clone(&self.slots);
        let mut state = lock(&slots.state);
        (self.since, self.is_careful, self.is_finished) = (Instant::now(), is_redelivered, false);
        if state.seated < state.seats || is_suspect {
            (state.seated, self.has_seat) = (state.seated + 1, true);
            return self;
        }
        let ((sender, turn), number) = (oneshot::channel(), state.numbers);
        (state.numbers, self.turn) = (number + 1, Some((number, turn)));
        state.waiting.push_back((number, sender));
        if is_redelivered {
            // A second crash must not count against a job that has not run.
            state.paused_until = Some(self.since + PAUSE);
        }
        if !state.takes_spares() {
            state.drop_spares();
        }
        self
    }

    pub(super) fn is_spare(&self) -> bool {
        self.turn.is_some()
    }

    pub(super) fn is_finished(&self) -> bool {
        self.is_finished
    }

    /// Returns how long a spare lane has waited, or `None` if it gets no seat.
    pub(super) async fn wait_for_seat(&mut self) -> Option<Duration> {
        let (_, turn) = self.turn.as_mut()?;
        if let Ok(result) = timeout_at(self.since + WINDOW, turn).await {
            (self.has_seat, self.turn) = (result.is_ok(), None);
        } else {
            let slots = Arc::clone(&self.slots);
            self.stop_waiting(&mut lock(&slots.state));
        }
        let since = std::mem::replace(&mut self.since, Instant::now());
        self.has_seat.then(|| self.since - since)
    }

    fn stop_waiting(&mut self, state: &mut State) {
        if let Some((number, mut turn)) = self.turn.take() {
            state.waiting.retain(|(other, _)| *other != number);
            self.has_seat = turn.try_recv().is_ok();
        }
    }

    fn leave_seat(&mut self, state: &mut State) {
        if std::mem::take(&mut self.has_seat) {
            state.pass_seat_on();
        }
    }

    /// The lane's last job is completed. Returns whether it has left its seat before the ack.
    pub(super) fn finish(&mut self) -> bool {
        let slots = Arc::clone(&self.slots);
        let mut state = lock(&slots.state);
        if self.is_careful || !state.takes_spares() {
            return false;
        }
        if self.since.elapsed() < WINDOW {
            if state.finished.len() == FINISHED_PER_SPARE * SPARES_PER_SEAT * state.seats {
                state.finished.pop_front();
            }
            state.finished.push_back(Instant::now());
        }
        self.is_finished = true;
        self.leave_seat(&mut state);
        slots.wake_poll(state);
        true
    }

    /// Keeps the seat until the ack is durable, and releases the worker's spares.
    pub(super) fn be_careful(&mut self) {
        self.is_careful = true;
        lock(&self.slots.state).drop_spares();
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let slots = Arc::clone(&self.slots);
        let mut state = lock(&slots.state);
        self.stop_waiting(&mut state);
        self.leave_seat(&mut state);
        state.slots -= 1;
        slots.wake_poll(state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A worker whose only seat is taken.
    fn busy() -> (Arc<Slots>, Slot) {
        let slots = Slots::new(1);
        slots.received(&mut [], true);
        let running = slots.one().enter(false, false);
        (slots, running)
    }

    /// Whether a new job behind `running` keeps its lease until the seat is free.
    async fn is_kept(slots: &Arc<Slots>, running: &mut Slot, is_redelivered: bool) -> bool {
        let mut spare = slots.one().enter(is_redelivered, false);
        *running = slots.one();
        let has_seat = spare.wait_for_seat().await.is_some();
        drop(spare);
        *running = slots.one().enter(false, false);
        has_seat
    }

    #[tokio::test(start_paused = true)]
    async fn a_redelivered_job_without_a_seat_is_released_and_stops_spares_for_a_second() {
        let (slots, mut running) = busy();
        assert!(is_kept(&slots, &mut running, false).await);
        assert!(!is_kept(&slots, &mut running, true).await);
        tokio::time::advance(Duration::from_millis(999)).await;
        assert!(!is_kept(&slots, &mut running, false).await);
        tokio::time::advance(Duration::from_millis(1)).await;
        assert!(is_kept(&slots, &mut running, false).await);
    }
}
