//! Room for writes: bytes that are admitted and not answered, taken before a body is read.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use metrics::{Counter, Gauge};
use queen_record::ids::Tenant;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::CallError;

/// The count goes in units, so that a semaphore can hold any setting.
const UNIT_BYTES: usize = 64;

/// Writes that wait in the order of their arrival. Only the first one waits for room.
struct Line {
    first: tokio::sync::Mutex<()>,
    /// From this length, a new write is refused at once, because it would not be admitted within the hold. Waiting first would
    /// cost the node more, and tell the client later. It shrinks when a write times out, and grows when one is admitted early.
    length_max: AtomicUsize,
}

impl Default for Line {
    fn default() -> Self {
        Self { first: tokio::sync::Mutex::default(), length_max: usize::MAX.into() }
    }
}

/// The room that a node has for writes.
pub struct Admissions {
    room: Option<Arc<Semaphore>>,
    units_max: usize,
    hold: Duration,
    series: AdmissionSeries,
    /// By tenant and order of magnitude. A write's queue is unknown until its body is read.
    lines: Mutex<BTreeMap<(Tenant, u32), Weak<Line>>>,
}

/// What is told of it.
#[derive(Clone)]
pub struct AdmissionSeries {
    /// Bytes admitted.
    pub admitted: Gauge,
    /// Writes that wait.
    pub waiting: Gauge,
    /// Writes refused.
    pub refused: Counter,
}

/// One that waits; also when its caller goes.
struct Waiting<'a>(&'a Gauge);

impl<'a> Waiting<'a> {
    fn new(waiting: &'a Gauge) -> Self {
        waiting.increment(1.0);
        Self(waiting)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.decrement(1.0);
    }
}

/// Room that was taken; given back when dropped.
pub struct Admission(Option<Taken>);

struct Taken {
    permit: OwnedSemaphorePermit,
    admitted: Gauge,
}

impl Admission {
    /// Room where there is no limit.
    #[must_use]
    pub fn unlimited() -> Self {
        Self(None)
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        self.admitted.decrement(bytes_of(&self.permit));
    }
}

#[expect(clippy::cast_precision_loss, reason = "a gauge is floating point")]
fn bytes_of(permit: &OwnedSemaphorePermit) -> f64 {
    (permit.num_permits() * UNIT_BYTES) as f64
}

impl Admissions {
    /// Room for this many bytes, 0 for no limit; a write waits for it at most as long as `hold`.
    pub fn new(bytes_max: usize, hold: Duration, series: AdmissionSeries) -> Self {
        let units_max = (bytes_max / UNIT_BYTES).min(Semaphore::MAX_PERMITS);
        let room = (units_max > 0).then(|| Arc::new(Semaphore::new(units_max)));
        Self { room, units_max, hold, series, lines: Mutex::default() }
    }

    /// Takes room. Waiting tenants take turns, and so do a tenant's small and large writes. A write larger than all of the room is
    /// admitted alone.
    ///
    /// # Errors
    /// [`CallError::Overloaded`] if no room became free in time, or none is expected to.
    pub async fn take(&self, tenant: Tenant, bytes: usize) -> Result<Admission, CallError> {
        let Some(room) = &self.room else { return Ok(Admission::unlimited()) };
        let units = self.units_of(bytes);
        let permit = if let Ok(permit) = room.clone().try_acquire_many_owned(units) {
            permit
        } else {
            let Some(permit) = Box::pin(self.wait(room, tenant, units)).await else {
                self.series.refused.increment(1);
                return Err(CallError::Overloaded { retry_after_s: 1 });
            };
            permit
        };
        let admitted = self.series.admitted.clone();
        admitted.increment(bytes_of(&permit));
        Ok(Admission(Some(Taken { permit, admitted })))
    }

    /// Grows an admission to `bytes` if there is room now. Otherwise give it back before waiting
    /// for more: writes that wait while they hold room can block each other.
    pub fn try_grow(&self, admission: &mut Admission, bytes: usize) -> bool {
        let Some(room) = &self.room else { return true };
        let held = admission.0.as_ref().map_or(0, |taken| taken.permit.num_permits());
        let more = self.units_of(bytes).saturating_sub(u32::try_from(held).unwrap_or(u32::MAX));
        let Ok(permit) = room.clone().try_acquire_many_owned(more) else { return false };
        self.series.admitted.increment(bytes_of(&permit));
        match &mut admission.0 {
            Some(taken) => taken.permit.merge(permit),
            none => *none = Some(Taken { permit, admitted: self.series.admitted.clone() }),
        }
        true
    }

    fn units_of(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.div_ceil(UNIT_BYTES).clamp(1, self.units_max)).unwrap_or(u32::MAX)
    }

    async fn wait(
        &self,
        room: &Arc<Semaphore>,
        tenant: Tenant,
        units: u32,
    ) -> Option<OwnedSemaphorePermit> {
        let line = self.line(tenant, units);
        // Each write in the line holds a reference to it.
        let ahead = Arc::strong_count(&line) - 1;
        if ahead >= line.length_max.load(Relaxed) {
            return None;
        }
        let (_waits, came) = (Waiting::new(&self.series.waiting), Instant::now());
        let turn = async {
            let _first = line.first.lock().await;
            Arc::clone(room).acquire_many_owned(units).await
        };
        let permit = tokio::time::timeout(self.hold, turn).await.ok().and_then(Result::ok);
        if permit.is_none() {
            line.length_max.fetch_min((ahead / 2).max(1), Relaxed);
        } else if came.elapsed() < self.hold / 4 {
            line.length_max.fetch_max(ahead.saturating_mul(2).saturating_add(2), Relaxed);
        }
        permit
    }

    fn line(&self, tenant: Tenant, units: u32) -> Arc<Line> {
        let key = (tenant, units.ilog(16));
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        lines.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            lines.retain(|_, line| line.strong_count() > 0);
            let line = Arc::default();
            lines.insert(key, Arc::downgrade(&line));
            line
        })
    }
}

