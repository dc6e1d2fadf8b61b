//! Reads when a timer fires: after `delayMs`, at `deliverAt`, or by `cron` and `timezone`.

use std::time::{SystemTime, UNIX_EPOCH};

use queen_http_core::options::TimerLimits;
use queen_model::TimerSchedule;
use queen_record::ids::Micros;
use queen_time::{Schedule, ScheduleError};
use serde_json::value::RawValue;

use super::read::{Bad, TimerOperation, bad, present, text};

/// Microseconds of a delay either way at most: what is further away is as good as never.
const DELAY_US_MAX: f64 = 4e17;

/// One of the three ways to say when a timer fires.
#[derive(Default)]
pub(super) struct Due {
    pub(super) delay_us: i64,
    pub(super) at: Option<Micros>,
    pub(super) schedule: Option<TimerSchedule>,
}

impl Due {
    pub(super) fn of(given: &TimerOperation<'_>, limits: Option<TimerLimits>) -> Result<Self, Bad> {
        let timezone = present(given.timezone);
        match (present(given.delay), present(given.at), present(given.cron)) {
            (Some(_), Some(_), _) => {
                let text = "deliverAt is set by the broker if delayMs is given: remove one of them";
                bad("timers_server_owned_field", text)
            }
            (None, None, Some(_)) if given.has_misspelled_zone && timezone.is_none() => {
                bad("timers_bad_timezone", "the time zone of cron must be in the field timezone")
            }
            (None, None, Some(cron)) => {
                Ok(Self { schedule: Some(schedule(cron, timezone)?), ..Self::default() })
            }
            (delay, _, Some(_)) => {
                let other = if delay.is_some() { "delayMs" } else { "deliverAt" };
                bad(
                    "timers_bad_op",
                    format!("cron cannot be combined with {other}: remove one of them"),
                )
            }
            _ if timezone.is_some() => {
                let text = "timezone applies only to cron: remove it, and give deliverAt an offset if it needs one";
                bad("timers_bad_timezone", text)
            }
            (None, Some(at), None) => Ok(Self { at: Some(time(at, limits)?), ..Self::default() }),
            (Some(raw), None, None) => {
                Ok(Self { delay_us: delay(raw, limits)?, ..Self::default() })
            }
            (None, None, None) => {
                bad("timers_delay_required", "one of delayMs, deliverAt and cron is required")
            }
        }
    }
}

fn now() -> Micros {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Micros(i64::try_from(elapsed.as_micros()).unwrap_or(i64::MAX))
}

fn check_horizon(field: &str, delay_us: i64, limits: Option<TimerLimits>) -> Result<(), Bad> {
    match limits.map(|limits| limits.horizon_s) {
        Some(horizon) if delay_us > horizon.saturating_mul(1_000_000) => Err(Bad::TooFar(format!(
            "{field} exceeds the limit of {horizon} s (QUEEN_TIMERS_MAX_HORIZON_S)"
        ))),
        _ => Ok(()),
    }
}

#[expect(clippy::cast_possible_truncation, reason = "its bounds are checked before")]
fn delay(raw: &RawValue, limits: Option<TimerLimits>) -> Result<i64, Bad> {
    let Ok(micros) = raw.get().parse::<f64>().map(|millis| (millis * 1000.0).round()) else {
        return bad("timers_delay_required", "delayMs must be a number");
    };
    if micros.abs() > DELAY_US_MAX {
        return bad("timers_delay_required", "delayMs is out of range");
    }
    check_horizon("delayMs", micros as i64, limits)?;
    Ok(micros as i64)
}

/// A number is Unix time.
fn time(raw: &RawValue, limits: Option<TimerLimits>) -> Result<Micros, Bad> {
    let given = text(Some(raw)).unwrap_or_else(|| raw.get().to_owned());
    let Some(at) = queen_time::parse(&given) else {
        return bad("timers_bad_deliver_at", queen_http_core::time::invalid("deliverAt", &given));
    };
    check_horizon("deliverAt", at.0.saturating_sub(now().0), limits)?;
    Ok(at)
}

/// The horizon does not apply, or no timer could be yearly.
fn schedule(cron: &RawValue, timezone: Option<&RawValue>) -> Result<TimerSchedule, Bad> {
    let Some(cron) = text(Some(cron)) else {
        return bad("timers_bad_cron", "cron must be a string, for example \"0 9 * * MON\"");
    };
    let Some(timezone) = timezone.map_or(Some("UTC".to_owned()), |raw| text(Some(raw))) else {
        return bad(
            "timers_bad_timezone",
            "timezone must be a string, for example \"Europe/Rome\"",
        );
    };
    match Schedule::new(&cron, &timezone).and_then(|it| it.next_after(now()).map(|_| it)) {
        Ok(it) => Ok(TimerSchedule::new(it.cron().to_owned(), it.timezone().to_owned())),
        Err(ScheduleError::Timezone(text)) => bad("timers_bad_timezone", text),
        Err(error) => bad("timers_bad_cron", error.to_string()),
    }
}
