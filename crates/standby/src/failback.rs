//! The leader of a cluster that accepts writes tests its link to the other cluster, so that a switchover can refuse to start if
//! this cluster could not follow afterwards.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use queen_raft::remote::Remote;
use tokio::time::sleep;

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
        if let Err(problem) = check(&standby, &remote, &address).await {
            standby.failback.lock().0.insert(address.clone(), Err(problem.at(&address)));
            sleep(CHECK_EVERY).await;
        } else {
            standby.failback.lock().0.remove(&address);
            sleep(HEARTBEAT).await;
        }
    }
}

/// The link ID while this node leads a cluster that accepts writes. A primary has none yet, and uses 0.
fn leading_id(standby: &Standby) -> Option<u32> {
    let is_leading = standby.queue.is_leading();
    let (state, options) = (standby.state.read(), &standby.options);
    (is_leading && accepts_writes(options.role(&state)))
        .then(|| options.link(&state).map_or(0, |link| link.id))
}

/// Returns when there is nothing to check. A report without a position holds no log and does not count as a reader.
async fn check(standby: &Standby, remote: &Remote, address: &str) -> Result<(), Problem> {
    let Some(id) = leading_id(standby) else { return Ok(()) };
    let mut channel = protocol::connect(&remote.dialer(), &standby.options, (id, address)).await?;
    while leading_id(standby).is_some() {
        protocol::ask(&mut channel, &Request::Report(None), SILENCE_MAX).await?;
        standby.failback.lock().0.insert(address.to_owned(), Ok(()));
        sleep(CHECK_EVERY).await;
    }
    Ok(())
}
