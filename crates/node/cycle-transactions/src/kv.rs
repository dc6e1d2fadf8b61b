//! Keys and their values, in the cycle.

use std::ops::Bound;

use queen_api::CallError;
use queen_api::RequestId;
use queen_api::kafka::{NAMESPACE, chunk_key, group_key, members_key, start_key};
use queen_cycle_core::{Reply, Round};
use queen_ops::kv::{KvAction, KvOp, KvOutcome};
use queen_planner_ingest::kv;
use queen_record::ids::Tenant;

use crate::requests::{Arrival, Requests};
use crate::{flags, outcome};

/// A call about keys.
#[derive(Debug)]
pub struct KvCommand {
    /// Whose.
    pub tenant: Tenant,
    /// In order; checked: one key is written at most once.
    pub ops: Vec<KvOp>,
    /// The call, where it may arrive twice.
    pub request: Option<RequestId>,
    /// Where the outcome goes.
    pub reply: Reply<KvOutcome>,
}

pub(super) fn kv(round: &mut Round<'_>, requests: &mut Requests, command: KvCommand) {
    let KvCommand { tenant, ops, request, reply } = command;
    let outcome = match (requests.arrives(request), flags::check_keys(round, tenant, &ops)) {
        (Arrival::New, Ok(())) => Ok(carry_out_keys(round, requests, tenant, &ops, request)),
        (Arrival::New, Err(disabled)) => {
            requests.ended(request);
            Err(disabled)
        }
        (Arrival::Done(done), _) => {
            outcome::keys(&done).map(KvOutcome::Done).ok_or(CallError::Forgotten)
        }
        (Arrival::Unsure(error), _) => Err(error),
    };

    if ops.iter().any(KvOp::is_write) {
        round.respond(reply, outcome);
    } else {
        // A read has passed the read barrier.
        round.respond_unconfirmed(reply, outcome);
    }
}

fn carry_out_keys(
    round: &mut Round<'_>,
    requests: &mut Requests,
    tenant: Tenant,
    ops: &[KvOp],
    request: Option<RequestId>,
) -> KvOutcome {
    let plan = round.plan;
    let judged = match kv::judge(round.state, round.kv, &round.draft, tenant, ops) {
        Ok(judged) => judged,
        Err(refused) => {
            requests.ended(request);
            return KvOutcome::Refused(refused);
        }
    };
    let changes = !judged.is_empty();
    let results = judged.carry_out(&mut round.draft, round.kv, plan, tenant);
    match request {
        Some(request) if changes => round.draft.remember(request.id, outcome::of_keys(&results)),
        // What changed nothing may be asked again.
        _ => requests.ended(request),
    }
    KvOutcome::Done(results)
}

/// Removes the Kafka listener's rows of a group that is deleted from one queue, or with `None` from
/// all queues.
pub fn delete_kafka_rows(round: &mut Round<'_>, tenant: Tenant, group: &str, queue: Option<&str>) {
    let exists = |key: &String| round.state.kv(tenant, NAMESPACE, key).is_some();
    let prefix = start_key(group, "");
    let is_deleted = |topic: &&str| !topic.contains('/') && queue.is_none_or(|it| it == *topic);
    let starts = round.state.kv_from(tenant, NAMESPACE, Bound::Included(prefix.as_str()));
    let topics = starts.map_while(|row| row.key().strip_prefix(prefix.as_str()));
    let mut keys: Vec<_> = topics.filter(is_deleted).map(|it| start_key(group, it)).collect();
    if queue.is_none() {
        keys.push(group_key(group));
    }
    // Chunks without this row belong to a first write that is in progress.
    if queue.is_none() && exists(&members_key(group)) {
        keys.push(members_key(group));
        for set in [0, 1] {
            keys.extend((0..usize::MAX).map(|at| chunk_key(group, set, at)).take_while(exists));
        }
    }
    let delete = |key| KvOp {
        namespace: NAMESPACE.to_owned(),
        action: KvAction::Delete { key, expect: None },
        is_required: false,
    };
    let ops: Vec<_> = keys.into_iter().map(delete).collect();
    round.change_keys(tenant, &ops);
}
