//! Decides whether a member has applied the entries that it missed while it was out of contact.
//!
//! Its health cannot tell. A member serves while it is still behind, and its commit index may be
//! old: it answers a heartbeat before it has processed it, and after a suspension it first reads
//! the messages that have waited. So it asks the leader, as a read does.

use tokio::task::JoinSet;

/// How far a member has come since its contact with a leader began.
#[derive(Default)]
pub(super) enum CatchUp {
    /// It has no contact, or has yet to ask the leader.
    #[default]
    Unknown,
    /// It waits for a read barrier. That is a task, so that a long wait delays no sample.
    Waiting(JoinSet<bool>),
    /// It has applied all that the leader had committed when the contact began.
    Done,
}

impl CatchUp {
    /// Returns whether the member has caught up. `barrier` completes with true once the member has
    /// applied all that is committed at its start, and with false if it gives up.
    pub(super) fn look(
        &mut self,
        is_in_contact: bool,
        barrier: impl Future<Output = bool> + Send + 'static,
    ) -> bool {
        match self {
            // This also aborts a barrier, whose index may be older than the next contact.
            _ if !is_in_contact => *self = Self::Unknown,
            Self::Unknown => {
                let mut task = JoinSet::new();
                task.spawn(barrier);
                *self = Self::Waiting(task);
            }
            Self::Waiting(task) => match task.try_join_next() {
                Some(Ok(true)) => *self = Self::Done,
                Some(_) => *self = Self::Unknown,
                None => {}
            },
            Self::Done => {}
        }
        matches!(self, Self::Done)
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::watch;

    use super::*;

    /// A member whose leader has committed up to `committed`.
    struct Member {
        catch_up: CatchUp,
        committed: u64,
        applied: watch::Sender<u64>,
    }

    impl Member {
        fn behind(committed: u64) -> Self {
            Self { catch_up: CatchUp::default(), committed, applied: watch::Sender::new(0) }
        }

        /// Whether it has caught up after several looks.
        async fn is_current(&mut self, is_in_contact: bool) -> bool {
            let mut is_current = false;
            for _ in 0..5 {
                let (committed, mut applied) = (self.committed, self.applied.subscribe());
                let barrier = async move { applied.wait_for(|it| *it >= committed).await.is_ok() };
                is_current = self.catch_up.look(is_in_contact, barrier);
                tokio::task::yield_now().await;
            }
            is_current
        }
    }

    #[tokio::test]
    async fn a_member_is_current_only_once_it_has_applied_what_it_missed() {
        let mut member = Member::behind(200);
        assert!(!member.is_current(true).await);
        member.applied.send_replace(199);
        assert!(!member.is_current(true).await);
        // Under a steady load, a follower is always a little behind.
        member.committed = 210;
        member.applied.send_replace(200);
        assert!(member.is_current(true).await);
        assert!(!member.is_current(false).await);
        assert!(!member.is_current(true).await);
    }

    #[tokio::test]
    async fn the_barrier_of_an_earlier_contact_does_not_count() {
        let mut member = Member::behind(200);
        assert!(!member.is_current(true).await);
        member.applied.send_replace(200);
        member.committed = 400;
        assert!(!member.is_current(false).await);
        assert!(!member.is_current(true).await);
        member.applied.send_replace(400);
        assert!(member.is_current(true).await);
    }

    #[tokio::test]
    async fn a_barrier_that_gives_up_is_tried_again() {
        let mut member = Member::behind(0);
        assert!(!member.catch_up.look(true, async { false }));
        tokio::task::yield_now().await;
        assert!(!member.catch_up.look(true, async { false }));
        assert!(member.is_current(true).await);
    }
}
