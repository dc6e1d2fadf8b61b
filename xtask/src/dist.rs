//! `cargo xtask dist`: what is published, made the same by everybody: an archive, its checksum, and a list of what is in the program.
//! `cargo xtask release`: a version with its name in the changelog, a commit and a tag.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};

use crate::cross::{GLIBC, Linux};
use crate::json::{items, text};
use crate::{pgo, readme, shell};
use queen_tidy::{files, versions};

const LIMIT: Duration = Duration::from_mins(5);
/// Files and directories beside the program.
const BESIDE: [&str; 13] = [
    "LICENSE",
    "README.md",
    "CHANGELOG.md",
    "ARCHITECTURE.md",
    "CONTRIBUTING.md",
    "docs",
    "examples",
    "clients",
    "deploy",
    // The manual and the examples refer to these.
    "data",
    "tests/generated",
    "crates/client/README.md",
    "crates/planner/tests/it/transcripts/README.md",
];
const SHELLS: [(&str, &str); 3] =
    [("bash", "queen.bash"), ("zsh", "_queen"), ("fish", "queen.fish")];
/// The heading of what no version has yet.
const UNRELEASED: &str = "## Unreleased";

/// Build the release archive with the shipped binary, manual pages, completions, docs, checksum and SBOM
#[derive(clap::Args, Default)]
pub(crate) struct Args {
    /// Use this profile instead of recording one from the benchmarks
    #[arg(long, value_name = "FILE")]
    profile_data: Option<PathBuf>,
    /// Build once, without profile-guided optimization; the binary is slower
    #[arg(long, conflicts_with = "profile_data")]
    no_pgo: bool,
    /// Build for this system and glibc 2.28, without profile-guided optimization, and check the archive under emulation
    #[arg(long, value_name = "TRIPLE", conflicts_with = "profile_data")]
    target: Option<Linux>,
}

/// The command.
pub(crate) fn dist(args: Args) -> anyhow::Result<()> {
    for file in make(args)? {
        println!("{} {}", fs::metadata(&file)?.len(), file.display());
    }
    Ok(())
}

/// Makes all files; where they are.
fn make(args: Args) -> anyhow::Result<Vec<PathBuf>> {
    let (version, target) = (version()?, args.target);
    let triple = target.map_or_else(|| pgo::rustc_field("host"), |target| Ok(target.triple()))?;
    let (program, profile) = if let Some(target) = target {
        (target.build()?, None)
    } else if args.no_pgo {
        (pgo::build_package("queen", "dist")?, None)
    } else {
        let built = pgo::build(args.profile_data)?;
        (built.binary, Some(fs::read(built.profile)?))
    };
    let name = format!("queen-{version}-{triple}");
    let out = shell::target()?.join("packages");
    let stage = out.join(&name);
    drop(fs::remove_dir_all(&stage));
    fs::create_dir_all(stage.join("completions"))?;
    fs::copy(&program, stage.join("queen"))?;
    // Only tracked files: running the examples leaves others behind.
    let tracked = git(&[&["ls-files", "-z", "--"], &BESIDE[..]].concat())?;
    let mut copy = Command::new("cp");
    copy.current_dir(shell::root()).arg("--parents").args(tracked.split_terminator('\0'));
    shell::must(copy.arg(&stage), LIMIT)?;
    let scratch = shell::Scratch::new("dist")?;
    let program = runnable(program, target, scratch.path())?;
    for (shell, file) in SHELLS {
        let text = shell::must(Command::new(&program).args(["completions", shell]), LIMIT)?;
        fs::write(stage.join("completions").join(file), text)?;
    }
    shell::must(Command::new(&program).arg("man").arg(stage.join("man")), LIMIT)?;
    let bill = out.join(format!("{name}.cdx.json"));
    fs::write(&bill, format!("{:#}\n", bill_of_materials(&version, &triple)?))?;
    let archive = out.join(format!("{name}.tar.gz"));
    pack(&out, &name, &archive)?;
    check(&archive, (&name, &version), target)
        .with_context(|| format!("{} is broken", archive.display()))?;
    let mut sum = Command::new("sha256sum");
    sum.current_dir(&out).arg(format!("{name}.tar.gz")).arg(format!("{name}.cdx.json"));
    let sums = out.join(format!("{name}.sha256"));
    fs::write(&sums, shell::must(&mut sum, LIMIT)?)?;
    // Two training runs give different profiles, so only this file lets others build the same binary.
    let kept = out.join(format!("{name}.profdata"));
    let mut made = vec![archive, bill, sums];
    if let Some(profile) = profile {
        fs::write(&kept, profile)?;
        made.push(kept);
    } else if kept.exists() {
        fs::remove_file(kept)?;
    }
    Ok(made)
}

fn runnable(program: PathBuf, target: Option<Linux>, dir: &Path) -> anyhow::Result<PathBuf> {
    match target {
        Some(target) => target.emulate(&program, dir),
        None => Ok(program),
    }
}

