//! Runs transcripts of the cycle: commands, clock readings and applied entries go in, and entries
//! and responses come out. `README.md` describes their format.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test may fail loudly")]

mod client;
mod commands;
mod host;
mod names;
mod node;
mod retention;
mod words;

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::thread;

use node::Node;

/// Checks every transcript in a directory, or rewrites them if `UPDATE_EXPECT` is 1.
///
/// # Panics
/// A transcript has an invalid line, or its output differs from that of this run.
pub fn check_all(directory: impl AsRef<Path>) {
    let mut paths: Vec<PathBuf> =
        directory.as_ref().read_dir().unwrap().map(|it| it.unwrap().path()).collect();
    paths.sort();
    assert!(!paths.is_empty());
    // Each file has a thread with its name, so that a panic names it and the others still run.
    let fails = |path: &PathBuf| {
        let thread = thread::Builder::new().name(path.file_name().unwrap().display().to_string());
        let path = path.clone();
        thread.spawn(move || check(&path)).unwrap().join().is_err()
    };
    paths.retain(fails);
    assert!(paths.is_empty(), "these transcripts have failed: {paths:#?}");
}

fn check(path: &Path) {
    let expected = std::fs::read_to_string(path).unwrap();
    let found = run(&expected);
    if std::env::var("UPDATE_EXPECT").is_ok_and(|value| value == "1") {
        return std::fs::write(path, found).unwrap();
    }
    let same = expected.lines().zip(found.lines()).take_while(|(a, b)| a == b).count();
    let excerpt = |text: &str| {
        text.lines().skip(same.saturating_sub(4)).take(14).collect::<Vec<_>>().join("\n")
    };
    assert!(
        found == expected,
        "{}, line {}: the file has\n\n{}\n\nand the cycle does\n\n{}\n\n\
         If that is intended, run the test again with UPDATE_EXPECT=1",
        path.display(),
        same + 1,
        excerpt(&expected),
        excerpt(&found),
    );
}

/// Runs the inputs of a transcript, and returns it with the outputs of this run.
fn run(transcript: &str) -> String {
    let mut node = Node::new();
    let mut output = String::new();
    let is_quiet =
        transcript.lines().take_while(|it| !it.starts_with("==")).any(|it| it == "> quiet");
    let mut lines = transcript.lines().filter(|line| !line.starts_with("  ")).peekable();
    while let Some(line) = lines.next() {
        writeln!(output, "{line}").unwrap();
        if line.starts_with("==") {
            node = Node::new();
            node.is_quiet = is_quiet;
        } else if let Some(input) = line.strip_prefix("> ").or_else(|| line.strip_prefix("+ ")) {
            node.take(input);
            if !lines.peek().is_some_and(|next| next.starts_with("+ ")) {
                for said in node.settle() {
                    writeln!(output, "  {said}").unwrap();
                }
            }
        } else {
            assert!(line.is_empty() || line.starts_with('#'), "invalid line {line:?}");
        }
    }
    output
}
