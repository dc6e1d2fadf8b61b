//! Load shedding before a request is handled: memory pressure, concurrent heavy reads, and waiting pops.

use std::sync::Arc;
use std::time::Duration;

use hyper::http::request::Parts;
use metrics::{Counter, Gauge, NoopRecorder, Recorder};
use queen_api::request_memory::RequestMemory;
use queen_api::{CallError, MemoryPressure};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use crate::error::ApiError;
use crate::polls::Polls;
use crate::query::Query;
use crate::route::rules::Load;
use crate::turns::Turns;

/// How long a heavy read waits for its turn.
const HEAVY_READ_WAIT: Duration = Duration::from_secs(2);

/// Limits for `App::with_limits`. The default has none.
#[derive(Clone, Copy, Debug, Default)]
pub struct LoadLimits {
    /// The memory limit of the process. Buffers for requests and responses are sized to fit it.
    pub memory_bytes: Option<u64>,
    /// Refuses a write that needs more memory than this.
    pub request_memory: Option<RequestMemory>,
    /// Heavy reads that run at once; 0 for no limit.
    pub heavy_reads_max: u32,
    /// Pops that wait at once; 0 for no limit.
    pub parked_pops_max: u32,
}

#[derive(Debug)]
pub struct Guard {
    heavy_reads: Option<Semaphore>,
    parked_pops: Option<Arc<Semaphore>>,
    busy: Counter,
    not_parked: Counter,
    pub memory_refused: Counter,
    pub overflowed: Counter,
    pub connections: Gauge,
    pub connections_max: Gauge,
    pub turns: Turns,
    pub polls: Polls,
}

impl Default for Guard {
    fn default() -> Self {
        Self::new(LoadLimits::default(), &NoopRecorder)
    }
}

impl Guard {
    pub fn new(limits: LoadLimits, recorder: &dyn Recorder) -> Self {
        let slots = |max: u32| (max > 0).then(|| Semaphore::new(max as usize));
        metrics::with_local_recorder(recorder, || {
            let (limited, open) = ("queen_http_limited_total", "queen_http_connections");
            Self {
                heavy_reads: slots(limits.heavy_reads_max),
                parked_pops: slots(limits.parked_pops_max).map(Arc::new),
                busy: metrics::counter!(limited, "limit" => "heavy_reads"),
                not_parked: metrics::counter!(limited, "limit" => "parked_pops"),
                memory_refused: metrics::counter!(limited, "limit" => "memory"),
                overflowed: metrics::counter!(limited, "limit" => "connections"),
                connections: metrics::gauge!(open, "kind" => "open"),
                connections_max: metrics::gauge!(open, "kind" => "limit"),
                turns: Turns::default(),
                polls: Polls::default(),
            }
        })
    }

    /// Takes a slot for a heavy read.
    pub async fn heavy_read(&self) -> Result<Option<SemaphorePermit<'_>>, ApiError> {
        let Some(slots) = &self.heavy_reads else { return Ok(None) };
        if let Ok(Ok(slot)) = tokio::time::timeout(HEAVY_READ_WAIT, slots.acquire()).await {
            return Ok(Some(slot));
        }
        self.busy.increment(1);
        let text = "too many heavy reads are running (QUEEN_HEAVY_READS_MAX): retry later";
        Err(ApiError::unavailable("busy", text.to_owned()))
    }

    /// Takes a slot for a pop that asks to wait. If it may not wait, its query is changed, so that the leader sees this too.
    pub fn park(&self, parts: &mut Parts, is_overflow: bool) -> Option<OwnedSemaphorePermit> {
        let waits = || matches!(Query::new(parts.uri.query()).boolean("wait"), Ok(Some(true)));
        if !((is_overflow || self.parked_pops.is_some()) && waits()) {
            return None;
        }
        let slots = self.parked_pops.clone().filter(|_| !is_overflow);
        if let Some(slot) = slots.and_then(|slots| slots.try_acquire_owned().ok()) {
            return Some(slot);
        }
        self.not_parked.increment(1);
        let text = parts.uri.to_string();
        let (path, query) = text.split_once('?')?;
        let is_kept = |pair: &&str| Query::new(Some(pair)).pairs().all(|(name, _)| name != "wait");
        let kept: Vec<&str> = query.split('&').filter(is_kept).collect();
        // A valid URI stays valid without one parameter.
        parts.uri = format!("{path}?{}", kept.join("&")).parse().ok()?;
        None
    }
}

/// Refuses a request by its route, before the body is read.
pub fn check_memory(load: Load, pressure: MemoryPressure) -> Result<(), ApiError> {
    let adds_data = matches!(load, Load::Stores | Load::StoresBatch);
    let is_heavy = matches!(load, Load::HeavyRead | Load::HeavyPoll);
    let is_refused = match pressure {
        MemoryPressure::None => false,
        MemoryPressure::Soft => is_heavy,
        MemoryPressure::Hard => adds_data || is_heavy,
    };
    if is_refused {
        Err(CallError::from(queen_api::Unserved::MemoryPressure).into())
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_heavy_read_waits_two_seconds_for_a_slot() {
        let limits = LoadLimits { heavy_reads_max: 1, ..LoadLimits::default() };
        let (guard, start) = (Guard::new(limits, &NoopRecorder), tokio::time::Instant::now());
        let first = guard.heavy_read().await.unwrap();
        assert_eq!(guard.heavy_read().await.unwrap_err().status(), 503);
        assert_eq!(start.elapsed().as_secs(), 2);
        drop(first);
        assert!(guard.heavy_read().await.is_ok());
    }

    #[test]
    fn soft_pressure_refuses_heavy_reads_and_hard_pressure_new_data_too() {
        let passes = |load| {
            [MemoryPressure::Soft, MemoryPressure::Hard].map(|it| check_memory(load, it).is_ok())
        };
        assert_eq!([Load::Light, Load::Batch].map(passes), [[true, true]; 2]);
        assert_eq!([Load::Stores, Load::StoresBatch].map(passes), [[true, false]; 2]);
        assert_eq!([Load::HeavyRead, Load::HeavyPoll].map(passes), [[false, false]; 2]);
    }
}
