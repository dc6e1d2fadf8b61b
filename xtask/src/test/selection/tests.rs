//! The selection with the real subjects and checks, in a small repository.

use super::*;
use crate::baseline::LAST;
use crate::shell;
use crate::test::{CI_SUITES, Tally, checks};

const CRASHES: &str = "workspace tests, relayout (it)";
const QLOG: &str = "crates/qlog/qlog/src/lib.rs";
const CORE: [&str; 4] = ["sim (it), delivery", "simulations", "fixtures", "request budget"];

/// Its first commit is the base.
struct Repository(Scratch, Vec<Check>);

impl Repository {
    fn new() -> Self {
        let mut table = checks::table(false).unwrap();
        table.retain(|check| CI_SUITES.contains(&check.suite));
        let this = Self(Scratch::new("selection").unwrap(), table);
        this.write(
            subjects::FILE,
            &fs::read_to_string(shell::root().join(subjects::FILE)).unwrap(),
        );
        this.write(".gitignore", "/target");
        this.write(QLOG, "");
        this.sh("git init -q && git add . && git -c user.name=t -c user.email=t commit -qm t");
        this.sh("git rev-parse HEAD > .ci/passed");
        this
    }

    fn sh(&self, line: &str) {
        let status = Command::new("sh").args(["-c", line]).current_dir(self.0.path()).status();
        assert!(status.unwrap().success(), "{line}");
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.0.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn selection(&self, is_full: bool) -> Selection {
        Selection::new(self.0.path(), self.0.path().join("target"), is_full).unwrap()
    }

    /// The names of the checks that would run, without those that always do.
    fn selected(&self, is_full: bool) -> Vec<&str> {
        let selection = self.selection(is_full);
        let runs = |check: &&Check| match selection.decide(check).unwrap() {
            Decision::Run(reason) => reason != "it always runs",
            Decision::Skip(_) => false,
        };
        self.1.iter().filter(runs).map(|check| &*check.name).collect()
    }

    fn finish(&self, name: &str, has_passed: bool) {
        let check = self.1.iter().find(|check| check.name == name).unwrap();
        let outcome =
            Outcome { tally: Tally::one(has_passed), cpu_seconds: None, output: String::new() };
        self.selection(false).record(check, || Ok(outcome)).unwrap();
    }
}

#[test]
fn each_subject_selects_its_checks_and_no_unrelated_one() {
    let upgrade = format!("upgrade from {}", LAST.commit);
    let clients = ["conformance", "client test_consume"];
    #[rustfmt::skip]
    let cases: [(&str, &[&str], &[&str]); 16] = [
        ("crates/qlog/qlog/src/x.rs", &[CRASHES, "chaos", "qlog (it), long"], &["dashboard", "conformance"]),
        ("crates/node/broker/src/recover.rs", &[CRASHES, "chaos"], &["operator"]),
        ("crates/raft/raft/src/x.rs", &["chaos, three nodes", "procedures", &upgrade], &[CRASHES]),
        ("crates/planner/planner/src/x.rs", &clients, &[CRASHES, "upgrade", "chaos", "operator"]),
        ("crates/node/cycle/src/x.rs", &clients, &[CRASHES]),
        ("crates/http/http-state/src/x.rs", &clients, &[CRASHES]),
        ("crates/base/model/src/x.rs", &[&upgrade], &["upgrade from cf84d292"]),
        ("crates/kafka/kafka/src/x.rs", &["Kafka, one node", "Kafka, Java"], &["conformance"]),
        ("crates/dash/dash/page/x.js", &["dashboard, look", "scripts"], &["Kafka"]),
        ("crates/cli/cli/src/x.rs", &["procedures", "libraries, switchover"], &["chaos"]),
        ("crates/cli/setup/src/x.rs", &["long, commands", "tutorial"], &["chaos"]),
        ("clients/python/src/x.py", &["libraries, Python", "wheels"], &["libraries, Go"]),
        ("clients/typescript/src/x.ts", &["TypeScript", "conformance", "scripts"], &["wheels"]),
        ("clients/go/x.go", &["libraries, Go", "leader kill", "scripts"], &["wheels"]),
        ("docs/cluster.md", &["manual", "procedures", "examples"], &["chaos"]),
        ("operator/src/x.rs", &["operator, clippy"], &["chaos"]),
    ];
    let repository = Repository::new();
    assert_eq!(repository.selected(false), [""; 0], "each check needs a subject");
    for (path, wanted, unwanted) in cases {
        repository.write(path, "changed");
        let selected = repository.selected(false);
        let has = |word: &&str| selected.iter().any(|name| name.contains(word));
        assert!(wanted.iter().all(has) && !unwanted.iter().any(has), "{path}: {selected:?}");
        assert_eq!(CORE.map(|it| has(&it)), [path.starts_with("crates/"); 4], "{path}");
        fs::remove_file(repository.0.path().join(path)).unwrap();
    }
}

#[test]
fn a_file_without_a_subject_or_an_unknown_base_selects_everything() {
    for change in [
        "mkdir crates/workers && echo > crates/workers/lib.rs",
        "echo > Cargo.lock",
        "rm .ci/passed",
        "echo HEAD > .ci/passed",
        "printf %040d 1 > .ci/passed",
    ] {
        let repository = Repository::new();
        repository.sh(change);
        assert_eq!(repository.selected(false), repository.selected(true), "{change}");
    }
}

#[test]
fn a_deletion_a_rename_and_a_new_mode_are_changes() {
    for change in ["rm {}", "mv {} README.md", "chmod +x {}"] {
        let repository = Repository::new();
        repository.sh(&change.replace("{}", QLOG));
        assert!(repository.selected(false).contains(&CRASHES), "{change}");
    }
}

#[test]
fn a_pass_holds_until_the_subject_changes_or_the_cache_is_lost() {
    let repository = Repository::new();
    repository.write(QLOG, "changed");
    for change in ["echo > Cargo.lock", "echo > crates/qlog/qlog/x", "rm -r target"] {
        repository.finish(CRASHES, true);
        repository.sh("echo more >> README.md");
        assert!(!repository.selected(false).contains(&CRASHES));
        repository.sh(change);
        assert!(repository.selected(false).contains(&CRASHES), "{change}");
    }
}

#[test]
fn a_failed_check_runs_until_it_passes_although_the_base_has_passed() {
    let repository = Repository::new();
    repository.finish(CRASHES, true);
    repository.finish(CRASHES, false);
    assert_eq!(repository.selected(false), [CRASHES]);
    repository.finish(CRASHES, true);
    assert_eq!(repository.selected(false), [""; 0]);
}

#[test]
fn a_full_run_resumes_only_on_the_same_files() {
    let repository = Repository::new();
    let all = repository.selected(true);
    repository.finish(CRASHES, true);
    assert_eq!(repository.selected(true).len(), all.len() - 1);
    repository.write("README.md", "changed");
    assert_eq!(repository.selected(true), all);
    assert_eq!(repository.selection(true).advice(), None, "the change has no commit");
    repository.finish(CRASHES, true);
    repository.sh("rm README.md");
    assert_eq!(repository.selected(true).len(), all.len() - 1);
}

#[test]
fn only_a_mistake_in_the_subjects_is_an_error() {
    let saved = Subjects::parse("\u{feff}chaos: docs/ # note\r\n# note\r\n\tdata/\r\n").unwrap();
    saved.check(&shell::root()).unwrap();
    assert!(saved.of("chaos").unwrap().unwrap().contains("data/x"));
    for text in ["chaos crates/", "chaos: @x", "chaos: crates/gone", "chaos: +gone", "gone: docs/"]
    {
        assert!(Subjects::parse(text).and_then(|it| it.check(&shell::root())).is_err(), "{text}");
    }
}
