//! Makes every test build select the same features of its dependencies, so that each is compiled
//! once. It has no code.
//!
//! Cargo chooses features from the packages that a command names. This crate is a dev-dependency
//! of the others, so `cargo test -p CRATE` includes it. `cargo run --bin queen` names the whole
//! workspace, and so includes it too. `cargo build -p queen` and `cargo install` never do.
