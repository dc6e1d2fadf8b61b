//! Transcripts of the cycle: commands, clock readings and applied entries go in, and entries and
//! responses come out. The `README.md` of `queen-transcript` describes their format.

use queen_transcript::check_all;

/// The rules C1 to C8.
#[test]
fn rules() {
    check_all(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/transcripts/rules"));
}

/// The steps whose order matters.
#[test]
fn phases() {
    check_all(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/transcripts/phases"));
}
