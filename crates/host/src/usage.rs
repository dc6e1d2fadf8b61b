//! Memory and CPU time of this process.

/// Length of the system's ticks in which it counts processor time, µs: the same on every Linux.
const TICK_US: u64 = 10_000;

/// Processor time of the process and of the system for it, µs.
pub fn processor_us() -> (u64, u64) {
    let text = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The name in parentheses may hold anything; the state is the first field behind it.
    let fields = text.rsplit_once(") ").map(|(_, rest)| rest.split(' ').skip(11));
    let mut ticks = fields.into_iter().flatten().map(|field| field.parse::<u64>().unwrap_or(0));
    let mut next = || ticks.next().unwrap_or(0) * TICK_US;
    (next(), next())
}

/// A size as the value of a gauge.
#[expect(clippy::cast_precision_loss, reason = "a size in a graph needs no 54th bit")]
pub fn approximate(bytes: u64) -> f64 {
    bytes as f64
}

/// Resident memory as the kernel counts it; 0 where it does not say.
pub fn resident_bytes() -> u64 {
    memory("VmRSS:")
}

/// Resident memory that no file backs, so the kernel cannot reclaim it; 0 if unknown.
pub fn anonymous_bytes() -> u64 {
    memory("RssAnon:")
}

/// Address space, which costs nothing by itself.
pub fn virtual_bytes() -> u64 {
    memory("VmSize:")
}

fn memory(name: &str) -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let kib = line.and_then(|line| line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok());
    kib.unwrap_or(0) * 1024
}
