//! Installs npm packages below the target directory, so that the source tree stays clean.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::shell;

const INSTALL_LIMIT: Duration = Duration::from_mins(10);

/// Copies `tests/<name>`, installs its locked packages, and returns the copy.
pub(crate) fn install(name: &str) -> anyhow::Result<PathBuf> {
    shell::need(&[("node", "nodejs"), ("npm", "npm")])?;
    let place = shell::target()?.join(name);
    fs::create_dir_all(&place)?;
    for entry in fs::read_dir(shell::root().join("tests").join(name))? {
        let entry = entry?;
        fs::copy(entry.path(), place.join(entry.file_name()))?;
    }
    let wanted = fs::read_to_string(place.join("package-lock.json"))?;
    let stamp = place.join("packages.done");
    if !fs::read_to_string(&stamp).is_ok_and(|text| text == wanted) {
        let mut npm = Command::new("npm");
        npm.args(["ci", "--no-audit", "--no-fund"]).current_dir(&place);
        shell::must(&mut npm, INSTALL_LIMIT)?;
        fs::write(&stamp, &wanted)?;
    }
    Ok(place)
}
