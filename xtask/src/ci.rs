//! The lints, `cargo xtask ci`, which runs them with the tests, and `cargo xtask fix`.

use std::process::Command;
use std::time::{Duration, Instant};

use crate::test::{self, Suite};
use crate::{node, operator, shell, tidy};

const STEP_LIMIT: Duration = Duration::from_hours(1);

/// Check formatting, lints and tidy, then run the tests; changes no files
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Skip the tests
    #[arg(long)]
    no_test: bool,
}

/// The command.
pub(crate) fn ci(args: &Args) -> anyhow::Result<()> {
    let all = [Suite::Lints, Suite::Standard, Suite::Extended];
    test::run_suites(if args.no_test { &[Suite::Lints] } else { &all }, test::Args::default())
}

pub(crate) fn format() -> anyhow::Result<()> {
    cargo(&["fmt", "--all", "--check"])?;
    must(operator::cargo()?.args(["fmt", "--check"]))
}

/// Lints the GitHub Actions workflows, and the scripts in `.ci` that they call.
pub(crate) fn workflows() -> anyhow::Result<()> {
    let packages = ["actionlint=1.7.12", "shellcheck=0.11.0"];
    let place = packages.join("-").replace('=', "-");
    let bin = shell::from_conda(&place, &packages, &["actionlint", "shellcheck"])?;
    let mut actionlint = Command::new(bin.join("actionlint"));
    must(actionlint.arg("-shellcheck").arg(bin.join("shellcheck")).current_dir(shell::root()))?;
    let mut shellcheck = Command::new(bin.join("shellcheck"));
    for script in std::fs::read_dir(shell::root().join(".ci"))? {
        let path = script?.path();
        if std::fs::read(&path)?.starts_with(b"#!") {
            shellcheck.arg(path);
        }
    }
    must(&mut shellcheck)
}

/// In the profile of the tests, it shares their macros and build scripts.
pub(crate) fn clippy(profile: &str) -> anyhow::Result<()> {
    let mut command = shell::cargo();
    command.args(["clippy", "--workspace", "--all-targets", "--quiet", "--keep-going"]);
    must(command.args(["--profile", profile, "--", "-D", "warnings"]))
}

pub(crate) fn operator_clippy() -> anyhow::Result<()> {
    let arguments = ["clippy", "--locked", "--all-targets", "--quiet", "--", "-D", "warnings"];
    must(operator::cargo()?.args(arguments))
}
pub(crate) fn rustdoc(profile: &str) -> anyhow::Result<()> {
    let mut command = shell::cargo();
    command.env("RUSTDOCFLAGS", "-D warnings");
    command.env("RUSTDOC", shell::root().join("xtask/rustdoc-for-checks.sh"));
    command.args(["doc", "--workspace", "--all-features", "--no-deps", "--quiet", "--keep-going"]);
    must(command.args(["--profile", profile]))
}

/// Formats, and applies what clippy can apply by itself.
pub(crate) fn fix() -> anyhow::Result<()> {
    let lints = ["clippy", "--fix", "--workspace", "--all-targets", "--allow-dirty", "--quiet"];
    step("lints", || cargo(&lints))?;
    step("format", || cargo(&["fmt", "--all"]))?;
    step("operator", || must(operator::cargo()?.arg("fmt")))?;
    step("generated documents", || tidy::write_generated(&node::build_in("dev", "queen")?))
}

fn cargo(arguments: &[&str]) -> anyhow::Result<()> {
    must(shell::cargo().args(arguments))
}

fn must(command: &mut Command) -> anyhow::Result<()> {
    shell::must(command, STEP_LIMIT).map(drop)
}

fn step(name: &str, run: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let started = Instant::now();
    run()?;
    println!("{name:<20} ok {:>9}", shell::seconds(started));
    Ok(())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_copy_of_a_new_clone_is_rebuilt_only_after_an_edit_a_revert_or_a_deletion() {
        shell::need(&[("rsync", "rsync")]).unwrap();
        let cache = shell::Scratch::new("copy").unwrap();
        let run = |word: Option<&str>| {
            let clone = shell::Scratch::new("clone").unwrap();
            let write = |name, text| fs::write(clone.path().join(name), text).unwrap();
            write("Cargo.toml", "[package]\nname = 'a'\n[[bin]]\nname = 'a'\npath = 'a.rs'");
            write("a.rs", r#"fn main() { print!(include_str!("word")) }"#);
            if let Some(word) = word {
                write("word", word);
            }
            write(".gitignore", "/build.rs");
            write("build.rs", "an ignored file must not reach the copy");
            let mut script = Command::new(shell::root().join(".ci/in-copy"));
            script.arg(cache.path().join("copy")).args(["cargo", "run", "--target-dir=target"]);
            shell::capture(script.current_dir(clone.path()), STEP_LIMIT).unwrap()
        };
        for (word, is_built) in [("one", true), ("one", false), ("two", true), ("one", true)] {
            let text = run(Some(word)).text;
            assert!(text.ends_with(word) && text.contains("Compiling") == is_built, "{text}");
        }
        assert!(!run(None).status.success());
    }
}
