//! Keys and their values, in the cycle.

use std::ops::Bound;

use queen_api::CallError;
use queen_api::kafka::{NAMESPACE, chunk_key, group_key, members_key, start_key};
use queen_ops::kv::{KvAction, KvOp, KvOutcome, KvRead, KvResult};
use queen_planner_ingest::draft::Draft;
use queen_planner_ingest::kv;
use queen_record::ids::Tenant;
use queen_state::State;

use super::requests::{Arrival, RequestId};
use super::{Context, Ready, Reply, flags, outcome};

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

pub(super) fn kv(cx: &mut Context, state: &State, draft: &mut Draft<'_>, command: KvCommand) {
    let KvCommand { tenant, ops, request, reply } = command;
    let outcome = match (cx.requests.arrives(request), flags::check_keys(cx, tenant, &ops)) {
        (Arrival::New, Ok(())) => Ok(carry_out_keys(cx, state, draft, tenant, &ops, request)),
        (Arrival::New, Err(disabled)) => {
            cx.requests.ended(request);
            Err(disabled)
        }
        (Arrival::Done(done), _) => {
            outcome::keys(&done).map(KvOutcome::Done).ok_or(CallError::Forgotten)
        }
        (Arrival::Unsure(error), _) => Err(error),
    };
    let answer = Ready::Done(Box::new(move || drop(reply.send(outcome))));
    if ops.iter().any(KvOp::is_write) {
        cx.plans.after_plan(draft, answer);
    } else {
        // A read has passed the read barrier.
        cx.plans.after_planned(draft, answer);
    }
}

fn carry_out_keys(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    tenant: Tenant,
    ops: &[KvOp],
    request: Option<RequestId>,
) -> KvOutcome {
    let plan = cx.plans.current();
    let judged = match kv::judge(state, &cx.kv, draft, tenant, ops) {
        Ok(judged) => judged,
        Err(refused) => {
            cx.requests.ended(request);
            return KvOutcome::Refused(refused);
        }
    };
    let changes = !judged.is_empty();
    let results = judged.carry_out(draft, &mut cx.kv, plan, tenant);
    match request {
        Some(request) if changes => draft.remember(request.id, outcome::of_keys(&results)),
        // What changed nothing may be asked again.
        _ => cx.requests.ended(request),
    }
    KvOutcome::Done(results)
}

/// Removes the Kafka listener's rows of a group that is deleted from one queue, or with `None` from all.
pub(super) fn delete_kafka_rows(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    (tenant, group): (Tenant, &str),
    queue: Option<&str>,
) {
    let exists = |key: &String| state.kv(tenant, NAMESPACE, key).is_some();
    let prefix = start_key(group, "");
    let is_deleted = |topic: &&str| !topic.contains('/') && queue.is_none_or(|it| it == *topic);
    let starts = state.kv_from(tenant, NAMESPACE, Bound::Included(prefix.as_str()));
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
    // Without a condition, nothing is refused.
    carry_out_keys(cx, state, draft, tenant, &ops, None);
}

/// Changes rows of the broker's own, without conditions.
pub(super) fn change_internal_rows(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    namespace: &str,
    actions: Vec<KvAction>,
) {
    let op = |action| KvOp { namespace: namespace.to_owned(), action, is_required: false };
    let ops: Vec<_> = actions.into_iter().map(op).collect();
    carry_out_keys(cx, state, draft, queen_model::INTERNAL_TENANT, &ops, None);
}

/// The broker's own rows with a prefix, including those in flight.
pub(super) fn read_rows(
    cx: &Context,
    state: &State,
    draft: &Draft<'_>,
    namespace: &str,
    prefix: &str,
    keys_only: bool,
) -> Vec<KvRead> {
    let mut all: Vec<KvRead> = Vec::new();
    loop {
        let after = all.last().map(|row| row.key.clone());
        let action =
            KvAction::GetPrefix { prefix: prefix.to_owned(), after, limit: usize::MAX, keys_only };
        let ops = [KvOp { namespace: namespace.to_owned(), action, is_required: false }];
        let judged = kv::judge(state, &cx.kv, draft, queen_model::INTERNAL_TENANT, &ops);
        let Ok(Some(KvResult::Page { rows, is_cut })) = judged.map(|it| it.into_results().pop())
        else {
            unreachable!("a read of a prefix returns a page")
        };
        all.extend(rows);
        if !is_cut {
            return all;
        }
    }
}
