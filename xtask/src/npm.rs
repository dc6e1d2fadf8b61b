//! Installs npm packages below the target directory, so that the source tree stays clean.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::shell;

const INSTALL_LIMIT: Duration = Duration::from_mins(10);

/// Copies `tests/<name>`, installs its locked packages, and returns the copy.
pub(crate) fn install(name: &str) -> anyhow::Result<PathBuf> {
    let place = shell::target()?.join(name);
    clear(&place)?;
    for entry in fs::read_dir(shell::root().join("tests").join(name))? {
        let entry = entry?;
        fs::copy(entry.path(), place.join(entry.file_name()))?;
    }
    install_locked(&place, &[])?;
    Ok(place)
}

/// Empties a copy except for its packages, so that a deleted source file does not stay in it.
pub(crate) fn clear(place: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(place)?;
    for entry in fs::read_dir(place)? {
        let path = entry?.path();
        if !path.is_dir() {
            fs::remove_file(path)?;
        } else if !path.ends_with("node_modules") {
            fs::remove_dir_all(path)?;
        }
    }
    Ok(())
}

/// Runs `npm ci` with these flags, unless the packages of the lock file are installed.
pub(crate) fn install_locked(place: &Path, flags: &[&str]) -> anyhow::Result<()> {
    shell::need(&[("node", "nodejs"), ("npm", "npm")])?;
    let wanted = fs::read_to_string(place.join("package-lock.json"))?;
    let stamp = place.join("node_modules/.done");
    if !fs::read_to_string(&stamp).is_ok_and(|text| text == wanted) {
        let mut npm = Command::new("npm");
        npm.args(["ci", "--no-audit", "--no-fund"]).args(flags).current_dir(place);
        shell::must(&mut npm, INSTALL_LIMIT)?;
        fs::write(&stamp, &wanted)?;
    }
    Ok(())
}
