//! Settings from a file and from flags.

use crate::{queen, text};

#[test]
fn config_shows_the_source_of_each_value() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "port = 1\nstmt_timeout_ms = '2h'").unwrap();
    let path = file.path().to_str().unwrap();
    let output = queen(&["--config", path, "config", "--port", "7"], &[]);
    let words = text(&output.stdout).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(
        words.contains("PORT 7 --port")
            && words.contains(&format!("QUEEN_STMT_TIMEOUT_MS 60000 {path}")),
        "{words}"
    );
    assert!(text(&output.stderr).contains("outside the range"));
}

#[test]
fn a_command_refuses_the_flags_that_it_would_ignore() {
    for arguments in [&["queues", "--port", "7"][..], &["doctor", "a", "--data-dir", "b"]] {
        assert_eq!(queen(arguments, &[]).status.code(), Some(2));
    }
}

#[test]
fn config_warns_about_values_that_have_no_effect() {
    for (name, value) in [
        ("DEFAULT_SUBSCRIPTION_MODE", "nwe"),
        ("QUEEN_MEMGUARD_SOFT_PCT", "95"),
        ("QUEEN_RAFT_DISK_LOW_PCT", "99"),
    ] {
        let output = queen(&["config"], &[(name, value)]);
        assert!(output.status.success() && text(&output.stderr).contains(name), "{output:?}");
    }
}
