//! The memory guard: finds the limit, fits defaults to it, and tells the broker how close the process is to it.

mod cgroup;
mod idle;

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use metrics::Recorder;
use queen_api::MemoryPressure;
use queen_api::request_memory::RequestMemory;
use queen_config::{Environment, Replicator, Settings};

use crate::usage::{anonymous_bytes, approximate};
use idle::IdleRelease;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// An idle process is sampled this often, unless it could reach the soft limit in between.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Faster than any load fills the memory.
const GROWTH_BYTES_PER_MS: u64 = 2 << 20;
/// A level ends this many percentage points below its threshold.
const HYSTERESIS_PCT: u64 = 2;
/// Memory above the default hard threshold, for work that was accepted before the guard reacted.
const HEADROOM_MIB: u64 = 48;

/// Reads the settings, with the effective memory limit and with defaults lowered to fit it.
///
/// # Errors
/// A setting is invalid.
pub fn read_settings(environment: &Environment) -> anyhow::Result<Settings> {
    let mut settings = Settings::read(environment)?;
    fit(&mut settings, environment, cgroup::limit_bytes());
    Ok(settings)
}

/// The memory that one request may take, if the node has a limit.
pub fn for_requests(settings: &Settings) -> Option<RequestMemory> {
    let mut memory = RequestMemory::new(settings.memory_limit()?);
    memory.is_member = settings.replicator != Replicator::Local;
    // Encrypted payloads do not compress, and a body's queues are not known before it is parsed.
    memory.compresses = settings.zstd_level > 0 && settings.encryption_key.text().is_none();
    // The first also counts untouched capacity, and the second freed memory.
    memory.in_use_bytes = || queen_memory::in_use_bytes().min(anonymous_bytes());
    Some(memory)
}

fn fit(settings: &mut Settings, environment: &Environment, cgroup_bytes: Option<u64>) {
    let Some(limit) = settings.memory_limit().into_iter().chain(cgroup_bytes).min() else { return };
    settings.memory_limit_bytes = limit;
    let mib = limit >> 20;
    let hard_pct = 100 - (100 * HEADROOM_MIB).div_ceil(mib.max(1)).min(25);
    let body_max = for_requests(settings).map_or(u64::MAX, |it| it.body_bytes_max() as u64);
    for (name, value, max) in [
        ("QUEEN_MAX_BODY_BYTES", &mut settings.max_body_bytes, body_max),
        ("QUEEN_KAFKA_MAX_REQUEST_BYTES", &mut settings.kafka_request_bytes_max, body_max),
        ("QUEEN_MEMGUARD_HARD_PCT", &mut settings.memory_hard_pct, hard_pct),
        ("QUEEN_MEMGUARD_SOFT_PCT", &mut settings.memory_soft_pct, hard_pct - 10),
        ("QUEEN_RAFT_ADMIT_MAX_MB", &mut settings.admit_max_mb, mib / 32),
        ("QUEEN_RAFT_LOG_CACHE_MB", &mut settings.log_cache_mb, mib / 8),
        ("QUEEN_QLOG_DROP_BEHIND_MB", &mut settings.drop_behind_mb, mib / 4),
        // A connection that pushes keeps about 100 kB of buffers.
        ("QUEEN_MAX_CONNECTIONS", &mut settings.connections_max, (mib * 4).max(256)),
        ("QUEEN_HEAVY_READS_MAX", &mut settings.heavy_reads_max, (mib / 32).max(4)),
    ] {
        if !environment.is_filled(name) {
            *value = (*value).min(max.max(1));
        }
    }
    // Ephemeral pushes can overshoot the soft threshold between two samples, and their memory then stays in use. So even an
    // explicit limit must end below that threshold.
    let mut ephemeral_max = (limit / 4).max(1);
    if environment.is_filled("QUEEN_EPHEMERAL_MAX_BYTES") {
        let soft_bytes = (limit / 100).saturating_mul(settings.memory_soft_pct);
        ephemeral_max = ephemeral_max.max(soft_bytes.saturating_sub(HEADROOM_MIB << 20));
    }
    settings.ephemeral_bytes_max = settings.ephemeral_bytes_max.min(ephemeral_max);
}

#[derive(Clone, Copy)]
struct Thresholds {
    limit_bytes: u64,
    soft_pct: u64,
    hard_pct: u64,
}

impl Thresholds {
    fn level(self, current: MemoryPressure, used_bytes: u64) -> MemoryPressure {
        let used_pct = used_bytes.saturating_mul(100) / self.limit_bytes;
        let levels = [(MemoryPressure::Hard, self.hard_pct), (MemoryPressure::Soft, self.soft_pct)];
        let reached = levels.into_iter().find(|(level, pct)| {
            used_pct + if current >= *level { HYSTERESIS_PCT } else { 0 } >= *pct
        });
        reached.map_or(MemoryPressure::None, |(level, _)| level)
    }
}

