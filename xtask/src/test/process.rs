//! Runs one check in a process of its own, which gives it a priority, a CPU time and its output.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context, Result, ensure};

use super::Tally;
use super::checks::{self, Check};
use crate::{node, shell};

/// The commands of a check have shorter limits.
const LIMIT: Duration = Duration::from_hours(12);

// The settings that all checks of a run share.
#[derive(clap::Args)]
pub(crate) struct Run {
    /// The Cargo profile of the Rust tests
    pub(super) profile: String,
    pub(super) seed: u64,
    /// The broker
    pub(super) binary: PathBuf,
    /// The user has named the broker
    #[arg(long)]
    pub(super) is_given: bool,
    /// Checks run at full length, against a release build
    #[arg(long)]
    pub(super) is_slow: bool,
}

pub(super) struct Outcome {
    pub(super) tally: Tally,
    /// `None` on a system without `/proc`.
    pub(super) cpu_seconds: Option<f64>,
    pub(super) output: String,
}

impl Run {
    pub(super) fn build_broker(&self) -> Result<()> {
        match (self.is_given, self.is_slow) {
            (true, _) => Ok(()),
            (false, true) => node::build().map(drop),
            (false, false) => node::build_in(&self.profile, "queen").map(drop),
        }
    }

    /// Starts the process of a check, and waits for it.
    pub(super) fn spawn(&self, check: &Check) -> Result<Outcome> {
        // Cargo may replace this program's file during a run.
        let program = PathBuf::from(format!("/proc/{}/exe", std::process::id()));
        let program = if program.exists() { program } else { env::current_exe()? };
        let mut command = Command::new("nice");
        command.args(["-n", &check.load.niceness().to_string()]).arg(program);
        command.args(["run-check", &check.name, &self.profile, &self.seed.to_string()]);
        command.arg(&self.binary).env(shell::RUN_VARIABLE, &*shell::RUN_ID);
        command.args(self.is_given.then_some("--is-given"));
        command.args(self.is_slow.then_some("--is-slow"));
        let done = shell::capture(&mut command, LIMIT)?;
        ensure!(done.status.success(), "{}", done.text.trim_end());
        Outcome::parse(&done.text).with_context(|| done.text.clone())
    }

    /// Is the process of a check. It ends its output with a line for [`Outcome::parse`].
    pub(crate) fn execute(&self, name: &str) -> Result<()> {
        let check = checks::table(self.is_slow)?.into_iter().find(|check| check.name == name);
        let Tally { passed, failed } = (check.context("no such check")?.body)(self)?;
        println!("\n{}", serde_json::json!([passed, failed, cpu_seconds()]));
        Ok(())
    }
}

impl Outcome {
    fn parse(text: &str) -> Result<Self> {
        let (output, counts) = text.trim_end().rsplit_once('\n').context("no result")?;
        let (passed, failed, cpu_seconds) = serde_json::from_str(counts)?;
        ensure!(passed + failed > 0, "nothing was tested");
        Ok(Self { tally: Tally { passed, failed }, cpu_seconds, output: output.to_owned() })
    }
}

/// The user and system time of this process, and of the descendants that were waited for.
fn cpu_seconds() -> Option<f64> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    let ticks = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(4);
    ticks.map(|ticks| Some(ticks.parse::<f64>().ok()? / 100.0)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_without_a_result_or_without_tests_fails() {
        let outcome = Outcome::parse("text\n\n[2,1,null]\n").unwrap();
        assert_eq!((outcome.tally, &*outcome.output), (Tally { passed: 2, failed: 1 }, "text\n"));
        assert!(Outcome::parse("\n[0,0,1.5]\n").is_err());
        assert!(Outcome::parse("some\ntext\n").is_err());
    }
}
