//! Records how late the timer of a job with an expiry fires.
//!
//! The expiry counts from when the job was due, but a pop knows only the time of its append. The two
//! differ after an outage, after a wait for room, and if the job's time was already in the past.

use queen_cycle_core::Round;
use queen_model::Feature;
use queen_record::ids::Micros;
use queen_state::StoredTimer;
use queen_time::Schedule;

use super::MILLI_US;
use super::recurring::calendar;

/// Returns a due timer with the headers that its message gets.
pub(super) fn recorded<'s>(
    round: &Round<'_>,
    mut timer: StoredTimer<'s>,
    schedule: Option<&Schedule>,
) -> StoredTimer<'s> {
    let job = timer.options.headers.job();
    if !job.has_expiry() || !round.features().has(Feature::LateJobs) {
        return timer;
    }
    let millis = late_us(round, timer.view.due, schedule) / MILLI_US;
    // Headers that fill their block leave no room. The expiry then counts from the append.
    if millis > 0
        && let Ok(headers) = job.with_late_ms(millis)
    {
        timer.options.headers = headers;
    }
    timer
}

/// The time since a timer was due. For a schedule, that is the time since the newest occurrence
/// that it has missed.
fn late_us(round: &Round<'_>, due: Micros, schedule: Option<&Schedule>) -> i64 {
    let trusted = calendar(round).trusted;
    // Entry time can be ahead of trusted time, and a date in the past is stored unconverted.
    let now = if due <= trusted { trusted } else { round.now };
    let late_us = now.0.saturating_sub(due.0);
    let since = Micros(trusted.0.saturating_sub(late_us));
    let newest = schedule.and_then(|it| it.last_between(since, trusted));
    newest.map_or(late_us, |newest| trusted.0 - newest.0)
}
