//! Divides the tests of an executable into checks: the short and the long ones, and some by subject.
//!
//! A word selects each test whose name contains it. A part gets its words as filters and skips those
//! of the parts before it, so every test runs exactly once, also after it is renamed.

pub(super) const PROGRAM: &str = "bin (it)";

/// The program's tests in the standard suite: the main job on one node, and the offline commands.
#[rustfmt::skip]
const SHORT: &[&str] = &[
    "contract::messages::", "contract::consume::", "contract::ack_status::", "contract::retries::",
    "contract::dead_letters::", "contract::transactions::", "commands::push::", "commands::pop::",
    "relayout::", "openapi::", "deploy::",
];

/// The crates' tests that take over two seconds of CPU time without optimization.
#[rustfmt::skip]
const LONG: &[(&str, &[&str])] = &[
    ("archive (lib)", &["cut_anywhere", "changed_archives", "at_any_call"]),
    ("broker (it)", &["model", "any_failed_call", "forgets_hashes", "random_commands", "many_partitions"]),
    ("cipher (lib)", &["a_million_nonces"]),
    ("history (lib)", &["does_not_grow", "damage_at_rest"]),
    ("http (it)", &["for_every_role", "would_be_too_large"]),
    ("http-core (lib)", &["much_input"]),
    ("io (lib)", &["images_are_cheap"]),
    ("qlog (it)", &[
        "power_cut", "flipped", "every_sync", "dirty_pages", "follow::", "many_files::", "many_records",
        "ten_thousand", "a_failing_call", "could_not_be_removed", "during_a_roll",
    ]),
    ("raft-snapshot (lib)", &["power_loss_during_a_delta"]),
    ("reclaim (lib)", &["once_the_floor_allows"]),
    ("state (it)", &["cut::", "its_last_reset"]),
    ("store (lib)", &[
        "power_cut", "flip", "old_sectors", "poisons", "a_scrub_meets", "the_map_grows", "a_large_write",
        "random_commits", "passes_the_suite", "disk_store_passes", "lmdb_store_passes",
    ]),
];

/// The end of each check's name, and its arguments. A part whose name starts with `, long` is in the
/// extended suite, and one whose name starts with `, slow` is in the slow suite.
pub(super) fn parts(label: &str) -> Vec<(&'static str, Vec<String>)> {
    let parts: &[(&str, &[&str])] = match LONG.iter().find(|(known, _)| *known == label) {
        Some((_, words)) => &[(", long", words), ("", &[])],
        None if label == PROGRAM => &[
            ("", SHORT),
            (", slow, clusters", &["cluster::", "standby::", "groups::"]),
            (", long, commands", &["commands::", "tls::", "host::", "service::"]),
            (", long", &[]),
        ],
        None if label == "sim (it)" => {
            &[(", delivery", &["delivery::"]), (", slow, clusters", &["cluster::"]), ("", &[])]
        }
        None => &[("", &[])],
    };
    let mut skipped = Vec::new();
    let with_arguments = |&(name, words): &(&'static str, &[&str])| {
        let arguments = words.iter().map(ToString::to_string).chain(skipped.clone()).collect();
        skipped.extend(words.iter().map(|word| format!("--skip={word}")));
        (name, arguments)
    };
    parts.iter().map(with_arguments).collect()
}
