//! Tells the program that only a restart can make the node serve again.

use super::Broker;

impl Broker {
    /// Completes with the reason when the node has stopped because its logs, its store or its Raft files failed, so that only a
    /// restart can make it serve again. It does not complete for a full disk, a diverged state or an entry that cannot be applied.
    pub fn storage_failed(&self) -> impl Future<Output = String> + Send + use<> {
        let mut failure = self.shared.node.lifecycle.storage_failure.subscribe();
        async move {
            let reason = failure.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
            match reason {
                Some(reason) => reason,
                None => std::future::pending().await,
            }
        }
    }
}
