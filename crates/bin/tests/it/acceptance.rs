//! What an operator was promised, item by item: the number in a test's name is that of the promise. `cargo xtask tidy` misses
//! one that is gone.

mod damage;
pub(crate) mod full;
pub(crate) mod full_cluster;
mod hung;
mod kills;
mod uneven;
pub(crate) mod volume;