impl std::fmt::Debug for Admission {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Admission")
            .field(&self.0.as_ref().map(|taken| bytes_of(&taken.permit)))
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn room(bytes: usize) -> Admissions {
        let series = AdmissionSeries {
            admitted: Gauge::noop(),
            waiting: Gauge::noop(),
            refused: Counter::noop(),
        };
        Admissions::new(bytes, Duration::from_millis(10), series)
    }

    #[tokio::test]
    async fn what_does_not_fit_is_refused_and_what_is_given_back_fits_again() {
        let room = room(1000);
        let first = room.take(Tenant::DEFAULT, 600).await.unwrap();
        assert_eq!(
            room.take(Tenant::DEFAULT, 600).await.unwrap_err(),
            CallError::Overloaded { retry_after_s: 1 }
        );
        let small = room.take(Tenant::DEFAULT, 100).await.unwrap();
        drop((first, small));
        room.take(Tenant::DEFAULT, 600).await.unwrap();
    }

    #[tokio::test]
    async fn an_admission_grows_only_into_free_room() {
        let (room, mut first) = (room(6400), Admission::unlimited());
        assert!(room.try_grow(&mut first, 3200));
        let second = room.take(Tenant::DEFAULT, 1600).await.unwrap();
        assert!(room.try_grow(&mut first, 4800) && room.try_grow(&mut first, 64));
        assert!(!room.try_grow(&mut first, 4801));
        drop(second);
        assert!(room.try_grow(&mut first, 1 << 30));
        drop(first);
        room.take(Tenant::DEFAULT, 6400).await.unwrap();
    }

    #[tokio::test]
    async fn a_write_larger_than_all_is_admitted_alone() {
        let room = room(1000);
        let large = room.take(Tenant::DEFAULT, 1 << 30).await.unwrap();
        assert!(room.take(Tenant::DEFAULT, 1).await.is_err());
        drop(large);
        let small = room.take(Tenant::DEFAULT, 1).await.unwrap();
        assert!(room.take(Tenant::DEFAULT, 1 << 30).await.is_err());
        drop(small);
    }

    #[tokio::test]
    async fn another_tenant_or_a_small_write_waits_for_one_write_of_a_long_line() {
        let other = Tenant(queen_record::ids::Uuid([7; 16]));
        for quiet in [(other, 6400), (Tenant::DEFAULT, 64)] {
            let room = Arc::new(Admissions { hold: Duration::from_mins(10), ..room(6400) });
            let all = room.take(Tenant::DEFAULT, 6400).await.unwrap();
            let (order, mut writes) = (Arc::new(Mutex::new(Vec::new())), Vec::new());
            for write in [(Tenant::DEFAULT, 6400); 9].into_iter().chain([quiet]) {
                let (room, order) = (room.clone(), order.clone());
                writes.push(tokio::spawn(async move {
                    let _admitted = room.take(write.0, write.1).await.unwrap();
                    order.lock().unwrap().push(write);
                }));
                tokio::task::yield_now().await;
            }
            drop(all);
            for write in writes {
                write.await.unwrap();
            }
            assert_eq!(order.lock().unwrap()[1], quiet);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_line_that_is_too_slow_refuses_at_once_until_it_moves_again() {
        let hold = Duration::from_secs(10);
        let room = Arc::new(Admissions { hold, ..room(6400) });
        let write = |bytes| {
            let room = room.clone();
            tokio::spawn(async move { room.take(Tenant::DEFAULT, bytes).await.map(drop) })
        };
        let all = room.take(Tenant::DEFAULT, 6400).await.unwrap();
        let first = write(6400);
        tokio::time::sleep(hold / 2).await;
        let second = write(6400);
        assert!(first.await.unwrap().is_err());

        let before = Instant::now();
        assert!(write(6400).await.unwrap().is_err());
        assert_eq!(before.elapsed(), Duration::ZERO);
        let small = write(64);
        tokio::task::yield_now().await;
        drop(all);
        assert!(second.await.unwrap().is_ok() && small.await.unwrap().is_ok());

        let all = room.take(Tenant::DEFAULT, 6400).await.unwrap();
        let later = [write(6400), write(6400), write(6400)];
        tokio::time::sleep(hold / 2).await;
        drop(all);
        for write in later {
            write.await.unwrap().unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_line_may_grow_again_only_after_an_early_admission() {
        let hold = Duration::from_secs(10);
        let room = Arc::new(Admissions { hold, ..room(6400) });
        // This reference counts as one write in the line.
        let line = room.line(Tenant::DEFAULT, 100);
        line.length_max.store(2, Relaxed);
        for (wait, length_max) in [(hold / 2, 2), (hold / 8, 4)] {
            let all = room.take(Tenant::DEFAULT, 6400).await.unwrap();
            let free = async move {
                tokio::time::sleep(wait).await;
                drop(all);
            };
            tokio::join!(room.take(Tenant::DEFAULT, 6400), free).0.unwrap();
            assert_eq!(line.length_max.load(Relaxed), length_max);
        }
    }

    #[tokio::test]
    async fn without_a_limit_everything_is_admitted() {
        let room = room(0);
        let _all = (
            room.take(Tenant::DEFAULT, usize::MAX).await.unwrap(),
            room.take(Tenant::DEFAULT, usize::MAX).await.unwrap(),
        );
    }
}
