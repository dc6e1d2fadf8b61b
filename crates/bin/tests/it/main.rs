//! The program from outside: exit codes, the FATAL line, what it prints, and what it answers.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test may fail loudly")]

mod acceptance;
mod analytics;
mod api_examples;
mod auth;
mod backup;
mod client;
mod closed;
mod cluster;
mod commands;
mod contract;
mod damaged_erasure;
mod deploy;
mod dev;
mod dirs;
mod discovery;
mod encrypted;
mod ephemeral;
mod examine;
mod grants;
mod groups;
mod host;
mod http2;
mod init;
mod key_rotation;
mod large_reads;
mod large_writes;
mod library;
mod locks;
mod logs;
mod moved;
mod openapi;
mod program;
mod reads;
mod relayout;
mod security;
#[cfg(target_os = "linux")]
mod service;
mod settings;
mod standby;
mod store_scrub;
mod streams;
mod switches;
mod tenants;
mod terminal;
mod timers;
mod tls;
mod traces;
mod undelivered;

use std::process::{Command, Output};

/// A `queen` command with only these variables.
fn command(arguments: &[&str], variables: &[(&str, &str)]) -> Command {
    let mut command = Command::new(program::QUEEN);
    command.args(arguments).env_clear().envs(variables.iter().copied());
    command
}

fn queen(arguments: &[&str], variables: &[(&str, &str)]) -> Output {
    command(arguments, variables).output().unwrap()
}

/// Runs a command that must succeed, and returns its standard output.
#[track_caller]
fn succeeds(arguments: &[&str]) -> String {
    let output = queen(arguments, &[]);
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    text(&output.stdout)
}

/// Asserts that a command ended with exit code 1 and this text on standard error.
#[track_caller]
fn assert_fails(output: &Output, reason: &str) {
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(text(&output.stderr).contains(reason), "{reason} in {output:?}");
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn a_bad_setting_is_one_fatal_line_and_exit_code_1() {
    for variable in [
        ("PORT", "x"),
        ("JWT_ENABLED", "true"),
        ("JWT_ENABLED", "maybe"),
        ("JWT_ALGORITHM", "none"),
        ("QUEEN_TENANCY_HEADER", "true"),
        ("QUEEN_ENCRYPTION_KEY", "s3cr3t"),
        ("QUEEN_TEST_FAULTS", ""),
    ] {
        let output = queen(&[], &[variable]);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        let log = text(&output.stderr);
        logs::assert_logged(&log, "ERROR", &["FATAL"]);
        if variable.0 == "QUEEN_ENCRYPTION_KEY" {
            logs::assert_logged(&log, "ERROR", &["QUEEN_ENCRYPTION_KEY must be 64 hex chars"]);
        }
        assert_eq!(log.lines().count(), 1, "{log}");
        assert!(
            log.contains("ERROR") && log.contains("FATAL: ") && log.contains(variable.0),
            "{log}"
        );
        assert!(!log.contains("s3cr3t"), "{log}");
        assert!(output.stdout.is_empty());
    }
}

#[test]
fn config_prints_what_a_start_would_use() {
    let output = queen(&["config"], &[("PORT", "7000")]);
    assert!(output.status.success(), "{output:?}");
    let table = text(&output.stdout);
    let row = table.lines().find(|line| line.starts_with("PORT ")).unwrap_or_default();
    assert!(row.contains("7000") && row.contains("6632"), "{table}");
    let page = text(&queen(&["config", "--markdown"], &[("PORT", "x")]).stdout);
    assert!(page.starts_with("# Settings") && page.contains("| `PORT` | `6632` |"), "{page}");
}

#[test]
fn help_teaches() {
    let help = text(&queen(&["--help"], &[]).stdout);
    for word in ["--data-dir", "--port", "--config", "queen push", "queen help COMMAND"] {
        assert!(help.contains(word), "{word} in {help}");
    }
    assert!(help.lines().count() <= 25 && help.lines().all(|line| line.len() <= 80), "{help}");
    assert_eq!(queen(&["nonsense"], &[]).status.code(), Some(2));
}