/// Unpacks the archive, and runs the examples of its README with its binary.
fn check(
    archive: &Path,
    (name, version): (&str, &str),
    target: Option<Linux>,
) -> anyhow::Result<()> {
    let scratch = shell::Scratch::new("dist")?;
    shell::must(Command::new("tar").current_dir(scratch.path()).arg("-xzf").arg(archive), LIMIT)?;
    let unpacked = scratch.path().join(name);
    let program = runnable(unpacked.join("queen"), target, scratch.path())?;
    let told = shell::must(Command::new(&program).arg("--version"), LIMIT)?;
    ensure!(told.trim() == format!("queen {version}"), "the program is {told}, not {version}");
    let can_work = target.is_none_or(Linux::is_native);
    let tally = readme::run_page(&program, &unpacked.join("README.md"), can_work)?;
    ensure!(tally.failed == 0, "the examples of its README failed");
    let emulated = target.map(|_| format!(", under QEMU with glibc {GLIBC}")).unwrap_or_default();
    let except = if can_work { "" } else { ", with `queen pop` in place of `queen work`" };
    println!("the README's examples work from the unpacked archive{emulated}{except}");
    Ok(())
}

/// The same files in the same order, at the time of the commit and of nobody: so the same bytes.
fn pack(out: &Path, name: &str, archive: &Path) -> anyhow::Result<()> {
    let time = git(&["log", "-1", "--format=%ct"])?;
    let mut tar = Command::new("tar");
    tar.current_dir(out).args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    tar.arg(format!("--mtime=@{}", time.trim())).args(["--use-compress-program", "gzip -n9"]);
    shell::must(tar.arg("-cf").arg(archive).arg(name), LIMIT).map(drop)
}

fn version() -> anyhow::Result<String> {
    Ok(versions::current(&files::read(&shell::root())?)?.to_owned())
}

/// Every crate that the program is made of, in the words of `CycloneDX`.
fn bill_of_materials(version: &str, platform: &str) -> anyhow::Result<Value> {
    let mut asked = shell::cargo();
    // The output includes standard error, where cargo would report its downloads.
    asked.args(["metadata", "--quiet", "--format-version", "1", "--locked"]);
    asked.args(["--filter-platform", platform]);
    let told: Value = serde_json::from_str(&shell::must(&mut asked, LIMIT)?)?;
    let by_id = |list: &str| -> BTreeMap<&str, &Value> {
        items(&told, list).iter().map(|item| (text(item, "/id"), item)).collect()
    };
    let (packages, nodes) = (by_id("/packages"), by_id("/resolve/nodes"));
    let program = packages.values().find(|package| text(package, "/name") == "queen");
    let program = text(program.context("no package queen")?, "/id");
    let (mut open, mut found) = (vec![program], BTreeSet::new());
    while let Some(id) = open.pop() {
        if !found.insert(id) {
            continue;
        }
        for dependency in nodes.get(id).into_iter().flat_map(|node| items(node, "/deps")) {
            // What only tests need is in no program.
            if items(dependency, "/dep_kinds").iter().any(|kind| text(kind, "/kind") != "dev") {
                open.push(text(dependency, "/pkg"));
            }
        }
    }
    let components: Vec<Value> = found
        .iter()
        .filter_map(|id| packages.get(id))
        .filter(|package| package.get("source").is_some_and(Value::is_string))
        .map(|package| {
            let (name, version) = (text(package, "/name"), text(package, "/version"));
            json!({
                "type": "library", "name": name, "version": version,
                "purl": format!("pkg:cargo/{name}@{version}"),
                "licenses": [{"expression": text(package, "/license")}],
            })
        })
        .collect();
    ensure!(!components.is_empty(), "the program is made of nothing");
    Ok(json!({
        "bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1,
        "metadata": {"component": {"type": "application", "name": "queen", "version": version}},
        "components": components,
    }))
}

/// Update the changelog and the versions of the broker and operator, then commit and tag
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
    fs::write(&path, released)?;
    for file in versions::set(files::read(&shell::root())?, &version) {
        fs::write(shell::root().join(file.name), file.text)?;
    }
    shell::must(shell::cargo().args(["update", "--workspace", "--quiet"]), LIMIT)?;
    git(&["commit", "--all", "--message", &format!("Version {version}")])?;
    git(&["tag", "--annotate", &tag, "--message", &heading])?;
    println!(
        "{tag} is made. `git push --follow-tags` publishes it, `cargo xtask dist` makes its packages"
    );
    Ok(())
}

/// The changelog with a name for what is unreleased, and room above it.
fn named(changes: &str, heading: &str) -> anyhow::Result<String> {
    let (before, after) =
        changes.split_once(UNRELEASED).context("the changelog has nothing unreleased")?;
    let next = after.find("\n## ").unwrap_or(after.len());
    let is_empty = after.get(..next).unwrap_or_default().trim().is_empty();
    ensure!(!is_empty, "the changelog says nothing of what is unreleased");
    Ok(format!("{before}{UNRELEASED}\n\n{heading}{after}"))
}

fn git(arguments: &[&str]) -> anyhow::Result<String> {
    shell::must(Command::new("git").current_dir(shell::root()).args(arguments), LIMIT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_that_of_the_program() {
        let packages = shell::metadata().unwrap()["packages"].as_array().unwrap();
        let program = packages.iter().find(|package| package["name"] == "queen").unwrap();
        assert_eq!(program["version"], version().unwrap());
    }

    #[test]
    fn what_is_unreleased_gets_a_name() {
        let named = |text: &str| named(text, "## 1.0.0, 2026-12-21").ok();
        assert_eq!(
            named("# C\n\n## Unreleased\n\n- a\n\n## 0.9.0\n- b\n").as_deref(),
            Some("# C\n\n## Unreleased\n\n## 1.0.0, 2026-12-21\n\n- a\n\n## 0.9.0\n- b\n")
        );
        assert_eq!(named("## Unreleased\n\n## 0.9.0\n- b\n"), None);
        assert_eq!(named("# C\n"), None);
    }
}
