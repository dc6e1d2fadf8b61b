//! The table of all checks. An earlier row starts first, and a row needs only earlier ones.

use anyhow::Result;
use queen_faults::chaos::{self, ChaosOptions};
use queen_faults::volumes;

use super::schedule::Load::{self, Alone, Batch, Build, Deadlines};
use super::{Run, Tally, long, workspace};
use crate::baseline::{self, LAST, RELEASES};
use crate::clients::{self, ClientsOptions};
use crate::dashboard::{self, Browser};
use crate::device::FileSystem;
use crate::python::Python;
use crate::{
    api, bench, ci, cross, decode, demo, deny, dist, docs, examples, faults, fixtures, fuzz,
    generated, healthcheck, kafka, libraries, monitoring, node, operator, outbox, panics,
    procedures, readme, restart, schema, scripts, shell, sim, standby, suite, tidy, tutorial,
};
use Suite::{Budget, Extended, Faults, Lints, SetUp, Slow, Standard};

/// The flags of `cargo xtask test` select checks by this.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Suite {
    /// Runs if a selected check needs it, and does not count as a test.
    #[value(skip)]
    SetUp,
    Lints,
    /// Needs only Rust, a C compiler and Python, and passes without optimization.
    Standard,
    Extended,
    Budget,
    Faults,
    Slow,
}

type Body = Box<dyn Fn(&Run) -> Result<Tally> + Sync>;

pub(super) struct Check {
    pub(super) suite: Suite,
    pub(super) name: String,
    pub(super) load: Load,
    /// The names of the checks that must have passed.
    pub(super) needs: Vec<String>,
    pub(super) body: Body,
}

impl Check {
    pub(super) fn new<T: Into<Tally>>(
        suite: Suite,
        name: &str,
        load: Load,
        needs: &[&str],
        body: impl Fn(&Run) -> Result<T> + Sync + 'static,
    ) -> Self {
        let needs = needs.iter().map(ToString::to_string).collect();
        let body = Box::new(move |run: &Run| body(run).map(Into::into));
        Self { suite, name: name.to_owned(), load, needs, body }
    }
}

const PYTHON: &str = "install Python packages";
const BROWSER: &str = "install the browser";
const JAVA: &str = "install Java";
const TOOLS: &str = "install curl and openssl";
const ROOT: &str = "find root, FUSE and loop devices";
const NETWORK: &str = "install ip, iptables and strace";
const BROKER: &str = "build the broker";
const PROGRAMS: &str = "build the simulators and drivers";
const LIBRARIES: &str = "build the libraries";
const TESTS: &str = "build the standard tests";
const MORE_TESTS: &str = "build the extended tests";

