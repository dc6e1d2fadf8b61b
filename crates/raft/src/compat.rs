//! Items of earlier releases that have been superseded. They still work, and nothing else in the workspace uses them.

use crate::{
    Cluster, ClusterError, ClusterOptions, ClusterParts, ClusterReplicator, SecurityOptions,
    start_with,
};

/// Starts a member. Committed entries arrive as steps of the replicator at once, so the core must be running soon.
///
/// # Errors
/// [`ClusterError`]: refuse to start.
#[deprecated(note = "use `start_with`")]
pub fn start(
    options: &ClusterOptions,
    parts: ClusterParts,
) -> Result<(Cluster, ClusterReplicator), ClusterError> {
    start_with(options, &SecurityOptions::default(), parts)
}
