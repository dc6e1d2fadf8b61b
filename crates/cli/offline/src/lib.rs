//! The commands that work on the directory of a stopped node.
#![forbid(unsafe_code)]

pub mod directory;
pub mod examine;
pub mod export;
mod groups;
pub mod mark_restored;
pub mod promote;
pub mod relayout;
pub mod restore;