/// Starts the guard, which also returns freed memory to the system. It runs until the returned sender is dropped.
///
/// # Errors
/// Its thread cannot be started.
pub fn spawn_guard(
    settings: &Settings,
    recorder: &dyn Recorder,
    publish: impl Fn(MemoryPressure) + Send + 'static,
) -> std::io::Result<Sender<()>> {
    let gauge = metrics::with_local_recorder(recorder, || {
        let (limit, pressure) = ("queen_memory_limit_bytes", "queen_memory_pressure");
        metrics::gauge!(limit).set(approximate(settings.memory_limit_bytes));
        metrics::gauge!(pressure)
    });
    let Some(limit_bytes) = settings.memory_limit() else { return spawn_sampler(|| u64::MAX) };
    let (soft_pct, hard_pct) = (settings.memory_soft_pct, settings.memory_hard_pct);
    if limit_bytes < 32 << 20 {
        tracing::warn!(
            "a memory limit of {limit_bytes} bytes is too low to accept writes: QUEEN_MEMORY_LIMIT_BYTES is in bytes"
        );
    }
    let thresholds = Thresholds { limit_bytes, soft_pct, hard_pct };
    let (mut current, mut requested) = (MemoryPressure::None, None);
    let mut sample = move || {
        let used_bytes = anonymous_bytes();
        let level = thresholds.level(current, used_bytes);
        // 0 is a failed reading.
        if level != current && used_bytes > 0 {
            current = level;
            publish(level);
            gauge.set(level as u8);
            tracing::warn!(pressure = ?level, used_bytes, limit_bytes, "memory pressure changed");
        }
        if current != MemoryPressure::None {
            queen_memory::release();
            // Other threads hold free pages of their own, and the store holds its largest transaction.
            if requested.is_none_or(|at: Instant| at.elapsed() >= queen_memory::RELEASE_POLL) {
                requested = Some(Instant::now());
                queen_memory::request_release();
            }
        }
        (limit_bytes / 100 * soft_pct).saturating_sub(used_bytes)
    };
    // Recovery has freed its buffers, and they must not count as pressure.
    queen_memory::release();
    sample();
    spawn_sampler(sample)
}

/// `sample` returns the bytes that are left below the soft limit.
fn spawn_sampler(mut sample: impl FnMut() -> u64 + Send + 'static) -> std::io::Result<Sender<()>> {
    let (running, stopped) = channel();
    std::thread::Builder::new().name("queen-memory".to_owned()).spawn(move || {
        let (mut idle, mut interval) = (IdleRelease::default(), SAMPLE_INTERVAL);
        while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
            let longest = if idle.sample(interval) { IDLE_INTERVAL } else { SAMPLE_INTERVAL };
            let to_limit = Duration::from_millis(sample() / GROWTH_BYTES_PER_MS);
            interval = to_limit.clamp(SAMPLE_INTERVAL, longest);
        }
    })?;
    Ok(running)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_ends_two_points_below_its_threshold() {
        let thresholds = Thresholds { limit_bytes: 1000, soft_pct: 80, hard_pct: 90 };
        let mut current = MemoryPressure::None;
        let levels = [799, 800, 899, 900, 880, 879, 780, 779, 5000, 1].map(|used| {
            current = thresholds.level(current, used);
            current as u8
        });
        assert_eq!(levels, [0, 1, 1, 2, 2, 1, 1, 0, 2, 0]);
    }

    #[test]
    fn defaults_fit_the_lower_limit_and_explicit_values_stay() {
        let pairs =
            [("QUEEN_MEMORY_LIMIT_BYTES", "999999999999"), ("QUEEN_RAFT_ADMIT_MAX_MB", "99")];
        let environment =
            Environment::new(pairs.map(|(name, value)| (name.into(), value.into()))).unwrap();
        let mut settings = Settings::read(&environment).unwrap();
        fit(&mut settings, &environment, None);
        assert_eq!(settings.log_cache_mb, 512);
        assert_eq!((settings.memory_soft_pct, settings.memory_hard_pct), (80, 90));
        fit(&mut settings, &environment, Some(256 << 20));
        assert_eq!((settings.log_cache_mb, settings.admit_max_mb), (32, 99));
        assert_eq!(settings.connections_max, 1024);
        assert_eq!((settings.memory_soft_pct, settings.memory_hard_pct), (71, 81));
    }
}
