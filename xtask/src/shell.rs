//! The workspace, Cargo, and the programs that commands need.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{LazyLock, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
pub(crate) use queen_testkit::process::{Done, Running, capture, must, tail};
pub(crate) use queen_testkit::scratch::Scratch;
pub(crate) use queen_testkit::wait::pause;

/// The workspace's directory.
pub(crate) fn root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.parent().unwrap_or(here).to_path_buf()
}

/// Parses a path on the command line. The result is absolute, and the file exists.
pub(crate) fn existing_path(text: &str) -> std::io::Result<PathBuf> {
    fs::canonicalize(text)
}

/// A `cargo` to add arguments to, started in the workspace.
pub(crate) fn cargo() -> Command {
    as_cargo(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// The same for a program that calls Cargo.
pub(crate) fn as_cargo(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new(program);
    command.current_dir(root());
    // What `cargo run` sets for us describes this crate, not the one to be built.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}

/// `cargo metadata` of the members.
pub(crate) fn metadata() -> Result<&'static serde_json::Value> {
    static METADATA: OnceLock<serde_json::Value> = OnceLock::new();
    if let Some(known) = METADATA.get() {
        return Ok(known);
    }
    let value = metadata_by(cargo())?;
    Ok(METADATA.get_or_init(|| value))
}

/// What a `cargo` says of its workspace.
pub(crate) fn metadata_by(mut cargo: Command) -> Result<serde_json::Value> {
    cargo.args(["metadata", "--no-deps", "--format-version", "1"]).stderr(Stdio::inherit());
    let output = cargo.output().context("cargo metadata does not run")?;
    ensure!(output.status.success(), "cargo metadata ended with {}", output.status);
    serde_json::from_slice(&output.stdout).context("cargo metadata: no JSON")
}

/// Passes [`RUN_ID`] to the processes of the checks.
pub(crate) const RUN_VARIABLE: &str = "QUEEN_XTASK_RUN";
/// Tells this run of xtask from earlier ones.
pub(crate) static RUN_ID: LazyLock<String> = LazyLock::new(|| {
    std::env::var(RUN_VARIABLE).unwrap_or_else(|_| crate::rng::Rng::fresh_seed().to_string())
});

/// Excludes other threads and processes that use this name, until the file is closed.
pub(crate) fn lock(name: &str) -> Result<fs::File> {
    let directory = target()?.join("locks");
    fs::create_dir_all(&directory)?;
    let file =
        fs::File::options().create(true).read(true).append(true).open(directory.join(name))?;
    file.lock()?;
    Ok(file)
}

/// Calls `work` unless a process of this run has completed it.
pub(crate) fn once(name: &str, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let mut file = lock(name)?;
    if std::io::read_to_string(&file)? != *RUN_ID {
        file.set_len(0)?;
        work()?;
        file.write_all(RUN_ID.as_bytes())?;
    }
    Ok(())
}

/// Where cargo builds.
pub(crate) fn target() -> Result<PathBuf> {
    let directory = metadata()?.get("target_directory").and_then(serde_json::Value::as_str);
    Ok(directory.context("cargo metadata names no target directory")?.into())
}

/// Installs the Debian packages of programs that are not there; each comes with the name of its package.
pub(crate) fn need(programs: &[(&str, &str)]) -> Result<()> {
    // Checks run concurrently, and apt does not.
    let _installing = lock("apt")?;
    let limit = Duration::from_mins(15);
    let is_there = |program: &str| {
        let argument = match program {
            "openssl" => "version",
            "mkfs.xfs" | "mkfs.ext4" | "ip" => "-V",
            "nginx" | "haproxy" => "-v",
            _ => "--version",
        };
        let found = capture(Command::new(program).arg(argument), Duration::from_mins(1));
        found.is_ok_and(|done| done.status.success())
    };
    let missing = programs.iter().filter(|(program, _)| !is_there(program));
    let missing: Vec<&str> = missing.map(|(_, package)| *package).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let names = missing.join(" ");
    ensure!(
        rustix::process::geteuid().is_root() && is_there("apt-get"),
        "a program is missing; on Debian or Ubuntu, run: sudo apt-get install {names}"
    );
    println!("installing {names}");
    must(Command::new("apt-get").args(["update", "-qq"]), limit)?;
    let mut install = Command::new("apt-get");
    install.env("DEBIAN_FRONTEND", "noninteractive");
    install.args(["install", "-y", "-qq", "--no-install-recommends"]).args(&missing);
    must(&mut install, limit).with_context(|| format!("these are needed: {missing:?}"))?;
    Ok(())
}

/// Checks that this user can mount test devices, and installs the programs that format them.
pub(crate) fn need_devices() -> Result<()> {
    queen_device::check_available()?;
    need(&[("mkfs.xfs", "xfsprogs"), ("mkfs.ext4", "e2fsprogs")])
}

/// Installs conda-forge packages into `target/<name>` unless their programs are there, and returns the programs' directory.
pub(crate) fn from_conda(name: &str, packages: &[&str], programs: &[&str]) -> Result<PathBuf> {
    let _installing = lock("conda")?;
    let prefix = target()?.join(name);
    let bin = prefix.join("bin");
    if !programs.iter().all(|program| bin.join(program).is_file()) {
        let mut create = Command::new("micromamba");
        create.args(["create", "-y", "-q", "-c", "conda-forge", "-p"]).arg(&prefix).args(packages);
        must(&mut create, Duration::from_mins(15)).with_context(|| {
            format!("install micromamba, or put {programs:?} into {}", bin.display())
        })?;
    }
    Ok(bin)
}

/// Seconds with one digit.
pub(crate) fn seconds(since: Instant) -> String {
    format!("{:.1} s", since.elapsed().as_secs_f64())
}
