//! Divides the tests of an executable between the standard and the extended suite.
//!
//! A word selects each test whose name contains it. One suite gets the words as filters and the
//! other skips them, so every test runs exactly once, also after it is renamed.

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

/// The arguments for the long or the other tests of an executable. None, if it is not divided.
pub(super) fn filters(label: &str, is_long: bool) -> Vec<String> {
    let long = LONG.iter().find(|(known, _)| *known == label).map(|(_, words)| *words);
    let (words, are_skipped) =
        if label == PROGRAM { (SHORT, is_long) } else { (long.unwrap_or_default(), !is_long) };
    words.iter().map(|word| format!("{}{word}", if are_skipped { "--skip=" } else { "" })).collect()
}
