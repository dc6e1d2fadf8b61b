//! The released build that the current one must stay compatible with, built from git.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::Context;

use crate::shell::{self, Scratch};

/// The released commit.
pub(crate) const COMMIT: &str = "a530ce5";
/// Names a ready binary of that commit.
const VARIABLE: &str = "QUEEN_BASELINE_BINARY";
const LIMIT: Duration = Duration::from_hours(1);

/// The path of the released binary: `given`, else the one in the environment, else a build cached in the target directory.
pub(crate) fn binary(given: Option<PathBuf>) -> anyhow::Result<PathBuf> {
    binary_in("release", given)
}

/// Like [`binary`], built with another Cargo profile.
pub(crate) fn binary_in(profile: &str, given: Option<PathBuf>) -> anyhow::Result<PathBuf> {
    if let Some(path) = given.or_else(|| std::env::var_os(VARIABLE).map(PathBuf::from)) {
        return path.canonicalize().with_context(|| format!("baseline binary {}", path.display()));
    }
    let cache = shell::target()?.join("baseline");
    let binary = cache.join(format!("queen-{COMMIT}-{profile}"));
    if binary.is_file() {
        return Ok(binary);
    }
    println!("building {COMMIT} into {}", binary.display());
    let source = Scratch::new("baseline")?;
    let archive = source.path().join("source.tar");
    let mut git = Command::new("git");
    git.current_dir(shell::root()).args(["archive", "--output"]).arg(&archive).arg(COMMIT);
    shell::must(&mut git, LIMIT).with_context(|| {
        format!("cannot read commit {COMMIT}: run `git fetch --unshallow`, or set {VARIABLE}")
    })?;
    shell::must(Command::new("tar").arg("-xf").arg(&archive).current_dir(source.path()), LIMIT)?;
    let (mut cargo, build) = (shell::cargo(), cache.join("build"));
    cargo
        .args(["build", "--profile", profile, "--locked", "-p", "queen", "--target-dir"])
        .arg(&build);
    shell::must(cargo.current_dir(source.path()), LIMIT)?;
    // A rename, so that an interrupted build never looks like a cached one.
    fs::rename(build.join(profile).join("queen"), &binary)?;
    fs::remove_dir_all(&build)?;
    Ok(binary)
}