/// The weights come from the CPU and wall times that a run prints.
#[rustfmt::skip]
#[expect(clippy::too_many_lines, reason = "one table")]
pub(super) fn table(is_slow: bool) -> Result<Vec<Check>> {
    let mut rows = Vec::new();
    macro_rules! row {
        ($suite:expr, $name:expr, $load:expr, $needs:expr, $body:expr) => {
            rows.push(Check::new($suite, &$name, $load, &$needs, $body))
        };
    }
    let python = Python::set_up;

    row!(Lints, "format", Build, [], |_| ci::format());
    row!(Lints, "tidy", Build, [], |_| tidy::check());
    row!(Lints, "scripts", Deadlines(100), [], |_| scripts::check());
    row!(Lints, "workflows", Deadlines(20), [], |_| ci::workflows());
    row!(Lints, "licenses and sources", Build, [], |_| deny::licenses_and_sources());
    row!(Lints, "clippy", Build, [], |run| ci::clippy(&run.profile));

    row!(SetUp, PYTHON, Deadlines(50), [], move |_| python()?.client_tests().map(drop));
    row!(SetUp, BROWSER, Deadlines(50), [PYTHON], |_| Browser::set_up(false).map(drop));
    row!(SetUp, JAVA, Deadlines(20), [], |_| shell::need(&[("javac", "default-jdk-headless"), ("mvn", "maven")]));
    row!(SetUp, TOOLS, Deadlines(20), [], |_| shell::need(&[("curl", "curl"), ("openssl", "openssl")]));
    row!(SetUp, ROOT, Deadlines(20), [], |_| shell::need_devices());
    row!(SetUp, NETWORK, Deadlines(20), [], |_| faults::need_cluster_tools());
    row!(SetUp, BROKER, Build, [], Run::build_broker);
    row!(SetUp, PROGRAMS, Build, [], |_| node::build_tools());
    row!(SetUp, LIBRARIES, Deadlines(100), [PROGRAMS], |_| libraries::installed().map(drop));
    row!(SetUp, TESTS, Build, [], |run| workspace::build(run, Standard));
    row!(SetUp, MORE_TESTS, Build, [], |run| workspace::build(run, Extended));

    for target in workspace::targets()? {
        let (suite, built) = if target.is_in(&workspace::EXTENDED) { (Extended, MORE_TESTS) } else { (Standard, TESTS) };
        let load = if target.is_in(&["sim", "sim-node", "relayout"]) { Batch(200) } else { Deadlines(80) };
        for (part, filters) in long::parts(&target.label) {
            let (name, target) = (format!("workspace tests, {}{part}", target.label), target.clone());
            if part.starts_with(", slow") {
                row!(Slow, name, Alone, [built, TOOLS], move |run| target.test(run, &filters));
            } else if part.starts_with(", long") {
                row!(Extended, name, Deadlines(90), [TESTS, TOOLS], move |run| target.test(run, &filters));
            } else {
                row!(suite, name, load, [built], move |run| target.test(run, &filters));
            }
        }
    }

    let old = |run: &Run, release| {
        let quick = if release == LAST && !run.is_given { node::CHECKED } else { "dev" };
        baseline::binary_in(release, if run.is_slow && !run.is_given { "release" } else { quick }, None)
    };
    for release in RELEASES.into_iter().rev() {
        let built = format!("build {}", release.commit);
        // Each release takes several minutes to build, so CI has only the previous one.
        let (suite, way) = if release == LAST { (Faults, "rolling") } else { (Slow, "full-stop") };
        row!(SetUp, built, Build, [], move |run| old(run, release).map(drop));
        row!(suite, format!("{way} upgrade from {}", release.commit), Deadlines(100), [BROKER, &built],
            move |run| chaos::upgrade::run(release.way(), &old(run, release)?, &run.binary, run.seed));
        if release == LAST {
            row!(Extended, "libraries, service of the last release", Deadlines(60), [BROKER, LIBRARIES, &built],
                move |run| libraries::upgrade::run(&old(run, release)?, &run.binary));
            row!(Extended, "libraries, busy service of the last release", Deadlines(90), [BROKER, LIBRARIES, &built],
                move |run| libraries::upgrade::run_busy(&old(run, release)?, &run.binary));
        }
        if release.commit == volumes::FILLING_RELEASE {
            row!(Slow, format!("small volumes, left by {}", release.commit), Deadlines(80), [BROKER, ROOT, &built],
                move |run| Ok(volumes::run_takeovers(&run.binary, &old(run, release)?, "")));
        }
    }
    row!(Slow, "small volumes", Deadlines(80), [BROKER, ROOT], |run| Ok(volumes::run(&run.binary, [run.seed], "")));
    let (one, three) = if is_slow { (120, 180) } else { (30, 60) };
    let options = |run: &Run, seconds| ChaosOptions { seconds, seed: run.seed, ..ChaosOptions::default() };
    row!(Slow, "cache flushes", Deadlines(60), [BROKER, ROOT], |run| faults::run_flush(&run.binary));
    row!(Faults, "wrong clocks", Deadlines(30), [BROKER], |run| faults::run_clocks(&run.binary));
    row!(Faults, "chaos", Deadlines(80), [BROKER, ROOT], move |run| chaos::run(&run.binary, &options(run, one)));
    row!(Faults, "chaos, three nodes", Deadlines(90), [BROKER, ROOT, NETWORK], move |run| {
        chaos::run(&run.binary, &ChaosOptions { nodes: 3, file_system: FileSystem::Xfs, ..options(run, three) })
    });
    row!(Slow, "crash enumeration", Batch(200), [], |run| sim::crashes(run.seed));
    row!(Extended, "simulations", Batch(200), [PROGRAMS], |run| sim::simulations(sim::COMMON, run.seed));
    row!(Slow, "simulations, full volumes and standbys", Batch(200), [PROGRAMS], |run| sim::simulations(sim::SPECIAL, run.seed));
    // The core thread's periodic wakeups add a few instructions to a slow run.
    row!(Budget, "request budget", Alone, [PROGRAMS], |_| bench::budget(Vec::new()));

    row!(Extended, "libraries, conformance", Deadlines(150), [BROKER, LIBRARIES], |run| libraries::conformance(&run.binary));
    row!(Extended, "libraries, Python", Deadlines(60), [BROKER, LIBRARIES], |run| libraries::python_tests(&run.binary));
    row!(Extended, "libraries, TypeScript", Deadlines(100), [BROKER, LIBRARIES], |run| libraries::typescript_tests(&run.binary));
    row!(Extended, "libraries, Go", Deadlines(100), [BROKER, LIBRARIES], |run| libraries::go::tests(&run.binary));
    row!(Slow, "Celery, transport", Deadlines(50), [BROKER, TOOLS], |run| libraries::python::celery(&run.binary, ""));
    for (name, scenario) in libraries::scenarios::SCENARIOS {
        let suite = if name == "rolling restart" { Slow } else { Extended };
        row!(suite, format!("libraries, {name}"), Deadlines(90), [BROKER, LIBRARIES],
            move |run| libraries::scenarios::run(scenario, &run.binary, &libraries::installed()?));
    }
    if is_slow {
        row!(Slow, "Kafka, all clients", Deadlines(100), [BROKER, JAVA], |run| kafka::run(&run.binary, kafka::Tier::Slow));
    } else {
        row!(Extended, "Kafka, one node", Deadlines(40), [BROKER], |run| kafka::run(&run.binary, kafka::Tier::Standard));
        row!(Extended, "Kafka, Java and clusters", Deadlines(60), [BROKER, JAVA], |run| kafka::run(&run.binary, kafka::Tier::Extended));

    }
    for file in dashboard::ALONE {
        let suite = if file == dashboard::FINDINGS { Slow } else { Extended };
        row!(suite, format!("dashboard, {file}"), Deadlines(110), [BROKER, BROWSER],
            move |run| Browser::set_up(is_slow)?.alone(&run.binary, file));
    }
    row!(Extended, "procedures", Deadlines(30), [BROKER, TOOLS], |run| procedures::run(&run.binary));
    row!(Slow, "rolling restart", Deadlines(100), [BROKER, PYTHON], move |run| restart::run(&run.binary, &python()?, 1, 1));
    row!(Extended, "switchover", Deadlines(60), [BROKER, PYTHON], move |run| standby::switchover(&run.binary, &python()?));
    row!(Extended, "examples", Deadlines(30), [BROKER, PYTHON, LIBRARIES], move |run| examples::run(&run.binary, &python()?));
    row!(Extended, "tutorial", Deadlines(20), [BROKER], |run| tutorial::run("tutorial", &run.binary, None));
    row!(Extended, "webhook guide", Deadlines(20), [BROKER], |run| tutorial::run("webhooks", &run.binary, None));
    row!(Extended, "README", Deadlines(20), [BROKER, TOOLS], |run| readme::run(&run.binary));
    row!(Extended, "wheels", Deadlines(90), [BROKER], |run| dist::wheels::run(&run.binary));
    row!(Extended, "health check of the image", Deadlines(20), [BROKER, TOOLS], |run| healthcheck::run(&run.binary));
    row!(Slow, "client, through a follower", Deadlines(60), [BROKER, PYTHON], |run| suite::Suite::new(&run.binary)?.followed());

    row!(Standard, "demo", Deadlines(80), [BROKER, PYTHON], move |run| demo::run(&run.binary, &python()?, (!is_slow).then_some(3000)));
    row!(Extended, "fixtures of the releases", Deadlines(40), [BROKER], |run| Ok(fixtures::run(&run.binary)));
    row!(Standard, "generated documents", Deadlines(40), [BROKER], |run| tidy::check_generated(&run.binary));
    for file in suite::single_runs() {
        let suite = if file.forms { Slow } else if file.is_basic() { Standard } else { Extended };
        row!(suite, file.name(), Deadlines(40), [BROKER, PYTHON], move |run| suite::Suite::new(&run.binary)?.alone(&file));
    }
    for (name, setting, value) in decode::LAYOUTS {
        row!(Standard, format!("decoder, {name}"), Deadlines(80), [BROKER, PYTHON],
            move |run| decode::run(&run.binary, &python()?, setting, value));
    }

    row!(Standard, "documentation examples", Build, [TESTS], workspace::examples);
    row!(Standard, "panics", Build, [], move |run| panics::run(if is_slow { "dist" } else { &run.profile }));
    row!(Slow, "rustdoc", Build, [], |run| ci::rustdoc(&run.profile));
    row!(Slow, "operator, unit tests", Build, [], |_| operator::unit_tests());
    row!(Lints, "operator, clippy", Build, [], |_| ci::operator_clippy());
    let extent = if is_slow { docs::Extent::WithReferences } else { docs::Extent::Manual };
    row!(Extended, "manual", Build, [], move |_| docs::check(extent));

    row!(Slow, "standard suite, unoptimized", Alone, [], |_| super::test(super::Args::default()));
    row!(Slow, "fuzz", Alone, [], |_| fuzz::run());
    row!(Slow, "client, a restart between files", Alone, [BROKER, PYTHON], |run| suite::Suite::new(&run.binary)?.restarting());
    for (name, files) in suite::slow_follower_runs() {
        row!(Slow, format!("client, follower, {name}"), Alone, [BROKER, PYTHON],
            move |run| suite::Suite::new(&run.binary)?.following(&files));
    }
    row!(Slow, "dashboard, cluster", Alone, [BROKER, BROWSER], |run| Browser::set_up(true)?.cluster(&run.binary));
    row!(Slow, "dashboard, standby", Alone, [BROKER, BROWSER], |run| Browser::set_up(true)?.standby(&run.binary));
    row!(Slow, "libraries, Go package", Alone, [BROKER, PYTHON], move |run| libraries::go::package(&run.binary, &python()?));
    row!(Slow, "libraries, Python 3.13", Alone, [BROKER], |run| libraries::python::on_newer_python(&run.binary));
    row!(Slow, "libraries, Rust package", Alone, [BROKER], |run| libraries::rust::package(&run.binary));
    row!(Slow, "libraries, Node.js tools", Alone, [BROKER], |run| libraries::typescript::tools(&run.binary));
    row!(Slow, "public items", Alone, [], |_| api::run());
    row!(Slow, "other platforms", Alone, [], |_| cross::check_platforms());
    row!(Slow, "monitoring", Alone, [BROKER], |run| monitoring::run(&run.binary));
    row!(Slow, "operator", Alone, [BROKER], |run| operator::run(&run.binary, 1));
    row!(Slow, "small volumes, cluster", Alone, [BROKER, ROOT], |run| faults::run_cluster_volumes(&run.binary, ""));
    row!(Slow, "deployment", Alone, [BROKER, ROOT], |run| crate::deploy::run(&run.binary, "", None));
    row!(Slow, "outbox", Alone, [BROKER], |run| outbox::run(&run.binary));
    row!(Slow, "Celery, faults", Alone, [BROKER], |run| libraries::python::celery(&run.binary, "faults.py"));
    row!(Slow, "Celery, random settings", Alone, [BROKER], |run| {
        let mut python = libraries::python::environment("celery-requirements.txt", "celery-venv")?.command();
        python.env("REDIS_BIN", bench::redis()?).env("CELERY_TEST_SEED", run.seed.to_string());
        libraries::python::pytest(&mut python, &["celery_tests/random_settings.py"], &run.binary)
    });
    row!(Slow, "Celery, upstream", Alone, [BROKER], |run| libraries::python::celery(&run.binary, "upstream.py"));
    row!(Slow, "Celery, Django", Alone, [BROKER], |run| libraries::python::celery_with("django", &run.binary, "flights.py"));
    row!(Slow, "Celery, Airflow", Alone, [BROKER], |run| libraries::python::celery_with("airflow", &run.binary, "on_airflow.py"));
    for version in ["5.5", "5.6"] {
        row!(Slow, format!("Celery, version {version}"), Alone, [BROKER, TOOLS],
            move |run| libraries::python::celery_with(&format!("celery-{version}"), &run.binary, ""));
    }
    row!(Slow, "generated clients", Alone, [BROKER, JAVA], |run| generated::run(&run.binary));
    row!(Slow, "generated calls", Alone, [BROKER], |run| schema::run(&run.binary, 60));
    row!(Slow, "clients, killed leaders", Alone, [BROKER, PYTHON], move |run| {
        clients::run(&run.binary, &python()?, &ClientsOptions { seconds: 60, every: 15, seed: run.seed })
    });
    Ok(rows)
}

