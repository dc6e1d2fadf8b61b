//! A standby cluster and its source, as real processes.

mod broken;
mod copying;
mod erasure;
mod faults;
mod fence;
mod groups;
mod jobs;
mod seed;
mod site;
mod switchover;
mod tokens;

use site::Site;

const LINK: &str = "/api/v1/system/link";
const PROMOTE: &str = "/api/v1/system/link/promote";
const DEMOTE: &str = "/api/v1/system/link/demote";

fn is_slow() -> bool {
    std::env::var_os("QUEEN_TEST_SLOW").is_some()
}

/// Voters in each cluster of a test that works with any number.
fn voters() -> usize {
    if is_slow() { 3 } else { 1 }
}

/// A source and an empty standby that are configured for failback, and not started.
fn configured(nodes: usize, settings: &[(&str, &str)]) -> (Site, Site) {
    let (mut source, mut standby) = (Site::new(0, nodes, settings), Site::new(1, nodes, settings));
    source.read_from(&standby);
    standby.read_from(&source);
    standby.set("QUEEN_LINK_STANDBY", "true");
    (source, standby)
}

/// The same, once the standby follows.
fn linked(nodes: usize, settings: &[(&str, &str)]) -> (Site, Site) {
    let (mut source, mut standby) = configured(nodes, settings);
    source.start_healthy();
    standby.start_healthy();
    standby.wait_state("following");
    (source, standby)
}
