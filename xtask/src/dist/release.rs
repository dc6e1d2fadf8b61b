//! `cargo xtask release`: sets a version, names it in the changelog, commits and tags.

use std::fs;

use anyhow::{Context, bail, ensure};
use queen_tidy::{files, versions};

use super::{Args, LIMIT, dist, git};
use crate::shell;

/// The heading of what no version has yet.
const UNRELEASED: &str = "## Unreleased";
/// Begins a line that is true only until the release.
const ANNOUNCEMENT: &str = "These changes will be in ";

/// Run .ci/run --full, update the changelog and all versions, then commit and tag
#[derive(clap::Args)]
pub(crate) struct ReleaseArgs {
    /// The new version, such as 1.4.0
    version: String,
    /// Build the packages and change nothing
    #[arg(long)]
    dry_run: bool,
}

/// Gives what is unreleased a version: changelog, manifests, image tags, commit and tag. With `--dry-run` it makes the packages and says the rest.
pub(crate) fn release(args: ReleaseArgs) -> anyhow::Result<()> {
    let ReleaseArgs { version, dry_run: is_dry } = args;
    let numbers: Vec<&str> = version.split('.').collect();
    ensure!(
        numbers.len() == 3 && numbers.iter().all(|number| number.parse::<u32>().is_ok()),
        "{version} is no version, such as 1.4.0"
    );
    let tag = format!("v{version}");
    if !git(&["tag", "--list", &tag])?.trim().is_empty() {
        bail!("{tag} is there already");
    }
    let path = shell::root().join("CHANGELOG.md");
    let changes = fs::read_to_string(&path)?;
    let date = git(&["log", "-1", "--format=%cs"])?;
    let heading = format!("## {version}, {}", date.trim());
    let released = named(&changes, &heading)?;
    if is_dry {
        dist(Args { libraries: true, ..Args::default() })?;
        dist(Args::default())?;
        println!(
            "{tag} would be the commit after {}",
            git(&["log", "-1", "--format=%h %s"])?.trim()
        );
        println!("CHANGELOG.md would say: {heading}");
        return Ok(());
    }
    ensure!(
        git(&["status", "--porcelain"])?.trim().is_empty(),
        "there are changes without a commit"
    );
    let full_run = shell::as_cargo(shell::root().join(".ci/run")).arg("--full").status()?;
    ensure!(full_run.success(), "`.ci/run --full` failed, so nothing was released");
    fs::write(&path, released)?;
    for file in versions::set(files::read(&shell::root())?, &version) {
        fs::write(shell::root().join(file.name), file.text)?;
    }
    shell::must(shell::cargo().args(["update", "--workspace", "--quiet"]), LIMIT)?;
    git(&["commit", "--all", "--message", &format!("Version {version}")])?;
    git(&["tag", "--annotate", &tag, "--message", &heading])?;
    println!("{tag} is tagged. `git push --follow-tags` starts the release workflow");
    Ok(())
}

/// The changelog with a name for what is unreleased, and room above it.
fn named(changes: &str, heading: &str) -> anyhow::Result<String> {
    let (before, after) =
        changes.split_once(UNRELEASED).context("the changelog has nothing unreleased")?;
    let lines = after.split_inclusive('\n');
    let after: String = lines.filter(|line| !line.starts_with(ANNOUNCEMENT)).collect();
    let next = after.find("\n## ").unwrap_or(after.len());
    let is_empty = after.get(..next).unwrap_or_default().trim().is_empty();
    ensure!(!is_empty, "the changelog says nothing of what is unreleased");
    Ok(format!("{before}{UNRELEASED}\n\n{heading}{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_unreleased_gets_a_name() {
        let named = |text: &str| named(text, "## 1.0.0, 2026-12-21").ok();
        assert_eq!(
            named("# C\n\n## Unreleased\n\n- a\n\n## 0.9.0\n- b\n").as_deref(),
            Some("# C\n\n## Unreleased\n\n## 1.0.0, 2026-12-21\n\n- a\n\n## 0.9.0\n- b\n")
        );
        assert_eq!(named("## Unreleased\n\n## 0.9.0\n- b\n"), None);
        assert_eq!(named("# C\n"), None);
        let announced = named("## Unreleased\n\nThese changes will be in 1.0.0.\n- a\n");
        assert_eq!(announced.as_deref(), Some("## Unreleased\n\n## 1.0.0, 2026-12-21\n\n- a\n"));
    }
}
