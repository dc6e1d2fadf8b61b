//! `cargo xtask libraries`: tests of our Rust, TypeScript and Python client libraries against real nodes.

mod bench;
mod driver;
mod proxy;
pub(crate) mod python;
mod rust;
mod scenarios;
mod team;
mod typescript;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Result, ensure};

use crate::node;
use crate::test::{Lane, Parts, Tally};
use driver::Library;
use scenarios::SCENARIOS;

const PART: &str = "libraries";

/// Run the failure scenarios against the client libraries, or measure their batching
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Test only this library
    #[arg(long, value_parser = ["rust", "typescript", "python"])]
    library: Option<String>,
    /// Run only the scenarios whose name contains WORD
    #[arg(long, value_name = "WORD")]
    only: Option<String>,
    /// Compare each library's pushes with and without batching
    #[arg(long, conflicts_with = "only")]
    bench: bool,
    /// Test this broker binary instead of building one
    #[arg(long, value_name = "PATH", value_parser = crate::shell::existing_path)]
    binary: Option<PathBuf>,
}

/// The command.
pub(crate) fn libraries(args: Args) -> Result<()> {
    let Args { library, only, bench, binary } = args;
    let build = || if bench { node::build() } else { node::tested("queen") };
    let (binary, libraries) = (binary.map_or_else(build, Ok)?, install(library.as_deref(), bench)?);
    if bench {
        return bench::run(&binary, &libraries);
    }
    let is_wanted = |name: &str| only.as_deref().is_none_or(|word| name.contains(word));
    ensure!(SCENARIOS.iter().any(|(name, _)| is_wanted(name)), "no scenario has such a name");
    for (name, scenario) in SCENARIOS.into_iter().filter(|(name, _)| is_wanted(name)) {
        let started = Instant::now();
        scenarios::run(scenario, &binary, &libraries)?;
        println!("{name:<20} ok {:>9}", crate::shell::seconds(started));
    }
    Ok(())
}

fn install(only: Option<&str>, is_optimized: bool) -> Result<Vec<Library>> {
    let mut libraries = Vec::new();
    let rust = if is_optimized { rust::optimized_driver } else { rust::driver };
    let all: [(_, fn() -> _); 3] =
        [("rust", rust), ("typescript", typescript::driver), ("python", python::driver)];
    for (_, drivers) in all.into_iter().filter(|(name, _)| only.is_none_or(|it| it == *name)) {
        libraries.extend(drivers()?.into_iter().map(|(name, command)| Library { name, command }));
    }
    Ok(libraries)
}

/// Adds the scenarios, and the tests and packages of the libraries that need no compiler.
pub(crate) fn parts<'env>(parts: Parts<'_, 'env>, binary: &'env Path) {
    if !parts.schedule().wants_below(PART) {
        return;
    }
    parts.task(Lane::Background, move || match install(None, false) {
        Err(error) => parts.schedule().record(PART, Instant::now(), Err(error)),
        Ok(libraries) => {
            let libraries = Arc::new(libraries);
            for (name, scenario) in SCENARIOS {
                let libraries = libraries.clone();
                parts.add(Lane::Waiting, format!("{PART}, {name}"), move || {
                    scenarios::run(scenario, binary, &libraries)
                });
            }
            parts.add(Lane::Waiting, format!("{PART}, TypeScript"), move || {
                sum(typescript::tests(binary)?, typescript::package(binary))
            });
            parts.add(Lane::Waiting, format!("{PART}, Python"), move || {
                sum(python::tests(binary)?, python::package(binary))
            });
        }
    });
}

/// Adds the Rust package, which a new project compiles from cold, and the libraries inside other tools.
pub(crate) fn slow_parts<'env>(parts: Parts<'_, 'env>, binary: &'env Path) {
    parts.add(Lane::Serial, format!("{PART}, Rust package"), move || rust::package(binary));
    parts.add(Lane::Serial, format!("{PART}, Node.js tools"), move || typescript::tools(binary));
}

/// Builds the TypeScript library. Returns its archive.
pub(crate) fn built_typescript() -> Result<PathBuf> {
    Ok(typescript::built()?.1)
}

/// Lints and type-checks the libraries that clippy does not.
pub(crate) fn check() -> Result<()> {
    typescript::check()?;
    python::check()
}

fn sum(mut tally: Tally, other: Result<Tally>) -> Result<Tally> {
    tally.add(other?);
    Ok(tally)
}
