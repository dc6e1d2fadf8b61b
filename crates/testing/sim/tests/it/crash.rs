//! A small slice of the exploration, and tests of the tests: the trace repeats, the oracle rejects, sites are caught.
//!
//! `cargo xtask crash` opens far more images; this only has to notice when one of the parts stops working.

use bytes::Bytes;
use queen_io::sim::Choice;
use queen_sim::crash::{Depth, Exploration, Figures, parse_choice};
use queen_sim::faults;
use queen_sim::sites;
use queen_sim::variant::{VARIANTS, Variant};
use queen_sim_node::history::{History, What};
use queen_sim_node::oracle::{Bounds, open_and_check};

fn exploration(variant: Variant, depth: Depth) -> Exploration<'static> {
    Exploration { variant, seed: 1, depth, dropped: &[], repeating: false, violations_max: 1 }
}

/// Distinct images that the sample must open in each layout, and in all of them; `docs/testing.md` states both.
const IMAGES_MIN: usize = 150;
const TOTAL_MIN: usize = 4000;

#[test]
fn a_sample_of_the_power_cuts_in_every_layout_leaves_nothing_wrong() {
    let mut total = Figures::default();
    for (number, variant) in (0..).zip(Variant::all()) {
        // The longer a run, the fewer of its images are opened.
        let look = match variant.name {
            "node" => 2,
            "overlap" | "lmdb" | "zeros" => 6,
            _ => 20,
        };
        let depth = Depth { look, slice: (number, 50), reopen: 4, recovery: 120, second: 120 };
        let figures = exploration(variant, depth).explore();
        let (name, opened) = (variant.name, figures.distinct.len());
        println!("{name}: {opened} distinct images opened");
        assert_eq!(figures.violations, Vec::<String>::new());
        assert!(opened >= IMAGES_MIN, "{name}: {opened}");
        total.merge(figures);
    }
    assert!(total.distinct.len() >= TOTAL_MIN, "{}", total.distinct.len());
    assert!(total.recovery > 0 && total.second > 0 && total.reopened > 0);
}

#[test]
fn a_sample_of_the_failing_calls_loses_nothing() {
    let variants = Variant::all().filter(Variant::takes_faults);
    for (first, variant) in (7..400).step_by(80).cycle().zip(variants) {
        let figures = faults::explore(variant, 1, &[], (first, 400), 1);
        assert_eq!(figures.violations, Vec::<String>::new());
        assert!(figures.fault_runs >= 4, "{}", variant.name);
    }
}

#[test]
fn one_seed_is_one_trace() {
    for name in ["plain", "grouped", "lmdb", "node"] {
        let variant = Variant::named(name).unwrap();
        let trace = |seed| {
            let (disk, run) = variant.run(seed, &|_| {}).unwrap();
            let cuts: Vec<u128> = (0..disk.calls())
                .step_by(20)
                .map(|call| disk.crash(call, &Choice::AllKept).fingerprint())
                .collect();
            (disk.calls(), cuts, run.history.digests)
        };
        assert_eq!(trace(3), trace(3));
        assert_ne!(trace(3).1, trace(4).1);
    }
}

