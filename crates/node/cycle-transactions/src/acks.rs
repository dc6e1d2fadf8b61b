//! Acknowledgments in the cycle: one call is split by partition and lease, and each part is decided as a whole.

use std::collections::VecDeque;

use queen_api::{Ack, AckDone, AckStatus, Acks, CallError};
use queen_cycle_core::{LEASE_LOST, LastOf, Reply, Round, Table};
use queen_cycle_jobs::unknown_kinds;
use queen_lookup::{Known, Lookup, LookupError};
use queen_planner::ack::Verdict;
use queen_planner::consume::{
    AckFacts, AckOutcome, AckQuestion, AckResult, DeadMessage, EngineGroup, FILED_FROM_AT_ONCE,
    ItemResult, MessageAck, PartitionAcks,
};
use queen_planner_ingest::limits::check_names;
use queen_record::hash::tx_hash;
use queen_record::ids::{Offset, PartitionId, Tenant, TxHash, Uuid};
use queen_state::QUEUE_MODE;

use crate::outcome;
use crate::requests::Requests;

/// The result of one item: done, or the text of its failure.
pub type AckDoneItem = Result<AckDone, String>;

/// The items of a call for one partition, lease and group.
pub(super) struct AckGroup {
    /// Group name; `None` is the call's.
    pub(super) name: Option<String>,
    pub(super) call: PartitionAcks,
    /// Which input items it has, in order.
    pub(super) items: Vec<usize>,
}

impl AckGroup {
    pub(super) fn give_up_unknown_kinds(&mut self, round: &mut Round<'_>, default_group: &str) {
        let group = self.name.as_deref().unwrap_or(default_group);
        unknown_kinds::give_up_overdue(round, &mut self.call, group);
    }
}

/// The partition, the lease and the name of an [`AckGroup`].
type GroupKey = (PartitionId, Option<Option<Uuid>>, Option<String>);

struct Part {
    group: AckGroup,
    facts: AckFacts,
}

/// What the log says about the messages of a call.
pub enum AckFact {
    /// The offsets of the messages with each hash.
    Offsets(Result<Vec<(TxHash, Vec<Offset>)>, LookupError>),
    /// The messages that become dead letters.
    Messages(Result<Vec<(Offset, DeadMessage)>, LookupError>),
}

impl AckFact {
    pub(super) fn add_to(self, facts: &mut AckFacts) -> Result<(), LookupError> {
        match self {
            Self::Offsets(found) => facts.offsets.extend(found?),
            // The messages were reclaimed after their offsets were found.
            Self::Messages(Ok(found)) if found.is_empty() => facts.offsets.clear(),
            Self::Messages(found) => facts.messages.extend(found?),
        }
        Ok(())
    }
}

/// The calls that wait for the log, by ticket.
#[derive(Default)]
pub(super) struct PendingAcks(Table<u64, PendingAck>);

/// A call that is not answered yet.
struct PendingAck {
    group: String,
    parts: Vec<Part>,
    results: Vec<Option<AckDoneItem>>,
    open: usize,
    /// How many of the open parts wait for messages that are being read, and which ones do so when those are filed.
    reading: usize,
    reads_next: VecDeque<usize>,
    failed: Option<CallError>,
    /// The id under which the results are stored in the log.
    request: Option<Uuid>,
    reply: Reply<Vec<AckDoneItem>>,
}

pub(super) const NO_PARTITION_ID: &str = "partitionId is not a partition id";
/// Bytes of a group's name that an error repeats for each item.
const NAME_SHOWN_MAX: usize = 100;
const UNRESOLVED: &str = "unresolvable transactionId, or its offset is already committed";

const OVERTAKEN: &str = ": the job has been completed. An ack completes the earlier jobs of its \
    lease too, so pop with perPartition=1 to settle each job by itself";

impl PendingAcks {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn tickets(&self) -> impl Iterator<Item = u64> {
        self.0.keys().copied()
    }

    pub(super) fn contains(&self, ticket: u64) -> bool {
        self.0.contains_key(&ticket)
    }

