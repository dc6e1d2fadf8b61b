//! Memory and CPU time of this process. Without `/proc`, every memory figure is the size of the heap.

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::{TimeVal, TimeValLike};

/// User and system CPU time of the process, in microseconds; 0 if unknown.
pub fn processor_us() -> (u64, u64) {
    let micros = |time: TimeVal| time.num_microseconds().unsigned_abs();
    getrusage(UsageWho::RUSAGE_SELF)
        .map_or((0, 0), |usage| (micros(usage.user_time()), micros(usage.system_time())))
}

/// A size as the value of a gauge.
#[expect(clippy::cast_precision_loss, reason = "a size in a graph needs no 54th bit")]
pub fn approximate(bytes: u64) -> f64 {
    bytes as f64
}

/// Resident memory as the kernel counts it.
pub fn resident_bytes() -> u64 {
    memory("VmRSS:")
}

/// Resident memory that no file backs, so the kernel cannot reclaim it.
pub fn anonymous_bytes() -> u64 {
    memory("RssAnon:")
}

/// Address space, which costs nothing by itself.
pub fn virtual_bytes() -> u64 {
    memory("VmSize:")
}

fn memory(name: &str) -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    field_or_heap(&status, name)
}

fn field_or_heap(status: &str, name: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let kib = line.and_then(|line| line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok());
    kib.map_or_else(queen_memory::in_use_bytes, |kib| kib * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[global_allocator]
    static ALLOCATOR: queen_memory::Allocator = queen_memory::Allocator;

    #[test]
    fn without_proc_the_heap_is_reported() {
        let held = std::hint::black_box(vec![1_u8; 32 << 20]);
        assert_eq!(field_or_heap("VmRSS:  3 kB", "VmRSS:"), 3072);
        assert!(field_or_heap("", "VmRSS:") >= held.len() as u64);
    }
}
