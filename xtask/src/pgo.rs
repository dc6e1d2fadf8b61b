//! `cargo xtask pgo`: builds the shipped binary with profile-guided optimization.
//!
//! A request runs through a lot of code once, so its cost is mostly instruction cache misses. With a profile, the compiler
//! puts that code together and moves the error paths away.
#![expect(clippy::print_stderr, reason = "standard output has the results of `cargo xtask bench`")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};

use crate::shell;

const LIMIT: Duration = Duration::from_mins(30);
/// The benchmark runs that produce the profile. Code that they never reach is optimized for size.
const TRAINING: [&str; 3] = [
    "push-1 push-100 push-pop-ack ack-and-pop txn-3q txn-and-pop --seconds 1.5",
    "paced lanes-wide queues-100 queues-10k dedup restart push-binary pop-framed push-100-tls txn-full fanout-5g kv-put locks \
     timers-1m ephemeral kafka --seconds 0.4 --pairs 1",
    "push-1 push-100 push-pop-ack --nodes 3 --seconds 0.5",
];

/// Build the shipped binary, `target/pgo/queen`, with profile-guided optimization
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Use this profile instead of recording one from the benchmarks
    #[arg(long, value_name = "FILE")]
    profile_data: Option<PathBuf>,
}

/// The command.
pub(crate) fn run(args: Args) -> anyhow::Result<()> {
    println!("{}", build(args.profile_data)?.binary.display());
    Ok(())
}

/// An optimized binary.
pub(crate) struct Built {
    pub(crate) binary: PathBuf,
    /// The profile that it was built with.
    pub(crate) profile: PathBuf,
}

/// Builds the broker with the given profile, or with a new one.
pub(crate) fn build(profile: Option<PathBuf>) -> anyhow::Result<Built> {
    let dir = shell::target()?.join("pgo");
    let profile = match profile {
        Some(path) => {
            path.canonicalize().with_context(|| format!("cannot read {}", path.display()))?
        }
        None => train(&dir)?,
    };
    eprintln!("building the broker with the profile");
    let binary = compile(&dir, &format!("-Cprofile-use={}", profile.display()))?;
    let shipped = dir.join("queen");
    fs::copy(binary, &shipped).with_context(|| format!("cannot write {}", shipped.display()))?;
    Ok(Built { binary: shipped, profile })
}

/// Builds the program of a package with a Cargo profile and without PGO, and returns its path.
pub(crate) fn build_package(package: &str, profile: &str) -> anyhow::Result<PathBuf> {
    let mut cargo = shell::cargo();
    cargo.args(["build", "--locked", "--profile", profile, "--package", package]);
    ensure!(cargo.status().context("cannot run cargo")?.success(), "the build failed");
    Ok(shell::target()?.join(profile).join(package))
}

/// Returns a profile of the current sources. The last one is reused if the instrumented binary has not changed.
fn train(dir: &Path) -> anyhow::Result<PathBuf> {
    let merger = profdata()?;
    // The driver counts the traffic of a cluster with it.
    shell::need(&[("ss", "iproute2")])?;
    let (samples, profile) = (dir.join("samples"), dir.join("queen.profdata"));
    eprintln!("building the instrumented broker");
    let flag = format!("-Cprofile-generate={}", samples.display());
    let binary = compile(dir, &flag)?;
    if profile.is_file()
        && fs::metadata(&profile)?.modified()? > fs::metadata(&binary)?.modified()?
    {
        return Ok(profile);
    }
    // Training counts which code runs, so the driver needs no link-time optimization.
    let driver = build_package("queen-bench", "release")?;
    if samples.is_dir() {
        fs::remove_dir_all(&samples)?;
    }
    for words in TRAINING {
        eprintln!("profiling {words}");
        let mut run = Command::new(&driver);
        shell::must(run.args(words.split(' ')).arg("--bin").arg(&binary), LIMIT)?;
    }
    // A rename, so that an interrupted merge never looks like a current profile.
    let merged = dir.join("merged.profdata");
    shell::must(Command::new(merger).args(["merge", "-o"]).arg(&merged).arg(&samples), LIMIT)?;
    fs::rename(merged, &profile)?;
    fs::remove_dir_all(samples)?;
    Ok(profile)
}

/// Both builds share a directory, so build scripts and macros are compiled once. They need the same Cargo profile, because it
/// is part of the symbol names by which the recorded profile is matched.
fn compile(dir: &Path, flag: &str) -> anyhow::Result<PathBuf> {
    let target = &dir.join("build");
    let host = rustc_field("host")?;
    let mut cargo = shell::cargo();
    // With `--target`, the flag does not apply to build scripts and macros.
    cargo.args(["build", "--locked", "--profile", "dist", "--package", "queen", "--target", &host]);
    let own = std::env::var("RUSTFLAGS").unwrap_or_default();
    let flags: Vec<&str> = own.split_whitespace().chain([flag]).collect();
    cargo.arg("--target-dir").arg(target).env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
    ensure!(cargo.status().context("cannot run cargo")?.success(), "the build failed");
    Ok(target.join(host).join("dist/queen"))
}

/// The `llvm-profdata` of the compiler's LLVM version: the toolchain's own, else conda-forge's.
fn profdata() -> anyhow::Result<PathBuf> {
    let libraries = shell::must(Command::new("rustc").args(["--print", "target-libdir"]), LIMIT)?;
    let own = Path::new(libraries.trim()).with_file_name("bin").join("llvm-profdata");
    if own.is_file() {
        return Ok(own);
    }
    let version = rustc_field("LLVM version")?;
    let major = version.split('.').next().unwrap_or_default();
    let package = format!("llvm-tools={major}");
    let programs = shell::from_conda(&format!("llvm-{major}"), &[&package], &["llvm-profdata"])
        .context("llvm-profdata is missing: run `rustup component add llvm-tools`")?;
    Ok(programs.join("llvm-profdata"))
}

/// A field of `rustc -vV`.
pub(crate) fn rustc_field(name: &str) -> anyhow::Result<String> {
    let text = shell::must(Command::new("rustc").arg("-vV"), LIMIT)?;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    Ok(value.with_context(|| format!("`rustc -vV` does not print the {name}"))?.to_owned())
}
