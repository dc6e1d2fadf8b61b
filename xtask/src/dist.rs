//! `cargo xtask dist`: the files of a release. The same binary and commit give the same files.

mod libraries;
mod release;
mod sbom;
pub(crate) mod wheels;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};

use crate::cross::{GLIBC, Linux};
use crate::{pgo, readme, shell};
pub(crate) use release::{ReleaseArgs, release};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const LIMIT: Duration = Duration::from_mins(5);
/// Files and directories beside the program.
const BESIDE: [&str; 15] = [
    "LICENSE",
    "README.md",
    "CHANGELOG.md",
    "ARCHITECTURE.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "docs",
    "examples",
    "clients",
    "deploy",
    // The manual and the examples refer to these.
    "data",
    "tests/generated",
    "crates/client/README.md",
    "crates/planner/planner/tests/it/transcripts/README.md",
    "crates/testing/transcript/README.md",
];
const SHELLS: [(&str, &str); 3] =
    [("bash", "queen.bash"), ("zsh", "_queen"), ("fish", "queen.fish")];

/// Build the release archive and the Python wheels, with checksums and an SBOM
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
    /// Pack this binary, under its own version, instead of building one
    #[arg(long, value_name = "PATH", value_parser = shell::existing_path)]
    #[arg(conflicts_with_all = ["profile_data", "no_pgo"])]
    binary: Option<PathBuf>,
    /// Pack only the Python, TypeScript and Rust libraries
    #[arg(long, exclusive = true)]
    libraries: bool,
}

/// The command.
pub(crate) fn dist(args: Args) -> anyhow::Result<()> {
    let out = shell::target()?.join("packages");
    fs::create_dir_all(&out)?;
    let files = if args.libraries { libraries::pack(&out)? } else { pack_broker(args, &out)? };
    for file in files {
        println!("{} {}", fs::metadata(&file)?.len(), file.display());
    }
    Ok(())
}

/// Writes the files of one platform into `out`, checks them, and returns them.
fn pack_broker(args: Args, out: &Path) -> anyhow::Result<Vec<PathBuf>> {
    // Before the long build, so that a missing Python is reported at once.
    let library_wheel = wheels::pack_library(out)?;
    let target = args.target;
    let triple = target.map_or_else(|| pgo::rustc_field("host"), |target| Ok(target.triple()))?;
    let (program, profile) = if let Some(binary) = args.binary {
        (binary, None)
    } else if let Some(target) = target {
        (target.build()?, None)
    } else if args.no_pgo {
        (pgo::build_package("queen", "dist")?, None)
    } else {
        let built = pgo::build(args.profile_data)?;
        (built.binary, Some(fs::read(built.profile)?))
    };
    let scratch = shell::Scratch::new("dist")?;
    let launcher = runnable(program.clone(), target, scratch.path())?;
    let version = version_of(&launcher)?;
    let name = format!("queen-{version}-{triple}");

    let stage = scratch.path().join(&name);
    write_documents(&stage, &launcher)?;
    fs::copy(&program, stage.join("queen"))?;
    let archive = out.join(format!("{name}.tar.gz"));
    pack(scratch.path(), &name, &archive)?;
    check(&archive, &name, target).with_context(|| format!("{} is broken", archive.display()))?;

    let wheel = wheels::pack_broker(&program, &version, out)?;
    if target.is_none_or(Linux::is_native) {
        wheels::check(&wheel, &library_wheel).context("the wheels are broken")?;
        println!("the README's Python example and the pytest fixture work from the two wheels");
    }

    let bill = out.join(format!("{name}.cdx.json"));
    fs::write(&bill, format!("{:#}\n", sbom::bill_of_materials(&version, &triple)?))?;
    let mut made = vec![archive, wheel, bill];
    made.push(write_checksums(out, &name, &made)?);
    made.push(library_wheel);
    // Two training runs give different profiles, so only this file lets others build the same binary.
    let kept = out.join(format!("{name}.profdata"));
    if let Some(profile) = profile {
        fs::write(&kept, profile)?;
        made.push(kept);
    } else if kept.exists() {
        fs::remove_file(kept)?;
    }
    Ok(made)
}

