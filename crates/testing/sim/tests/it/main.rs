//! Short runs of the simulators. `../age.rs` is a separate executable because it measures the memory of its process.

mod cluster;
mod crash;
mod damage;
mod delivery;

/// With the system's allocator, allocations take half of the time of a crash image.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
