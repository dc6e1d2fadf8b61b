//! The Python wheels of the broker and of the library, and a check of both as a user installs them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::{LIMIT, VERSION, commit_time, version_of};
use crate::cross::GLIBC;
use crate::libraries::python::{python_blocks, test_environment};
use crate::node::{Node, NodeOptions};
use crate::shell::{self, Scratch, must};

const FIXTURE_TEST: &str = r#"
from queen_client import Client

def test_push(queen_url):
    with Client(queen_url) as client:
        assert client.push("orders", 1).offset == 0
"#;

/// Packs `program` into `out`, and returns the wheel.
pub(super) fn pack_broker(program: &Path, version: &str, out: &Path) -> Result<PathBuf> {
    shell::need(&[("python3", "python3"), ("readelf", "binutils")])?;
    let mut python = Command::new("python3");
    python.arg(shell::root().join("xtask/pack_wheel.py")).arg(program).arg(out);
    python.args(["--version", version, "--oldest-glibc", GLIBC]);
    Ok(must(&mut python, LIMIT)?.trim_end().into())
}

/// Packs `clients/python` into `out`, and returns the wheel.
pub(super) fn pack_library(out: &Path) -> Result<PathBuf> {
    let mut pip = test_environment()?.command();
    pip.args(["-m", "pip", "wheel", "--no-deps", "--wheel-dir"]).arg(out);
    pip.arg(shell::root().join("clients/python")).env("SOURCE_DATE_EPOCH", commit_time()?);
    must(&mut pip, LIMIT)?;
    let wheel = out.join(format!("queen_client-{VERSION}-py3-none-any.whl"));
    ensure!(wheel.is_file(), "the version in pyproject.toml must be the product's, {VERSION}");
    Ok(wheel)
}

/// Packs and checks both wheels, and keeps neither.
pub(crate) fn run(program: &Path) -> Result<()> {
    let out = Scratch::new("wheels")?;
    let broker = pack_broker(program, &version_of(program)?, out.path())?;
    check(&broker, &pack_library(out.path())?)
}

/// Runs the README's example and a test with the fixture, in a new virtual environment outside
/// the checkout.
pub(super) fn check(broker: &Path, library: &Path) -> Result<()> {
    let scratch = Scratch::new("wheels")?;
    let project = scratch.path();
    let bin = project.join("venv/bin");
    must(Command::new("python3").args(["-m", "venv", "venv"]).current_dir(project), LIMIT)?;
    let mut pip = Command::new(bin.join("pip"));
    pip.args(["install", "--no-compile", "pytest"]).args([broker, library]).arg("--constraint");
    must(pip.arg(shell::root().join("clients/python/tests/requirements.txt")), LIMIT)?;

    // The environment is not activated, QUEEN_BIN is not set, and the path has no program.
    let python = || {
        let mut command = Command::new(bin.join("python"));
        command.current_dir(project).env_clear().env("PATH", project);
        command
    };
    fs::write(project.join("test_fixture.py"), FIXTURE_TEST)?;
    must(python().args(["-m", "pytest", "test_fixture.py"]), LIMIT)?;

    let readme = fs::read_to_string(shell::root().join("README.md"))?;
    let example = python_blocks(&readme).next().context("README.md has no Python example")?;
    fs::write(project.join("example.py"), example)?;
    let options = NodeOptions::below(project, &bin.join("queen"))?;
    let mut node = Node::launch_command(&options, options.command().arg("dev"))?;
    node.wait_serving()?;
    let output = must(python().arg("example.py").env("QUEEN_URL", options.url()), LIMIT)?;
    node.stop()?;
    ensure!(output == "acme: order 1\n", "the README's example printed:\n{output}");
    Ok(())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn the_platform_tag_follows_the_libraries_that_the_program_needs() {
        for (library, symbol_version, platform) in [
            ("libc.so.6", "GLIBC_2.9", "manylinux_2_28"),
            ("libc.so.6", "GLIBC_2.99", "manylinux_2_99"),
            ("libother.so.1", "OTHER_1", "linux"),
        ] {
            let scratch = Scratch::new("tag").unwrap();
            let dir = scratch.path();
            fs::write(dir.join("library.c"), "void f(void) {}").unwrap();
            fs::write(dir.join("program.c"), "void f(void); void _start(void) { f(); }").unwrap();
            fs::write(dir.join("versions"), format!("{symbol_version} {{ f; }};")).unwrap();
            for arguments in [
                &format!("-shared -Wl,-soname={library},--version-script=versions -o f library.c"),
                "-o program program.c f",
            ] {
                let mut cc = Command::new("cc");
                cc.current_dir(dir).arg("-nostdlib").args(arguments.split(' '));
                must(&mut cc, LIMIT).unwrap();
            }
            let architecture = std::env::consts::ARCH;
            assert_eq!(
                pack_broker(&dir.join("program"), "1.2.3", dir).unwrap(),
                dir.join(format!("queen_broker-1.2.3-py3-none-{platform}_{architecture}.whl"))
            );
        }
    }
}
