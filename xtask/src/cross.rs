//! Builds for other systems than this one. Zig supplies the C compiler, the linker and the symbols of an old glibc.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::python::Python;
use crate::shell;
use crate::test::Tally;

const LIMIT: Duration = Duration::from_mins(15);
/// The oldest glibc that an archive runs on: that of RHEL 8 and Debian 10.
pub(crate) const GLIBC: &str = "2.28";

/// A system that `cargo xtask dist --target` builds for.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum Linux {
    #[value(name = "x86_64-unknown-linux-gnu", alias = "x86-64")]
    X86,
    #[value(name = "aarch64-unknown-linux-gnu", alias = "arm64")]
    Arm,
}

impl Linux {
    fn architecture(self) -> &'static str {
        match self {
            Self::X86 => "x86_64",
            Self::Arm => "aarch64",
        }
    }

    pub(crate) fn triple(self) -> String {
        format!("{}-unknown-linux-gnu", self.architecture())
    }

    /// Whether this machine runs its programs without an emulator.
    pub(crate) fn is_native(self) -> bool {
        self.architecture() == std::env::consts::ARCH
    }

    /// Builds the program with the shipped profile.
    pub(crate) fn build(self) -> Result<PathBuf> {
        let triple = self.triple();
        let mut zig = zigbuild("zigbuild", &triple)?;
        zig.args(["--locked", "--profile", "dist", "--package", "queen"]);
        let status = zig.args(["--target", &format!("{triple}.{GLIBC}")]).status();
        ensure!(status.context("cannot run cargo-zigbuild")?.success(), "the build failed");
        Ok(shell::target()?.join(triple).join("dist/queen"))
    }

    /// Writes a script into `dir` that runs `program` under QEMU with the oldest glibc, and returns its path.
    pub(crate) fn emulate(self, program: &Path, dir: &Path) -> Result<PathBuf> {
        let architecture = self.architecture();
        let qemu = format!("qemu-{architecture}-static");
        shell::need(&[(&qemu, "qemu-user-static")])?;
        let package = match self {
            Self::X86 => format!("sysroot_linux-64={GLIBC}"),
            Self::Arm => format!("sysroot_linux-aarch64={GLIBC}"),
        };
        let name = format!("glibc-{architecture}");
        let root =
            shell::target()?.join(&name).join(format!("{architecture}-conda-linux-gnu/sysroot"));
        // An absolute path stands in for a program.
        let library = root.join(format!("lib64/libc-{GLIBC}.so"));
        shell::from_conda(&name, &[&package], &[&library.to_string_lossy()])?;
        // QEMU falls back to this machine's files, so its cache of libraries must not be consulted first.
        let script = format!(
            "#!/bin/sh\nexec {qemu} -L {} -E LD_LIBRARY_PATH=/lib64 {} \"$@\"\n",
            quoted(&root),
            quoted(program)
        );
        let path = dir.join("emulated");
        fs::write(&path, script)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
        Ok(path)
    }
}

fn quoted(path: &Path) -> String {
    format!("'{}'", path.to_string_lossy().replace('\'', r"'\''"))
}

/// `cargo xtask platforms`: compiles the program for macOS, and the client library for Windows. Neither is linked, because
/// that needs the vendor's SDK.
pub(crate) fn check_platforms() -> Result<Tally> {
    let platforms = [("aarch64-apple-darwin", "queen"), ("x86_64-pc-windows-gnu", "queen-client")];
    for (triple, package) in platforms {
        let mut zig = zigbuild("check", triple)?;
        zig.env("CFLAGS_aarch64_apple_darwin", format!("-I{}", apple_headers()?.display()));
        zig.args(["--locked", "--keep-going", "--target", triple, "--package", package]);
        let status = zig.status();
        let status = status.context("cannot run cargo-zigbuild")?;
        ensure!(status.success(), "{package} does not compile for {triple}");
        println!("{package} compiles for {triple}");
    }
    Ok(Tally { passed: platforms.len() as u64, failed: 0 })
}

/// Declares the one function that mimalloc takes from a part of Apple's SDK that Zig lacks, and returns the include directory.
fn apple_headers() -> Result<PathBuf> {
    let root = shell::target()?.join("apple-headers");
    let dir = root.join("CommonCrypto");
    fs::create_dir_all(&dir)?;
    fs::write(dir.join("CommonCryptoError.h"), "enum { kCCSuccess = 0 };\n")?;
    fs::write(dir.join("CommonRandom.h"), "int CCRandomGenerateBytes(void *, size_t);\n")?;
    Ok(root)
}

/// Installs the tools and the standard library of a target, and returns a command of cargo-zigbuild.
fn zigbuild(subcommand: &str, triple: &str) -> Result<Command> {
    let mut rustc = Command::new("rustc");
    let libraries =
        shell::must(rustc.args(["--print", "target-libdir", "--target", triple]), LIMIT)?;
    if !Path::new(libraries.trim()).is_dir() {
        shell::must(Command::new("rustup").args(["target", "add", triple]), LIMIT)
            .with_context(|| format!("the standard library for {triple} is missing"))?;
    }
    let list = shell::root().join("xtask/cross-requirements.txt");
    let python = Python::from_list(&list.to_string_lossy(), "cross-venv")?.command();
    let interpreter = Path::new(python.get_program());
    let mut zig = shell::as_cargo(interpreter.with_file_name("cargo-zigbuild"));
    zig.env("CARGO_ZIGBUILD_PYTHON_PATH", interpreter).arg(subcommand);
    Ok(zig)
}
