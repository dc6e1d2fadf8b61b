//! Finds expired messages and unused partitions. The cycle decides whether they are removed.

mod scanner;
mod visit;

pub use scanner::{Scanner, ScannerOptions};
pub use visit::Visit;
