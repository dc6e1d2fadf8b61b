//! Every node of a standby reports its position to every source node. That holds their logs, and shows which one to read from.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use queen_model::LinkRole;
use queen_raft::remote::{Channel, Remote};
use queen_record::ids::EntryIndex;
use queen_state::Keyspace;
use tokio::time::sleep;

use crate::Standby;
use crate::protocol::{
    self, HEARTBEAT, NodeStatus, Position, Problem, Request, Response, SILENCE_MAX,
};

const REPORT_EVERY: Duration = Duration::from_secs(1);

/// The last response of each source node that is connected.
#[derive(Default)]
pub(crate) struct Probes(BTreeMap<String, NodeStatus>);

impl Probes {
    /// The addresses, best first. The leader has each entry first.
    pub(crate) fn ranked(&self, addresses: &[String]) -> Vec<String> {
        let rank = |address: &String| {
            let status = self.0.get(address);
            status.map(|status| (status.is_leader, status.applied))
        };
        let mut ranked = addresses.to_vec();
        ranked.sort_by_key(|address| std::cmp::Reverse(rank(address)));
        ranked
    }

    /// The highest entry that any of them has applied.
    pub(crate) fn newest(&self) -> Option<u64> {
        self.0.values().map(|status| status.applied).max()
    }
}

pub(crate) async fn run(standby: Arc<Standby>, remote: Remote, address: String) {
    loop {
        let Some((id, _)) = position(&standby) else {
            sleep(HEARTBEAT).await;
            continue;
        };
        if let Err(problem) = report(&standby, &remote, (id, &address)).await {
            tracing::debug!("cannot report to the source: {}", problem.at(&address));
        }
        let reaches_source = {
            let mut probes = standby.probes.lock();
            probes.0.remove(&address);
            !probes.0.is_empty()
        };
        remote.set_reaches_source(reaches_source);
        sleep(REPORT_EVERY).await;
    }
}

/// The link ID and the position in the source's log, while this cluster accepts no writes.
fn position(standby: &Standby) -> Option<(u32, Option<Position>)> {
    let state = standby.state.read();
    let link = standby.options.link(&state).filter(|link| link.refuses_writes())?;
    Some((link.id, (link.role == LinkRole::Standby).then_some(link.position.into())))
}

async fn report(
    standby: &Standby,
    remote: &Remote,
    (id, address): (u32, &str),
) -> Result<(), Problem> {
    let mut channel = protocol::connect(&remote.dialer(), &standby.options, (id, address)).await?;
    while let Some((_, after)) = position(standby) {
        let Response::Node(status) =
            protocol::ask(&mut channel, &Request::Report(after), SILENCE_MAX).await?
        else {
            return Err(Problem::unexpected());
        };
        standby.probes.lock().0.insert(address.to_owned(), status);
        remote.set_reaches_source(true);
        if let Some(promoted) = status.promoted_id {
            release_former_standby(standby, remote, promoted);
        }
        compare_digests(standby, remote, &mut channel).await?;
        sleep(if after.is_some() { REPORT_EVERY } else { HEARTBEAT }).await;
    }
    Ok(())
}

/// Ends the hold for a cluster that this one now follows. A demoted cluster keeps the hold: the other one still needs the log,
/// and the report of its promotion may come from a node that has not yet applied its later demotion.
fn release_former_standby(standby: &Standby, remote: &Remote, id: u32) {
    // Under the lock, so that no promotion is applied between the check and the release.
    let state = standby.state.read();
    if standby.options.link(&state).is_some_and(|link| link.role == LinkRole::Standby) {
        remote.holds().release(id);
    }
}

/// Compares the states after the last entry that asked for a digest. The `Meta` table has each cluster's own indexes.
async fn compare_digests(
    standby: &Standby,
    remote: &Remote,
    channel: &mut Channel,
) -> Result<(), Problem> {
    let compared = standby.progress.lock().digest.map(|(index, _)| index);
    let Some((own, index)) = standby.queue.digest().filter(|(_, index)| Some(*index) != compared)
    else {
        return Ok(());
    };
    let Some(own) = remote.digest(EntryIndex(own)) else { return Ok(()) };
    let response = protocol::ask(channel, &Request::Digest(index), SILENCE_MAX).await?;
    let Response::Digest(Some((format, tables))) = response else { return Ok(()) };
    if format != own.format {
        return Ok(());
    }
    let sums = Keyspace::ALL.into_iter().zip(own.tables.iter().zip(&tables));
    let different = sums.filter(|(table, (own, theirs))| *table != Keyspace::Meta && own != theirs);
    let different: Vec<_> = different.map(|(table, _)| table.name()).collect();
    if !different.is_empty() {
        tracing::error!(
            index,
            tables = different.join(","),
            "the standby's state differs from its source's: seed it again"
        );
    }
    standby.progress.lock().digest = Some((index, different.is_empty()));
    Ok(())
}
