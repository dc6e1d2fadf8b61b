//! The Raft groups of a stopped node's directory, for the commands that have to cover all of them.

use std::path::Path;
use std::process::ExitCode;

use queen_config::Environment;
use queen_doctor::Report;
use queen_groups::layout::{self, LayoutError};
use queen_terminal::failure::Failure;
use queen_terminal::output::Output;

use crate::examine::doctor;

/// The number of groups in a data directory.
pub(crate) fn count(root: &Path) -> Result<usize, Failure> {
    layout::count(root).map_err(refused)
}

#[expect(clippy::needless_pass_by_value, reason = "it is what map_err hands over")]
pub(crate) fn refused(error: LayoutError) -> Failure {
    Failure::said(error.to_string())
}

/// Examines every group. `shown` is the name of the directory in an error.
pub(crate) fn examine(
    root: &Path,
    shown: &Path,
    environment: &Environment,
) -> Result<Vec<Report>, Failure> {
    let examine = |group| {
        let target = doctor::target(&layout::group_dir(root, group), environment)?;
        doctor::examine_watched(&target, environment, group).map_err(|error| {
            let dir = layout::group_dir(shown, group);
            Failure::said(format!("{} cannot be examined: {error}", dir.display()))
        })
    };
    (0..count(root)?).map(examine).collect()
}

/// Prints the reports, with a heading for each if there are several.
pub(crate) fn print(reports: &[Report], root: &Path, output: &mut Output) -> Result<(), Failure> {
    for (group, report) in reports.iter().enumerate() {
        if reports.len() > 1 {
            output.line(&format!("{}group {group}:", if group == 0 { "" } else { "\n" }))?;
        }
        doctor::print(report, root, output)?;
    }
    Ok(())
}

/// The exit code of the worst report.
pub(crate) fn exit_code(reports: &[Report]) -> ExitCode {
    let worst = reports.iter().min_by_key(|report| (report.starts(), report.is_clean()));
    worst.map_or(ExitCode::SUCCESS, doctor::exit_code)
}
