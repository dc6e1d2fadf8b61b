//! Ends the process after a storage failure, so that its supervisor restarts it.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::select_all;
use queen_broker::Node;

/// `EX_IOERR` of `sysexits.h`.
const STORAGE_FAILED: i32 = 74;
/// Time for the requests in progress to receive their 503.
const LAST_RESPONSES: Duration = Duration::from_millis(500);

/// Exits once the storage of any Raft group has failed.
#[expect(clippy::exit, reason = "an orderly stop would wait for the failed disk")]
pub(super) fn exit_after_storage_failure(
    nodes: &[Node],
) -> impl Future<Output = Infallible> + Send + use<> {
    let failures = select_all(nodes.iter().map(|node| Box::pin(node.api().storage_failed())));
    async move {
        let (reason, group, _) = failures.await;
        tracing::error!(group, "the process exits after a storage failure: {reason}");
        tokio::time::sleep(LAST_RESPONSES).await;
        queen_telemetry::logging::flush();
        std::process::exit(STORAGE_FAILED)
    }
}
