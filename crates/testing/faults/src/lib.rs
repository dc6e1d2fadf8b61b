//! Fault tests on real nodes: kills, power cuts, rolling upgrades, full volumes and wrong clocks.
//!
//! Each test takes broker binaries and options, prints its findings, and returns the number of
//! passed and failed cases. The caller builds the binaries and installs the required programs. For
//! power cuts, the calling program must also implement [`queen_device::SERVER_COMMAND`].
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "an error fails the test and describes itself")]
#![expect(clippy::print_stdout, reason = "the tests report their progress")]

pub mod chaos;
pub mod clocks;
pub mod flush;
pub mod volumes;

use queen_testkit::node::Node;

/// Whether a single node has planned an entry while its log thread had others in flight.
fn has_used_log_thread(node: &Node) -> anyhow::Result<bool> {
    Ok(node.options().metric("queen_raft_pipelined_entries_total")? > 0.0)
}
