//! The standby's leader reads entries from one source node, and moves to another if that one fails or falls behind.

use std::sync::Arc;
use std::time::Duration;

use queen_model::LogPosition;
use queen_raft::remote::{Channel, Remote};
use tokio::time::{Instant, sleep};

use crate::Standby;
use crate::order::Order;
use crate::protocol::{self, BATCH, HEARTBEAT, Marks, Problem, Request, Response, SILENCE_MAX};
use crate::queue::Wanted;

const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// A source node is left if it still lacks an entry that another one had this long ago.
const BEHIND_MAX: Duration = Duration::from_secs(1);
/// A leader that reaches no source node for this long looks for a voter that does.
const CUT_OFF_MAX: Duration = Duration::from_secs(10);

/// What the status shows.
#[derive(Default)]
pub(crate) struct Progress {
    pub(crate) source: Option<String>,
    pub(crate) marks: Marks,
    pub(crate) answered: Option<Instant>,
    pub(crate) entries: u64,
    pub(crate) problem: Option<Problem>,
    pub(crate) digest: Option<(u64, bool)>,
}

pub(crate) async fn run(standby: Arc<Standby>, remote: Remote) {
    let mut epochs = standby.queue.epochs();
    loop {
        epochs.mark_unchanged();
        let follower = Follower { standby: &standby, remote: &remote };
        tokio::select! {
            biased;
            _ = epochs.changed() => {}
            () = follower.follow() => {}
        }
    }
}

struct Follower<'a> {
    standby: &'a Standby,
    remote: &'a Remote,
}

impl Follower<'_> {
    /// Runs until it is dropped at the next epoch.
    async fn follow(&self) {
        let Standby { options, queue, probes, progress, .. } = self.standby;
        progress.lock().source = None;
        if let Some(problem) = queue.rejected() {
            self.note(problem);
            sleep(RETRY_PAUSE).await;
        }
        if queue.wanted().1 == Wanted::Nothing {
            progress.lock().problem = None;
            return std::future::pending().await;
        }
        let mut reached = Instant::now();
        loop {
            let (mut problems, answered) = (Vec::new(), progress.lock().answered);
            let addresses = probes.lock().ranked(&options.sources);
            for address in addresses {
                if let Err(problem) = self.read_from(&address).await {
                    problems.push(problem.at(&address));
                }
                progress.lock().source = None;
            }
            let has_progress = progress.lock().answered != answered;
            let problem = worst(problems);
            if has_progress || !matches!(problem, Some(Problem::Unreachable(_))) {
                reached = Instant::now();
            } else if reached.elapsed() >= CUT_OFF_MAX {
                reached = Instant::now();
                if let Some(to) = self.remote.hand_over_to_connected_voter().await {
                    tracing::warn!(
                        to,
                        "this leader cannot reach the source: transferring leadership to a voter that can"
                    );
                }
            }
            if let Some(problem) = problem.filter(|_| !has_progress) {
                self.note(problem);
            }
            let is_soon = has_progress || matches!(queue.wanted().1, Wanted::Resume(_));
            sleep(if is_soon { HEARTBEAT } else { RETRY_PAUSE }).await;
        }
    }

    fn note(&self, problem: Problem) {
        let mut progress = self.standby.progress.lock();
        // The text changes with the indexes, so only another kind of problem is logged again.
        let kind = std::mem::discriminant;
        if progress.problem.as_ref().map(kind) != Some(kind(&problem)) {
            if let Problem::Halted(_) = problem {
                tracing::error!("the standby is halted: {problem}");
            } else {
                tracing::warn!("the standby is waiting: {problem}");
            }
        }
        progress.problem = Some(problem);
    }

    async fn read_from(&self, address: &str) -> Result<(), Problem> {
        let Standby { options, queue, state, .. } = self.standby;
        let Some(id) = state.read().link().map(|link| link.id) else { return Ok(()) };
        let node = Some(self.standby.node_status());
        let mut channel =
            protocol::connect(&self.remote.dialer(), options, (id, address), node).await?;
        // A report without a position only asks for the node's status.
        protocol::ask_status(&mut channel, &Request::Report(None), SILENCE_MAX)
            .await?
            .check_floor()?;
        match queue.wanted() {
            (_, Wanted::Nothing) => Ok(()),
            (epoch, Wanted::After(after)) => {
                self.stream(&mut channel, address, (epoch, after)).await
            }
            (_, Wanted::Resume(demotion)) => {
                let request = Request::Resume(demotion.into());
                let Response::Resume(position) =
                    protocol::ask(&mut channel, &request, SILENCE_MAX).await?
                else {
                    return Err(Problem::unexpected());
                };
                let order = Order::Resume {
                    demotion,
                    source: address.to_owned(),
                    position: position.into(),
                };
                match queue.order(order).await {
                    Ok(Err(error)) => Err(Problem::Waiting(error.text)),
                    // Either way a new epoch begins.
                    Ok(Ok(())) | Err(_) => Ok(()),
                }
            }
        }
    }

    async fn stream(
        &self,
        channel: &mut Channel,
        address: &str,
        (epoch, after): (u64, LogPosition),
    ) -> Result<(), Problem> {
        let Standby { queue, probes, progress, .. } = self.standby;
        protocol::send(channel, &Request::Stream(after.into())).await?;
        let mut elsewhere = (Instant::now(), 0);
        loop {
            let (marks, entries) =
                protocol::read_batch(protocol::expect(channel, BATCH, SILENCE_MAX).await?)?;
            {
                let mut progress = progress.lock();
                if queue.rejected().is_none()
                    && (progress.problem.take().is_some() || progress.answered.is_none())
                {
                    tracing::info!(
                        source = address,
                        after = after.index,
                        "the standby is following"
                    );
                }
                progress.source.get_or_insert_with(|| address.to_owned());
                (progress.marks, progress.answered) = (marks, Some(Instant::now()));
                progress.entries += entries.len() as u64;
            }
            queue.add(epoch, entries).await;
            // Only a batch with everything that the node has shows that it is behind. An older one may have waited in a buffer.
            if elsewhere.0.elapsed() >= BEHIND_MAX && marks.scanned >= marks.applied {
                if marks.applied < elsewhere.1 {
                    return Err(Problem::Waiting(
                        "it is behind other nodes of the source".to_owned(),
                    ));
                }
                elsewhere = (Instant::now(), probes.lock().newest().unwrap_or(0));
            }
        }
    }
}

/// The problem to show. A node that may recover matters more than one that never will, and both more than one that is silent.
fn worst(problems: Vec<Problem>) -> Option<Problem> {
    problems.into_iter().min_by_key(|problem| match problem {
        Problem::Waiting(_) => 0,
        Problem::Halted(_) => 1,
        Problem::Unreachable(_) => 2,
    })
}
