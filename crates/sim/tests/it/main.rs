//! Short runs of the simulators. `../age.rs` is a separate executable because it measures the memory of its process.

mod cluster;
mod crash;
mod damage;
