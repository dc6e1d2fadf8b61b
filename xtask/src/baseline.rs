//! The released builds that the current one must stay compatible with, built from git.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use queen_faults::chaos::upgrade::Way;
use serde_json::Value;

use crate::json::{items, text};
use crate::node;
use crate::shell::{self, Scratch};

/// With `_` and a commit in upper case, it names a ready binary of that release.
const VARIABLE: &str = "QUEEN_BASELINE_BINARY";
const LIMIT: Duration = Duration::from_hours(1);
/// The dev profile is chosen to save time, and compiles in half of it without optimization. The
/// releases differ in the other settings, which must be equal for them to share dependencies.
const DEV_PROFILE: [&str; 5] =
    ["opt-level=0", "debug=false", "lto='off'", "codegen-units=8", "package.'*'.codegen-units=1"];

/// For a release's own crates in a build that shares its dependencies. No current crate has this
/// number of units, so Cargo never takes the files of one for those of the other.
const OWN_CRATES: [&str; 2] = ["opt-level=0", "codegen-units=7"];

/// A released commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Release {
    pub(crate) commit: &'static str,
    /// Its format and cluster version.
    pub(crate) version: u64,
}

/// The only release that the current one can run beside.
pub(crate) const LAST: Release = Release { commit: "3acea3ec", version: 15 };
/// The newest release from which an upgrade takes a full stop.
pub(crate) const BEFORE_LAST: Release = Release { commit: "5c63a8f8", version: 14 };
/// Oldest first.
pub(crate) const RELEASES: [Release; 10] = [
    Release { commit: "a530ce5", version: 6 },
    Release { commit: "931a046", version: 7 },
    Release { commit: "1a8b42e", version: 8 },
    Release { commit: "22effbb3", version: 9 },
    Release { commit: "0d7ee4e2", version: 10 },
    Release { commit: "cf84d292", version: 11 },
    Release { commit: "a7c11b46", version: 12 },
    Release { commit: "c87b7ede", version: 13 },
    BEFORE_LAST,
    LAST,
];

impl Release {
    /// How a cluster of this release is upgraded.
    pub(crate) fn way(self) -> Way {
        if self == LAST { Way::Rolling } else { Way::FullStop }
    }
}

impl std::str::FromStr for Release {
    type Err = anyhow::Error;

    fn from_str(commit: &str) -> anyhow::Result<Self> {
        RELEASES.into_iter().find(|release| release.commit == commit).with_context(|| {
            format!("unknown release {commit:?}: use {}", RELEASES.map(|it| it.commit).join(" or "))
        })
    }
}

/// The path of a released binary: `given`, else the one in the environment, else a build cached in the target directory.
pub(crate) fn binary(release: Release, given: Option<PathBuf>) -> anyhow::Result<PathBuf> {
    binary_in(release, "release", given)
}

/// Like [`binary`], built with another Cargo profile.
pub(crate) fn binary_in(
    release: Release,
    profile: &str,
    given: Option<PathBuf>,
) -> anyhow::Result<PathBuf> {
    let commit = release.commit;
    let variable = format!("{VARIABLE}_{}", commit.to_uppercase());
    let named = std::env::var_os(&variable);
    if let Some(path) = given.or(named.map(PathBuf::from)) {
        return path.canonicalize().with_context(|| format!("baseline binary {}", path.display()));
    }
    let cache = shell::target()?.join("baseline");
    let binary = cache.join(format!("queen-{commit}-{profile}"));
    if binary.is_file() {
        return Ok(binary);
    }
    println!("building {commit} into {}", binary.display());
    let source =
        source(release).with_context(|| format!("no source; {variable} can name a binary"))?;
    let (mut cargo, build) = (shell::cargo(), build_directory()?);
    cargo.args(["build", "--profile", profile, "--locked", "--target-dir"]).arg(&build);
    if profile == node::CHECKED {
        share_dependencies(&mut cargo, source.path())?;
    } else {
        cargo.args(["-p", "queen"]);
        cargo.args(DEV_PROFILE.map(|setting| format!("--config=profile.dev.{setting}")));
    }
    shell::must(cargo.env("CARGO_INCREMENTAL", "0").current_dir(source.path()), LIMIT)?;
    // A rename, so that an interrupted build never looks like a cached one.
    fs::rename(
        build.join(if profile == "dev" { "debug" } else { profile }).join("queen"),
        &binary,
    )?;
    Ok(binary)
}

/// Makes a build of a release use the dependencies that the current broker's build has compiled.
/// It selects the same features, and keeps its intermediate files in the same directory.
fn share_dependencies(cargo: &mut Command, source: &Path) -> anyhow::Result<()> {
    cargo.args(["--workspace", "--all-features", "--bin", "queen"]);
    cargo.env("CARGO_BUILD_BUILD_DIR", shell::target()?);
    let mut metadata = shell::cargo();
    metadata.args(["metadata", "--no-deps", "--format-version=1", "--locked", "--quiet"]);
    let metadata: Value = serde_json::from_str(&shell::must(metadata.current_dir(source), LIMIT)?)?;
    for package in items(&metadata, "/packages") {
        let name = text(package, "/name");
        cargo.args(
            OWN_CRATES.map(|it| format!("--config=profile.{}.package.{name}.{it}", node::CHECKED)),
        );
    }
    Ok(())
}

/// The releases share it, so that their common dependencies are compiled once.
pub(crate) fn build_directory() -> anyhow::Result<PathBuf> {
    Ok(shell::target()?.join("baseline/build"))
}

/// A temporary copy of a release's files. They are dated now, so Cargo does not take another release's crates for current.
pub(crate) fn source(Release { commit, .. }: Release) -> anyhow::Result<Scratch> {
    let source = Scratch::new("baseline")?;
    let archive = source.path().join("source.tar");
    let mut git = Command::new("git");
    git.current_dir(shell::root()).args(["archive", "--output"]).arg(&archive).arg(commit);
    shell::must(&mut git, LIMIT)
        .with_context(|| format!("cannot read commit {commit}: run `git fetch --unshallow`"))?;
    shell::must(Command::new("tar").arg("-xmf").arg(&archive).current_dir(source.path()), LIMIT)?;
    Ok(source)
}

/// A built copy of the release's directory `clients`.
pub(crate) fn libraries(release: Release) -> anyhow::Result<PathBuf> {
    let name = format!("clients-{}", release.commit);
    let clients = shell::target()?.join(&name);
    shell::once(&name, || {
        let source = source(release)?;
        let mut copy = Command::new("cp");
        shell::must(copy.arg("-RT").arg(source.path().join("clients")).arg(&clients), LIMIT)?;
        // Its `prepare` script compiles the package.
        crate::npm::install_locked(&clients.join("typescript"), &[])
    })?;
    Ok(clients)
}
