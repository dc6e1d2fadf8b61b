//! One account of a volume's free space, shared by all writers of a process.
//!
//! Requests that add data call [`Account::admit`]. A background job takes a [`Claim`] before it
//! writes, and reports its progress to it. Every decision starts from a new measurement, so the
//! account also sees acks and the files of other programs.
//!
//! ```text
//! |------ settled ------|- copies -|- claimed -|---- spare ----|- checkpoints -|- acks -|
//! |-------------- used ------------|------------------- available -----------------------|
//! ```
//!
//! - S1: only a checkpoint may use the space that is kept for checkpoints and acks.
//! - S2: a copy is temporary, so it does not count towards the disk limit and never closes the gate.
//! - S3: copies run side by side only well below the low mark. Above that, large ones take turns.
//! - S4: a refused job holds nothing.
#![forbid(unsafe_code)]

mod account;
mod balance;
mod claim;

pub use account::{Account, CheckpointReserve, Usage};
pub use balance::{Marks, NoRoom, Purpose};
pub use claim::Claim;

#[cfg(test)]
mod tests;
