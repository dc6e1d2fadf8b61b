//! Every node of a cluster that accepts writes keeps a connection to each node of the other cluster. That shows whether this cluster
//! could follow after a switchover, and whether the other one was promoted meanwhile.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use queen_raft::remote::Remote;
use tokio::time::{Instant, timeout, timeout_at};

use crate::Standby;
use crate::order::accepts_writes;
use crate::protocol::{self, HEARTBEAT, Problem, Request, SILENCE_MAX};

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The last result for each node of the other cluster.
#[derive(Default)]
pub(crate) struct Checks(BTreeMap<String, Result<(), Problem>>);

impl Checks {
    /// `None` if any node accepts this cluster.
    pub(crate) fn error(&self) -> Option<String> {
        if self.0.values().any(Result::is_ok) {
            return None;
        }
        let problems: Vec<_> =
            self.0.values().filter_map(|result| Some(result.as_ref().err()?.to_string())).collect();
        Some(if problems.is_empty() {
            "the other cluster has not responded yet".to_owned()
        } else {
            problems.join("; ")
        })
    }
}

pub(crate) async fn run(standby: Arc<Standby>, remote: Remote, address: String) {
    loop {
        let seen = standby.changes.count();
        let began = Instant::now();
        let pause = if let Err(problem) = check(&standby, &remote, &address).await {
            standby.failback.lock().0.insert(address.clone(), Err(problem.at(&address)));
            if standby.peer.lock().fence.failed(&address) {
                standby.queue.wake();
                HEARTBEAT
            } else {
                CHECK_EVERY
            }
        } else {
            standby.failback.lock().0.remove(&address);
            CHECK_EVERY
        };
        drop(timeout_at(began + pause, standby.changes.after(seen)).await);
    }
}

/// The link ID while this node's state accepts writes. A primary has none yet, and uses 0.
fn writing_id(standby: &Standby) -> Option<u32> {
    let (state, options) = (standby.state.read(), &standby.options);
    accepts_writes(options.role(&state)).then(|| options.link(&state).map_or(0, |link| link.id))
}

/// Returns when there is nothing to check. A report without a position holds no log and does not count as a reader.
async fn check(standby: &Standby, remote: &Remote, address: &str) -> Result<(), Problem> {
    let Some(id) = writing_id(standby) else { return Ok(()) };
    let (dialer, node) = (remote.dialer(), Some(standby.node_status()));
    // A lost attempt must be repeated while a restarted source still waits to be told of a promotion.
    let connect =
        timeout(SILENCE_MAX, protocol::connect(&dialer, &standby.options, (id, address), node));
    let late = |_| Problem::Unreachable(format!("no response within {SILENCE_MAX:?}"));
    let mut channel = connect.await.map_err(late)??;
    while writing_id(standby) == Some(id) {
        let status =
            protocol::ask_status(&mut channel, &Request::Report(None), SILENCE_MAX).await?;
        standby.failback.lock().0.insert(address.to_owned(), Ok(()));
        standby.hear(&status, Some(address));
        standby.hear(&standby.watch(&mut channel).await?, Some(address));
    }
    Ok(())
}
