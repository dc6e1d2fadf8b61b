//! Whole clusters under faults, a few seeds of them; `cargo xtask simulate` runs as many as one likes.

use queen_sim::cluster::{Faults, Plan, Report, run, run_alone, run_linked, run_uneven};

fn plan(seed: u64) -> Plan {
    let (faults, dropped) = (Faults::Drawn, Vec::new());
    Plan { seed, seconds: 10, nodes: 3, faults, dropped, keeps_trace: false }
}

fn check(report: &Report) {
    let repeat = format!("cargo xtask simulate --seeds 1 --seed {}", report.seed);
    assert!(report.violations.is_empty(), "{repeat}\n{}", report.violations.join("\n"));
}

#[test]
fn three_nodes_elect_and_serve() {
    let report = run(&Plan { faults: Faults::None, ..plan(1) });
    check(&report);
    assert!(report.count("lead taken") >= 1);
    // Some are given up before there is a leader.
    assert!(report.pushes.1 * 100 >= report.pushes.0 * 95, "{report:?}");
    assert!(report.count("pushes") > 50, "{report:?}");
    assert!(report.count("acks") > 20, "{report:?}");
    assert!(report.count("transactions") > 20, "{report:?}");
}

/// Returns the trace.
fn check_repeats(run: fn(&Plan) -> Report, seed: u64, seconds: u64) -> String {
    let again =
        || run(&Plan { keeps_trace: true, seconds, ..plan(seed) }).trace.unwrap_or_default();
    let (one, two) = (again(), again());
    let differs = one.lines().zip(two.lines()).find(|(one, two)| one != two);
    assert_eq!((differs, one.len()), (None, two.len()));
    assert!(one.contains("everything is healed"));
    one
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let encrypted = check_repeats(run, 2, 5);
    assert!(encrypted.contains("has_key: true"));
    assert_ne!(encrypted, check_repeats(run, 7, 5));
}

#[test]
fn the_same_seed_gives_the_same_linked_trace() {
    check_repeats(run_linked, 4, 6);
}

#[test]
fn the_same_seed_gives_the_same_trace_on_lmdb() {
    check_repeats(run_alone, 2, 5);
}

#[test]
fn leases_survive_clock_steps_and_leaders_with_other_clocks() {
    let report = run(&Plan { seconds: 20, faults: Faults::Only("clock".to_owned()), ..plan(2) });
    check(&report);
    assert!(report.count("fault clock") >= 3, "{report:?}");
}

#[test]
fn five_nodes_lose_power_and_nothing_else() {
    let faults = Faults::Only("power".to_owned());
    let report = run(&Plan { nodes: 5, seconds: 20, faults, ..plan(3) });
    check(&report);
    assert!(report.count("lead taken") >= 2, "{report:?}");
}

/// A member that has staged a snapshot told the leader so, and answered the next append as if it lacked all of it.
#[test]
fn members_are_replaced_and_load_snapshots() {
    let report = run(&Plan { faults: Faults::Only("member".to_owned()), ..plan(10) });
    check(&report);
    assert!(report.count("snapshot loaded") >= 1, "{report:?}");
    assert!(report.count("membership changed") >= 3, "{report:?}");
}

/// A leader whose consensus had ended for that planned the same again at once, and no time passed any more.
#[test]
fn a_leader_whose_disk_is_full_ends() {
    let runs = [1, 5].map(|seed| {
        let report = run(&Plan { faults: Faults::Only("disk full".to_owned()), ..plan(seed) });
        check(&report);
        report.count("stopped by itself")
    });
    assert!(runs.iter().sum::<u64>() >= 1, "{runs:?}");
}

#[test]
fn a_sync_that_is_left_out_is_noticed() {
    let plan = |site: &str, seed| Plan {
        faults: Faults::Only("power all".to_owned()),
        dropped: vec![site.to_owned()],
        ..plan(seed)
    };
    for site in ["sync_data data/qlog/qN/rN.qlog #group", "sync_data data/raft/state.json.tmp"] {
        let is_noticed = (1..6).any(|seed| !run(&plan(site, seed)).violations.is_empty());
        assert!(is_noticed, "{site}");
    }
}

/// A cluster is demoted right after its promotion, when a lagging node of the other cluster may still
/// report itself as promoted.
#[test]
fn a_demoted_cluster_keeps_its_log_for_the_former_source() {
    let faults = Faults::Only("transfer".to_owned());
    let report = run_linked(&Plan { seconds: 15, faults, ..plan(2) });
    check(&report);
    assert!(report.count("quick failbacks") >= 1, "{report:?}");
}

#[test]
fn a_whole_node_on_lmdb_erases_on_a_nearly_full_volume() {
    let report = run_alone(&Plan { seconds: 3, ..plan(4) });
    check(&report);
    assert_eq!((report.count("volumes filled"), report.count("erasures")), (1, 1));
}

/// A new leader has reports from before the step of a clock, which must not end the stored doubt.
#[test]
fn a_doubted_clock_stays_doubted_across_an_election() {
    let report = run_uneven(&plan(98));
    assert!(report.violations.is_empty(), "{report:?}");
}
