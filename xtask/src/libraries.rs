//! `cargo xtask libraries`: tests of our Rust, TypeScript, Python and Go client libraries against real nodes.

mod bench;
pub(crate) mod go;
pub(crate) mod python;
pub(crate) mod rust;
pub(crate) mod scenarios;
mod team;
pub(crate) mod typescript;
pub(crate) mod upgrade;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Result, ensure};
use queen_conformance::cases;
use queen_conformance::driver::Library;

use crate::node;
use crate::test::Tally;
use scenarios::SCENARIOS;

/// Run the conformance suite against the client libraries, or measure their batching
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Test only this library
    #[arg(long, value_parser = ["rust", "typescript", "python", "go"])]
    library: Option<String>,
    /// Test the driver that this shell command starts, instead of ours
    #[arg(long, value_name = "COMMAND", conflicts_with = "library")]
    driver: Option<String>,
    /// Leave out the scenarios that run a load through failures
    #[arg(long, conflicts_with = "bench")]
    short: bool,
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
    let Args { library, driver, short, only, bench, binary } = args;
    let build = || if bench { node::build() } else { node::tested("queen") };
    let libraries = match driver {
        Some(line) => {
            let mut command = Command::new("sh");
            command.args(["-c", &format!(r#"exec {line} "$1""#), "driver"]);
            vec![Library { name: "driver", command }]
        }
        None => install(library.as_deref(), bench)?,
    };
    let binary = binary.map_or_else(build, Ok)?;
    if bench {
        return bench::run(&binary, &libraries);
    }
    let is_wanted = |name: &str| only.as_deref().is_none_or(|word| name.contains(word));
    let scenarios: Vec<_> = SCENARIOS.into_iter().filter(|it| !short && is_wanted(it.0)).collect();
    if cases::names().any(is_wanted) {
        let started = Instant::now();
        let passed = cases::run(&binary, &libraries, is_wanted)?;
        println!("{:<20} ok {:>9}", format!("{passed} cases"), crate::shell::seconds(started));
    } else {
        ensure!(!scenarios.is_empty(), "no scenario has such a name");
    }
    for (name, scenario) in scenarios {
        let started = Instant::now();
        scenarios::run(scenario, &binary, &libraries)?;
        println!("{name:<20} ok {:>9}", crate::shell::seconds(started));
    }
    Ok(())
}

pub(crate) fn install(only: Option<&str>, is_optimized: bool) -> Result<Vec<Library>> {
    let mut libraries = Vec::new();
    let rust = if is_optimized { rust::optimized_driver } else { rust::driver };
    let all: [(_, fn() -> _); 4] = [
        ("rust", rust),
        ("typescript", typescript::driver),
        ("python", python::driver),
        ("go", go::driver),
    ];
    for (_, drivers) in all.into_iter().filter(|(name, _)| only.is_none_or(|it| it == *name)) {
        libraries.extend(drivers()?.into_iter().map(|(name, command)| Library { name, command }));
    }
    Ok(libraries)
}

/// The drivers of all libraries, which are built once in a run.
pub(crate) fn installed() -> Result<Vec<Library>> {
    install(None, false)
}

pub(crate) fn conformance(binary: &Path) -> Result<Tally> {
    Ok(Tally { passed: cases::run(binary, &installed()?, |_| true)?, failed: 0 })
}

pub(crate) fn python_tests(binary: &Path) -> Result<Tally> {
    sum(python::tests(binary)?, python::package(binary))
}

pub(crate) fn typescript_tests(binary: &Path) -> Result<Tally> {
    sum(typescript::tests(binary)?, typescript::package(binary))
}

/// Builds the TypeScript library. Returns its archive.
pub(crate) fn built_typescript() -> Result<PathBuf> {
    Ok(typescript::built()?.1)
}

/// Lints and type-checks the libraries that clippy does not.
pub(crate) fn check() -> Result<()> {
    typescript::check()?;
    go::check()?;
    python::check()
}

fn sum(mut tally: Tally, other: Result<Tally>) -> Result<Tally> {
    tally.add(other?);
    Ok(tally)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;

    use super::*;

    #[test]
    fn every_rule_names_its_scenarios_and_every_scenario_has_a_rule() {
        let page = crate::shell::root().join("docs/internals/client-libraries.md");
        let page = fs::read_to_string(page).unwrap().replace("\n  ", " ");
        let mut named = BTreeSet::new();
        for rule in page.lines().filter(|line| line.starts_with("- **")) {
            let (_, names) = rule.rsplit_once(" *(").unwrap_or_else(|| panic!("{rule}"));
            named.extend(names.trim_end_matches(")*").split(", "));
        }
        let known = cases::names().chain(SCENARIOS.map(|(name, _)| name));
        assert_eq!(named, known.collect());
    }
}
