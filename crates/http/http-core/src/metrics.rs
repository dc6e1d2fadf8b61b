//! The series of keys, locks, timers and panics, as handles: no recorder is global, so a process can hold several nodes.

use std::time::Duration;

use metrics::{Counter, Histogram, Key, Label, Level, Metadata, NoopRecorder, Recorder};
use queen_api::KvResult;

use crate::route::rules::Refusals;

/// Operations on keys.
const KV_OPS: [&str; 8] =
    ["get", "getMany", "getPrefix", "put", "putIfAbsent", "delete", "incr", "check"];
/// What one came to: done, or a lost condition.
const KV_RESULTS: [&str; 2] = ["ok", "lost"];
/// Operations on locks, and what one came to.
const LOCK_OPS: [&str; 4] = ["acquire", "renew", "release", "get"];
const LOCK_OUTCOMES: [&str; 2] = ["ok", "refused"];
/// Why a call was refused, by the class of its answer.
const REASONS: [&str; 5] = ["bad_request", "forbidden", "too_large", "rate_limited", "unavailable"];

const HERE: Metadata<'static> = Metadata::new("queen", Level::INFO, None);

/// Handles of these series; described in `docs/metrics.md`.
pub struct HttpMetrics {
    pub panics: Counter,
    kv: [[Counter; KV_RESULTS.len()]; KV_OPS.len()],
    kv_millis: [Histogram; KV_OPS.len()],
    kv_bytes: [Counter; 2],
    kv_refused: [Counter; REASONS.len()],
    timers_refused: [Counter; REASONS.len()],
    locks: [[Counter; LOCK_OUTCOMES.len()]; LOCK_OPS.len()],
    lock_millis: [Histogram; LOCK_OPS.len()],
}

impl HttpMetrics {
    /// Registers every series with a recorder.
    pub fn new(recorder: &dyn Recorder) -> Self {
        let counter = |name: &'static str, labels: &[(&'static str, &'static str)]| {
            let labels = labels.iter().map(|(name, value)| Label::new(*name, *value));
            let key = Key::from_parts(name, labels.collect::<Vec<_>>());
            recorder.register_counter(&key, &HERE)
        };
        let millis = |name: &'static str, op: &'static str| {
            let key = Key::from_parts(name, vec![Label::new("op", op)]);
            recorder.register_histogram(&key, &HERE)
        };
        let refused =
            |name: &'static str| REASONS.map(|reason| counter(name, &[("reason", reason)]));
        Self {
            panics: counter("queen_http_panics_total", &[]),
            kv: KV_OPS.map(|op| {
                KV_RESULTS
                    .map(|result| counter("queen_kv_ops_total", &[("op", op), ("result", result)]))
            }),
            kv_millis: KV_OPS.map(|op| millis("queen_kv_op_duration_milliseconds", op)),
            kv_bytes: ["in", "out"].map(|dir| counter("queen_kv_bytes_total", &[("dir", dir)])),
            kv_refused: refused("queen_kv_read_rejected_total"),
            timers_refused: refused("queen_timers_schedule_rejected_total"),
            locks: LOCK_OPS.map(|op| {
                LOCK_OUTCOMES.map(|outcome| {
                    counter("queen_locks_ops_total", &[("op", op), ("outcome", outcome)])
                })
            }),
            lock_millis: LOCK_OPS.map(|op| millis("queen_locks_op_duration_milliseconds", op)),
        }
    }

    /// An operation on a key, in a call that took this long.
    pub fn key(&self, op: &str, result: &KvResult, took: Duration) {
        let is_lost = matches!(result, KvResult::Judged { done: Err(_), .. });
        count(&KV_OPS, &self.kv, op, is_lost);
        time(&KV_OPS, &self.kv_millis, op, took);
    }

    /// A call about keys whose required condition was lost.
    pub fn key_refused(&self, op: &str, took: Duration) {
        count(&KV_OPS, &self.kv, op, true);
        time(&KV_OPS, &self.kv_millis, op, took);
    }

    /// The bytes of a call about keys, and of its answer.
    pub fn key_bytes(&self, taken: usize, given: usize) {
        let [into, out] = &self.kv_bytes;
        into.increment(taken as u64);
        out.increment(given as u64);
    }

    /// An operation on a lock.
    pub fn lock(&self, op: &str, is_refused: bool, took: Duration) {
        count(&LOCK_OPS, &self.locks, op, is_refused);
        time(&LOCK_OPS, &self.lock_millis, op, took);
    }

    /// A call that was answered with a status of refusal.
    pub fn refused(&self, metric: Refusals, status: u16) {
        let counters = match metric {
            Refusals::Kv => &self.kv_refused,
            Refusals::Timers => &self.timers_refused,
        };
        let at = match status {
            400 => 0,
            403 => 1,
            413 => 2,
            429 => 3,
            _ => 4,
        };
        if let Some(counter) = counters.get(at) {
            counter.increment(1);
        }
    }
}

impl Default for HttpMetrics {
    /// Counts for nobody.
    fn default() -> Self {
        Self::new(&NoopRecorder)
    }
}

fn count<const N: usize>(names: &[&str; N], counters: &[[Counter; 2]; N], op: &str, other: bool) {
    let counters = names.iter().position(|name| *name == op).and_then(|at| counters.get(at));
    if let Some([first, second]) = counters {
        (if other { second } else { first }).increment(1);
    }
}

fn time<const N: usize>(names: &[&str; N], times: &[Histogram; N], op: &str, took: Duration) {
    if let Some(time) = names.iter().position(|name| *name == op).and_then(|at| times.get(at)) {
        time.record(took.as_secs_f64() * 1000.0);
    }
}