    pub(super) fn ack(
        &mut self,
        round: &mut Round<'_>,
        requests: &Requests,
        command: Acks,
        reply: Reply<Vec<AckDoneItem>>,
    ) {
        let request = command.request.map(|request| request.id);
        if let Some(results) = request.and_then(|id| outcome::acks(requests.ack(id)?)) {
            return round.respond(reply, Ok(results));
        }
        let ticket = round.lookups.ticket();
        let mut results = vec![None; command.items.len()];
        let items = command.items.into_iter().map(|item| (None, item));
        let (mut groups, strays) = group_items(command.tenant, items);
        for group in &mut groups {
            group.give_up_unknown_kinds(round, &command.group);
        }
        for at in strays {
            if let Some(slot) = results.get_mut(at) {
                *slot = Some(Err(NO_PARTITION_ID.to_owned()));
            }
        }
        let parts: Vec<Part> =
            groups.into_iter().map(|group| Part { group, facts: AckFacts::default() }).collect();
        let mut ack = PendingAck {
            group: command.group,
            open: parts.len(),
            parts,
            results,
            reading: 0,
            reads_next: VecDeque::new(),
            failed: None,
            request,
            reply,
        };
        for at in 0..ack.parts.len() {
            decide_part(round, ticket, at, &mut ack);
        }
        self.keep_or_answer_ack(round, ticket, ack);
    }

    pub(super) fn ack_fact(
        &mut self,
        round: &mut Round<'_>,
        ticket: u64,
        at: usize,
        fact: AckFact,
    ) {
        let Some(mut ack) = self.0.remove(&ticket) else { return };
        ack.reading -= usize::from(matches!(fact, AckFact::Messages(_)));
        match ack.parts.get_mut(at).map_or(Ok(()), |part| fact.add_to(&mut part.facts)) {
            Ok(()) => {
                let open = ack.open;
                decide_part(round, ticket, at, &mut ack);
                if ack.open < open
                    && let Some(part) = ack.parts.get_mut(at)
                {
                    // They may be large, and the others of the call may take long.
                    part.facts = AckFacts::default();
                }
            }
            Err(error) => {
                ack.failed = Some(round.lookups.failed(&error));
                ack.open -= 1;
            }
        }
        while ack.reading < FILED_FROM_AT_ONCE
            && let Some(next) = ack.reads_next.pop_front()
        {
            decide_part(round, ticket, next, &mut ack);
        }
        self.keep_or_answer_ack(round, ticket, ack);
    }

    fn keep_or_answer_ack(&mut self, round: &mut Round<'_>, ticket: u64, ack: PendingAck) {
        if ack.open > 0 {
            self.0.insert(ticket, ack);
            return;
        }
        let answer = match ack.failed {
            Some(error) => Err(error),
            None => Ok(ack.results.into_iter().flatten().collect::<Vec<_>>()),
        };
        if let (Some(request), Ok(results)) = (ack.request, &answer)
            && let Some(outcome) = outcome::of_acks(results)
        {
            round.draft.remember(request, outcome);
        }

        // The rows that the call changed join this plan when it is finished.
        round.respond_after_entry(ack.reply, answer);
    }
}

fn decide_part(round: &mut Round<'_>, ticket: u64, at: usize, ack: &mut PendingAck) {
    let state = round.state;
    let Some(part) = ack.parts.get(at) else { return };
    let PartitionAcks { partition, tenant, .. } = part.group.call;
    let Some((queue, view)) = round.queue_of_partition(tenant, partition) else {
        fail_part(ack, at, &format!("no partition {partition}"));
        return;
    };
    if let Err(refusal) = check_names(queue, &ack.group) {
        ack.failed = Some(refusal.into());
        ack.open -= 1;
        return;
    }
    let group = round.engine.group(tenant, queue, &ack.group);
    if let Some(error) = wrong_group(round, group, &ack.group, &part.group.call) {
        if let Some(row) = state.partition(partition) {
            round.tallies.acknowledged(row.queue, part.group.items.len());
        }
        return fail_part(ack, at, &error);
    }
    match round.engine.acknowledge(
        state,
        &mut round.draft,
        group,
        &view,
        &part.group.call,
        &part.facts,
    ) {
        AckOutcome::Done(result) => {
            let AckGroup { call, items, .. } = &part.group;
            put_results(&mut ack.results, items, &result);
            ack.open -= 1;
            let failed = result.iter().filter(|it| !matches!(it, ItemResult::Done { .. })).count();
            if let Some(row) = state.partition(partition) {
                round.tallies.acknowledged(row.queue, failed);
            }
            if failed > 0 {
                for at in round.engine.overtaken_items(state, group, call, &part.facts, &result) {
                    if let Some(Some(Err(error))) =
                        items.get(at).and_then(|it| ack.results.get_mut(*it))
                    {
                        error.push_str(OVERTAKEN);
                    }
                }
            }
        }
        AckOutcome::NeedLog(question) => {
            if matches!(question, AckQuestion::Messages { .. }) {
                if ack.reading >= FILED_FROM_AT_ONCE {
                    ack.reads_next.push_back(at);
                    return;
                }
                ack.reading += 1;
            }
            let of = Known::of(state, partition);
            round.lookups.push(Lookup::Ack { ack: (ticket, at), of, question });
        }
        AckOutcome::Refused(refusal) => fail_part(ack, at, &refusal.to_string()),
    }
}

