//! Wall and monotonic time.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};

#[cfg(target_os = "linux")]
const BOOT_CLOCK: ClockId = ClockId::Boottime;
/// On macOS this clock runs during sleep, unlike that of [`std::time::Instant`].
#[cfg(not(target_os = "linux"))]
const BOOT_CLOCK: ClockId = ClockId::Monotonic;

fn read_us(clock: ClockId) -> i64 {
    let time = clock_gettime(clock);
    time.tv_sec.saturating_mul(1_000_000).saturating_add(time.tv_nsec / 1000)
}

/// The clock of `Instant`, without its arithmetic: a request reads it about ten times.
#[cfg(target_os = "linux")]
fn running_us() -> i64 {
    read_us(ClockId::Monotonic)
}

#[cfg(not(target_os = "linux"))]
fn running_us() -> i64 {
    static START: std::sync::LazyLock<std::time::Instant> =
        std::sync::LazyLock::new(std::time::Instant::now);
    i64::try_from(START.elapsed().as_micros()).unwrap_or(i64::MAX)
}

/// Source of time. Units: microseconds everywhere.
pub trait Clock: Send + Sync + 'static {
    /// Wall clock, since the Unix epoch. May jump either way.
    fn wall_us(&self) -> i64;
    /// Monotonic clock from an arbitrary start. Never goes back.
    fn monotonic_us(&self) -> i64;
    /// Like [`Clock::monotonic_us`], but it also counts the time for which the host was suspended.
    fn boot_us(&self) -> i64 {
        self.monotonic_us()
    }
}

/// The operating system's clocks.
pub struct SystemClock {
    start_us: i64,
}

impl SystemClock {
    /// A clock whose monotonic time starts now.
    pub fn new() -> Self {
        Self { start_us: running_us() }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    fn wall_us(&self) -> i64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        i64::try_from(since.as_micros()).unwrap_or(i64::MAX)
    }

    fn monotonic_us(&self) -> i64 {
        running_us() - self.start_us
    }

    fn boot_us(&self) -> i64 {
        read_us(BOOT_CLOCK)
    }
}

/// A clock that stands still until a test moves it; both readings move together.
pub struct ManualClock {
    now_us: AtomicI64,
    wall_offset_us: AtomicI64,
}

impl ManualClock {
    /// A clock standing at `now_us`.
    pub fn new(now_us: i64) -> Self {
        Self { now_us: AtomicI64::new(now_us), wall_offset_us: AtomicI64::new(0) }
    }

    /// Moves the clock forward by `delta_us`.
    pub fn advance_us(&self, delta_us: i64) {
        self.now_us.fetch_add(delta_us, Ordering::SeqCst);
    }

    /// Steps the wall clock alone, as an operator or NTP does.
    pub fn step_wall_us(&self, delta_us: i64) {
        self.wall_offset_us.fetch_add(delta_us, Ordering::SeqCst);
    }

    /// Puts the clock at `now_us`.
    pub fn set_us(&self, now_us: i64) {
        self.now_us.store(now_us, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn wall_us(&self) -> i64 {
        self.now_us.load(Ordering::SeqCst) + self.wall_offset_us.load(Ordering::SeqCst)
    }

    fn monotonic_us(&self) -> i64 {
        self.now_us.load(Ordering::SeqCst)
    }
}
