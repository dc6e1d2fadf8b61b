//! Changes the options of a queue.

use std::time::Duration;

use queen_api::{CallError, Configured, QueueChange};
use queen_cycle::Command;

use crate::{Node, Service};

#[expect(clippy::missing_errors_doc, reason = "as `Api`")]
impl<N: Node> Service<N> {
    /// Creates or changes a queue, and warns if this node cannot encrypt it.
    pub async fn configure_queue(
        &self,
        request: QueueChange,
        deadline: Duration,
    ) -> Result<Configured, CallError> {
        let name = request.queue.clone();
        let command = |reply| Command::ConfigureQueue(request, reply);
        let configured = self.call(deadline, command).await?;
        if configured.options.encryption_enabled {
            self.data.reader.vault().warn_of_plain_text(&name);
        }
        Ok(configured)
    }
}