/// Writes all of an archive's files except the program.
fn write_documents(stage: &Path, program: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(stage.join("completions"))?;
    // Only tracked files: running the examples leaves others behind.
    let tracked = git(&[&["ls-files", "-z", "--"], &BESIDE[..]].concat())?;
    let mut copy = Command::new("cp");
    copy.current_dir(shell::root()).arg("--parents").args(tracked.split_terminator('\0'));
    shell::must(copy.arg(stage), LIMIT)?;
    for (shell, file) in SHELLS {
        let text = shell::must(Command::new(program).args(["completions", shell]), LIMIT)?;
        fs::write(stage.join("completions").join(file), text)?;
    }
    shell::must(Command::new(program).arg("man").arg(stage.join("man")), LIMIT).map(drop)
}

/// Writes `<name>.sha256` for `files`, which are in `out`, and returns its path.
fn write_checksums(out: &Path, name: &str, files: &[PathBuf]) -> anyhow::Result<PathBuf> {
    let mut sum = Command::new("sha256sum");
    sum.current_dir(out).args(files.iter().filter_map(|file| file.file_name()));
    let path = out.join(format!("{name}.sha256"));
    fs::write(&path, shell::must(&mut sum, LIMIT)?)?;
    Ok(path)
}

fn runnable(program: PathBuf, target: Option<Linux>, dir: &Path) -> anyhow::Result<PathBuf> {
    match target {
        Some(target) => target.emulate(&program, dir),
        None => Ok(program),
    }
}

/// Unpacks the archive, and runs the examples of its README with its binary.
fn check(archive: &Path, name: &str, target: Option<Linux>) -> anyhow::Result<()> {
    let scratch = shell::Scratch::new("dist")?;
    shell::must(Command::new("tar").current_dir(scratch.path()).arg("-xzf").arg(archive), LIMIT)?;
    let unpacked = scratch.path().join(name);
    let program = runnable(unpacked.join("queen"), target, scratch.path())?;
    let can_work = target.is_none_or(Linux::is_native);
    let tally = readme::run_page(&program, &unpacked.join("README.md"), can_work)?;
    ensure!(tally.failed == 0, "the examples of its README failed");
    let emulated = target.map(|_| format!(", under QEMU with glibc {GLIBC}")).unwrap_or_default();
    let except = if can_work { "" } else { ", with `queen pop` in place of `queen work`" };
    println!("the README's examples work from the unpacked archive{emulated}{except}");
    Ok(())
}

/// The same files in the same order, at the time of the commit and of nobody: so the same bytes.
fn pack(parent: &Path, name: &str, archive: &Path) -> anyhow::Result<()> {
    let mut tar = Command::new("tar");
    tar.current_dir(parent).args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    tar.arg(format!("--mtime=@{}", commit_time()?)).args(["--use-compress-program", "gzip -n9"]);
    shell::must(tar.arg("-cf").arg(archive).arg(name), LIMIT).map(drop)
}

fn version_of(program: &Path) -> anyhow::Result<String> {
    let text = shell::must(Command::new(program).arg("--version"), LIMIT)?;
    let version = text.trim().strip_prefix("queen ").map(str::to_owned);
    version
        .with_context(|| format!("{} is not queen: --version prints {text:?}", program.display()))
}

/// In seconds since 1970.
fn commit_time() -> anyhow::Result<String> {
    Ok(git(&["log", "-1", "--format=%ct"])?.trim().to_owned())
}

fn git(arguments: &[&str]) -> anyhow::Result<String> {
    shell::must(Command::new("git").current_dir(shell::root()).args(arguments), LIMIT)
}
