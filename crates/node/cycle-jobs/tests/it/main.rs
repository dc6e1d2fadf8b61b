//! The rules for planning jobs, as transcripts. The `README.md` of `queen-transcript` describes their
//! format.

#[test]
fn transcripts() {
    queen_transcript::check_all(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/transcripts"));
}
