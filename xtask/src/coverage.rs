//! `cargo xtask coverage`: the functions of the node's crates that no simulator runs.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::shell::{self, Scratch};

const LIMIT: Duration = Duration::from_hours(1);
const CRATES: [&str; 4] = ["service", "broker", "cycle", "reclaim"];
const RUNS: [(&str, &str); 6] = [
    ("simulate", "--seeds 12 --seconds 30"),
    ("simulate", "--linked --seeds 4 --seconds 15"),
    ("simulate", "--alone --seeds 12 --seconds 15"),
    ("simulate", "--single 5 --seeds 2"),
    ("crash", "--variant plain --images 1000"),
    ("age", "--days 25"),
];

/// Prints the functions that never ran, and the sums for each crate.
pub(crate) fn coverage() -> Result<()> {
    let (tools, programs, scratch) = (llvm_tools()?, build()?, Scratch::new("coverage")?);
    for (program, arguments) in RUNS {
        let mut run = Command::new(programs.join(program));
        run.args(arguments.split(' ')).env("LLVM_PROFILE_FILE", scratch.path().join("%p.profraw"));
        shell::must(&mut run, LIMIT)?;
    }
    let profiles = fs::read_dir(scratch.path())?.map(|entry| Ok(entry?.path()));
    let (profiles, merged) = (profiles.collect::<Result<Vec<_>>>()?, scratch.path().join("all"));
    let mut merge = Command::new(tools.join("llvm-profdata"));
    shell::must(merge.args(["merge", "-o"]).arg(&merged).args(profiles), LIMIT)?;
    let mut export = Command::new(tools.join("llvm-cov"));
    export.args(["export", "--format=lcov", "--instr-profile"]).arg(merged);
    for program in ["simulate", "crash", "age"] {
        export.arg("--object").arg(programs.join(program));
    }
    report(&calls(&shell::must(&mut export, LIMIT)?))
}

/// The directory of the toolchain's LLVM programs, which read its profiles.
fn llvm_tools() -> Result<PathBuf> {
    shell::must(Command::new("rustup").args(["component", "add", "llvm-tools"]), LIMIT)?;
    let libraries = shell::must(Command::new("rustc").args(["--print", "target-libdir"]), LIMIT)?;
    Ok(Path::new(libraries.trim()).with_file_name("bin"))
}

/// Instruments only these crates, so that the others need not be compiled again.
fn build() -> Result<PathBuf> {
    let mut cargo = shell::cargo();
    cargo.env("RUSTC_BOOTSTRAP", "1").args(["build", "-Zprofile-rustflags", "-p", "queen-sim"]);
    cargo.arg("--profile=checked");
    for name in CRATES.into_iter().chain(["sim", "sim-node"]) {
        let flags =
            format!(r#"profile.checked.package.queen-{name}.rustflags=["-Cinstrument-coverage"]"#);
        cargo.args(["--config", &flags]);
    }
    ensure!(cargo.status().context("cannot run cargo")?.success(), "the build failed");
    Ok(shell::target()?.join("checked"))
}

/// Whether any instance of a function has run, by its file and first line.
fn calls(lcov: &str) -> BTreeMap<(&str, usize), bool> {
    let (mut file, mut lines, mut calls) = ("", BTreeMap::new(), BTreeMap::new());
    for (kind, rest) in lcov.lines().filter_map(|line| line.split_once(':')) {
        match (kind, rest.split_once(',')) {
            ("SF", _) => file = rest,
            ("FN", Some((line, name))) => {
                lines.extend(line.parse().map(|line: usize| (name, line)));
            }
            ("FNDA", Some((count, name))) => {
                let Some(line) = lines.get(name) else { continue };
                *calls.entry((file, *line)).or_default() |= count != "0";
            }
            _ => {}
        }
    }
    calls
}

fn report(calls: &BTreeMap<(&str, usize), bool>) -> Result<()> {
    let mut sums = Vec::new();
    for name in CRATES {
        let (root, mut all, mut ran) = (shell::root().join("crates/node"), 0, 0);
        for ((file, line), has_run) in calls {
            let path = Path::new(file).strip_prefix(&root).ok();
            let Some(path) = path.filter(|path| path.starts_with(name)) else { continue };
            let source = fs::read_to_string(file)?;
            let text = source.lines().nth(line - 1).unwrap_or_default();
            // The others are closures and the bodies of async functions.
            let Some((_, signature)) = text.split_once("fn ") else { continue };
            (all, ran) = (all + 1, ran + u32::from(*has_run));
            if !has_run {
                let function = signature.split(['(', '<']).next().unwrap_or_default();
                println!("{}:{line} {function}", path.display());
            }
        }
        ensure!(ran > 0, "the profile has no function of {name}");
        sums.push(format!("{name}: {ran} of {all} functions ran"));
    }
    println!("{}", sums.join("\n"));
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_function_has_run_if_one_of_its_instances_has() {
        let lcov = "SF:/a.rs\nFN:3,f1\nFN:3,f2\nFN:9,g\nFNDA:0,f1\nFNDA:2,f2\nFNDA:0,g\nDA:3,2\n";
        assert_eq!(super::calls(lcov), [(("/a.rs", 3), true), (("/a.rs", 9), false)].into());
    }
}