/// The wanted checks and all that they need, in the table's order.
pub(super) fn select(table: Vec<Check>, is_wanted: impl Fn(&Check) -> bool) -> Vec<Check> {
    let mut selected: Vec<Check> = Vec::new();
    for check in table.into_iter().rev() {
        if is_wanted(&check) || selected.iter().any(|later| later.needs.contains(&check.name)) {
            selected.insert(0, check);
        }
    }
    selected
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::test::CI_SUITES;

    #[test]
    fn names_are_unique_and_needs_come_first() {
        for is_slow in [false, true] {
            let mut earlier = BTreeSet::new();
            for Check { name, needs, .. } in table(is_slow).unwrap() {
                assert!(needs.iter().all(|need| earlier.contains(need)), "{name}");
                assert!(earlier.insert(name.clone()), "{name}");
            }
        }
    }

    #[test]
    fn ci_builds_only_the_previous_release() {
        let selected = select(table(false).unwrap(), |check| CI_SUITES.contains(&check.suite));
        let is_built = |release: &baseline::Release| {
            selected.iter().any(|check| check.name == format!("build {}", release.commit))
        };
        assert_eq!(RELEASES.into_iter().filter(is_built).collect::<Vec<_>>(), [LAST]);
    }

    #[test]
    fn the_standard_suite_needs_only_python_and_its_own_builds() {
        let selected = select(table(false).unwrap(), |check| check.suite == Standard);
        let others = selected.iter().filter(|check| check.suite != Standard);
        assert_eq!(others.map(|check| &check.name).collect::<Vec<_>>(), [PYTHON, BROKER, TESTS]);
    }
}