/// The error for an ack that omits or mistakes the group that holds its lease.
pub(super) fn wrong_group(
    round: &Round<'_>,
    group: EngineGroup,
    name: &str,
    call: &PartitionAcks,
) -> Option<String> {
    let lease = if let Some(lease) = call.lease {
        Some(lease?)
    } else {
        // Without a lease id, the only evidence is that nobody consumes the queue without a group.
        let queue = round.state.queue_by_number(round.state.partition(call.partition)?.queue)?;
        if name != QUEUE_MODE || queue.group(QUEUE_MODE).is_some() {
            return None;
        }
        None
    };
    Some(match round.engine.other_holder((call.partition, group), lease)? {
        QUEUE_MODE => {
            format!("{LEASE_LOST}: the pop had no consumerGroup, so the ack must have none")
        }
        holder => format!(
            "{LEASE_LOST}: the ack needs the consumerGroup of its pop, {:?}",
            &holder[..holder.floor_char_boundary(NAME_SHOWN_MAX)]
        ),
    })
}

/// Groups items by partition, lease and group, and names those without a partition.
pub(super) fn group_items(
    tenant: Tenant,
    items: impl Iterator<Item = (Option<String>, Ack)>,
) -> (Vec<AckGroup>, Vec<usize>) {
    let (mut groups, mut strays) = (Vec::new(), Vec::new());
    let mut known: Table<GroupKey, usize> = Table::default();
    // Neighbours mostly share their lease, and often their partition.
    let (mut last, mut parsed) = (None, LastOf::default());
    for (at, (name, item)) in items.enumerate() {
        let Some(partition) = item.partition_id else {
            strays.push(at);
            continue;
        };
        let lease = item.lease.map(|text| parsed.get_with(text, |text| Uuid::parse(text)));
        let key = (partition, lease, name);
        let place = match &last {
            Some((same, place)) if *same == key => *place,
            _ => {
                let place = *known.entry(key.clone()).or_insert_with(|| {
                    let call = PartitionAcks::new(tenant, partition, lease, Vec::new());
                    groups.push(AckGroup { name: key.2.clone(), call, items: Vec::new() });
                    groups.len() - 1
                });
                last = Some((key, place));
                place
            }
        };
        if let Some(group) = groups.get_mut(place) {
            group.items.push(at);
            let (hash, verdict) = (tx_hash(&item.transaction_id), verdict(item.status));
            let mut ack = MessageAck::new(hash, verdict, item.error);
            (ack.delay_ms, ack.delays_key) = (item.delay_ms, item.delays_key);
            (ack.waits_for_room, ack.waited_us) = (item.waits_for_room, item.waited_us);
            (ack.backs_off, ack.lacks_handler) = (item.backs_off, item.lacks_handler);
            group.call.items.push(ack);
        }
    }
    (groups, strays)
}

fn verdict(status: AckStatus) -> Verdict {
    match status {
        AckStatus::Completed => Verdict::Completed,
        AckStatus::Failed => Verdict::Failed,
        AckStatus::Retry => Verdict::Retry,
        AckStatus::DeadLetter => Verdict::Dead,
    }
}

/// None of the part's items is taken.
fn fail_part(ack: &mut PendingAck, at: usize, error: &str) {
    let Some(part) = ack.parts.get(at) else { return };
    for item in &part.group.items {
        if let Some(slot) = ack.results.get_mut(*item) {
            *slot = Some(Err(error.to_owned()));
        }
    }
    ack.open -= 1;
}

fn put_results(results: &mut [Option<AckDoneItem>], items: &[usize], found: &AckResult) {
    for (item, result) in items.iter().zip(found) {
        let result = match result {
            ItemResult::Done { released, dead_lettered, noop } => Ok(AckDone {
                lease_released: *released,
                dead_lettered: *dead_lettered,
                noop: *noop,
            }),
            ItemResult::LeaseLost => Err(LEASE_LOST.to_owned()),
            ItemResult::Unresolved => Err(UNRESOLVED.to_owned()),
        };
        if let Some(slot) = results.get_mut(*item) {
            *slot = Some(result);
        }
    }
}

/// Puts the results of a call of which every item holds.
pub(super) fn put_done(done: &mut [AckDone], items: &[usize], found: &AckResult) {
    for (item, result) in items.iter().zip(found) {
        if let (Some(slot), ItemResult::Done { released, dead_lettered, noop }) =
            (done.get_mut(*item), result)
        {
            *slot =
                AckDone { lease_released: *released, dead_lettered: *dead_lettered, noop: *noop };
        }
    }
}
