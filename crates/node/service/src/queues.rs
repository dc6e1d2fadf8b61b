//! Changes the options of a queue.

use std::time::Duration;

use queen_api::{CallError, Configured, QueueChange};
use queen_cycle::Command;

use crate::{Node, Service};

#[expect(clippy::missing_errors_doc, reason = "as `Api`")]
impl<N: Node> Service<N> {
    /// Creates or changes a queue.
    pub async fn configure_queue(
        &self,
        request: QueueChange,
        deadline: Duration,
    ) -> Result<Configured, CallError> {
        self.call(deadline, |reply| Command::ConfigureQueue(request, reply)).await
    }
}