/// The history must be refused after each of these changes, at the end of the run.
#[test]
fn the_oracle_rejects_a_tampered_history() {
    let variant = Variant::named("shards").unwrap();
    let (disk, run) = variant.run(1, &|_| {}).unwrap();
    let verdict = |tamper: &dyn Fn(&mut History)| {
        let mut history = run.history.clone();
        tamper(&mut history);
        let image = disk.crash_now(&Choice::AllLost);
        let bounds = Bounds::at(disk.calls());
        open_and_check(&image, &variant.setup, &history, bounds).err().unwrap_or_default()
    };
    let last = run.history.answered.last().unwrap().1;
    assert_eq!(run.stopped, None);
    let removed = |what: &What| matches!(what, What::Starts(..));
    assert!(run.history.facts.iter().any(|fact| removed(&fact.what) && fact.until.is_none()));
    assert!(run.history.facts.iter().any(|fact| removed(&fact.what) && fact.until.is_some()));
    assert_eq!(verdict(&|_| {}), "");
    let rejects = |rule: &str, tamper: &dyn Fn(&mut History)| {
        let found = verdict(tamper);
        assert!(found.starts_with(rule), "{rule} was due: {found:?}");
    };
    rejects("O2", &|history| history.answered.push((disk.calls(), last + 1)));
    rejects("O2", &|history| history.sent.retain(|(_, index)| *index < last));
    rejects("O3", &|history| history.digests.get_mut(&last).unwrap()[0] ^= 1);
    rejects("O3", &|history| history.digests.retain(|index, _| *index < last));
    rejects("O6", &|history| history.durable.push((disk.calls(), last)));
    let live =
        |part: &queen_sim_node::history::Part| part.until.is_none() && part.messages.len() > 2;
    rejects("O4", &|history| {
        let part = history.parts.values_mut().find(|part| live(part)).unwrap();
        part.messages[1].payload.push(0);
    });
    rejects("O4", &|history| {
        let part = history.parts.values_mut().find(|part| live(part)).unwrap();
        part.messages.swap(0, 1);
    });
    rejects("O4", &|history| {
        let part = history.parts.values_mut().find(|part| live(part)).unwrap();
        part.messages.pop();
    });
    rejects("O4", &|history| {
        let part = history.parts.values_mut().find(|part| live(part)).unwrap();
        let again = part.messages[0].clone();
        part.messages.push(again);
    });
    for fact in 0..run.history.facts.len() {
        if run.history.facts[fact].until.is_some() {
            continue;
        }
        rejects("O5", &|history| match &mut history.facts[fact].what {
            What::Options(_, options) => options.lease_time += 1,
            What::NoQueue(name) => "orders".clone_into(name),
            What::Committed(_, at) => *at += 1_000,
            What::Leased(_, lease) => lease.0[3] ^= 1,
            What::Dead(_, offset, _) => *offset += 1_000,
            What::NoCursor(place) => "g1".clone_into(&mut place.group),
            What::Starts(_, _, start) => *start += 1_000,
            What::Key(_, row) => *row = Some((Bytes::from_static(b"no"), 1_000)),
        });
    }
}

#[test]
fn sync_sites_left_out_are_caught() {
    for site in [
        "sync_data data/qlog/qN/rN.qlog #group",
        "sync_dir data/qlog/qN",
        "sync_data data/store/image.tmp #checkpoint",
        "sync_dir data/store #checkpoint",
    ] {
        let verdict = sites::catch(site, 1);
        assert!(verdict.violation.is_some(), "{site} after {} images", verdict.looked);
    }
}

#[test]
fn choices_read_back() {
    for choice in [
        Choice::AllLost,
        Choice::NamesKept,
        Choice::Torn(17),
        Choice::Scattered(u64::MAX),
        Choice::NameLost(3),
    ] {
        assert_eq!(parse_choice(&format!("{choice:?}")), Some(choice));
    }
    assert_eq!(parse_choice("Torn(x)"), None);
}

/// The script reaches every way in which space is given back.
#[test]
fn the_script_reclaims() {
    for variant in VARIANTS.into_iter().filter(|variant| !variant.grouped) {
        let (_, run) = variant.run(1, &|_| {}).unwrap();
        assert_eq!(run.stopped, None, "{}", variant.name);
        let done = run.reclaimed;
        assert!(
            done.files > 0 && done.rewrites > 0 && done.sealed > 0,
            "{}: {done:?}",
            variant.name
        );
        let during = run.during_backup;
        assert!(during.files + during.rewrites + during.logs > 0, "{}: {during:?}", variant.name);
        // Shared logs are never removed.
        assert_eq!(done.logs > 0, variant.name != "shards", "{}: {done:?}", variant.name);
    }
}

#[test]
fn a_busy_single_node_survives_a_series_of_power_cuts() {
    for seed in 1..=3 {
        assert!(queen_sim::single::run(seed, 3).unwrap() > 0);
    }
}

#[test]
fn a_sync_that_the_log_thread_or_lmdb_leaves_out_is_caught() {
    for (name, site) in [
        ("overlap", "sync_data data/qlog/qN/rN.qlog #group"),
        ("lmdb", "sync_data data/store/data.mdb"),
    ] {
        let depth = Depth { look: 10, slice: (0, 20), ..Depth::SPARSE };
        let dropped = &[site.to_owned()];
        let explored = Exploration { dropped, ..exploration(Variant::named(name).unwrap(), depth) };
        let violations = explored.explore().violations;
        assert!(violations.iter().any(|line| line.contains("--call")), "{name}: {violations:?}");
    }
}
