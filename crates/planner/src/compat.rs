//! Items of earlier releases that have been superseded. They still work, and only tests use them.
#![expect(deprecated, reason = "this module implements the deprecated items")]

use std::collections::BTreeMap;
use std::sync::Arc;

pub use queen_planner_ingest::compat::carry_out;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant, TxHash, Uuid};
use queen_state::State;

use crate::ack::Verdict;
use crate::consume::{
    AckFacts, AckOutcome, AckResult, BundleStep, BundleVerdict, Engine, EngineGroup, GroupAcks,
    MessageAck, PartitionAcks,
};
use crate::draft::Draft;
use crate::overlay::QueueView;

/// One acknowledgment of a call for one partition and lease.
#[deprecated(note = "use `MessageAck`")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AckItem {
    /// Hash of the transactionId.
    pub hash: TxHash,
    /// The verdict.
    pub verdict: Verdict,
    /// Reason, for a dead letter.
    pub error: Option<String>,
}

/// The acknowledgments of one call for one partition and lease.
#[deprecated(note = "use `PartitionAcks`")]
#[derive(Clone, Debug)]
pub struct AckCall {
    /// Whose.
    pub tenant: Tenant,
    /// The partition.
    pub partition: PartitionId,
    /// Whether the call presents a lease, and which; a text that is no UUID matches none.
    pub lease: Option<Option<Uuid>>,
    /// In input order.
    pub items: Vec<AckItem>,
}

/// One call of a transaction.
#[deprecated(note = "use `GroupAcks`")]
#[derive(Clone, Debug)]
pub struct BundleAck {
    /// The group that settles.
    pub group: EngineGroup,
    /// The partition's queue.
    pub queue: QueueView,
    /// What is settled.
    pub call: AckCall,
}

/// The delay in milliseconds that each item of an ack asks for. Missing elements ask for none.
#[deprecated(note = "use `MessageAck::delay_ms`")]
pub type AckDelays = [Option<u32>];

fn partition_acks(call: &AckCall, delays: &AckDelays) -> PartitionAcks {
    let item = |(at, item): (usize, &AckItem)| MessageAck {
        delay_ms: delays.get(at).copied().flatten(),
        ..MessageAck::new(item.hash, item.verdict, item.error.clone())
    };
    let items = call.items.iter().enumerate().map(item).collect();
    PartitionAcks::new(call.tenant, call.partition, call.lease, items)
}

fn group_acks<'d>(
    acks: &[(BundleAck, AckFacts)],
    mut delays: impl Iterator<Item = &'d AckDelays>,
) -> Vec<(GroupAcks, AckFacts)> {
    let convert = |(ack, facts): &(BundleAck, AckFacts)| {
        let call = partition_acks(&ack.call, delays.next().unwrap_or_default());
        (GroupAcks::new(ack.group, ack.queue, call), facts.clone())
    };
    acks.iter().map(convert).collect()
}

impl Engine {
    /// Like [`Engine::seek_cursor`], but the messages that the cursor passes count as completed.
    /// `note` replaces the cursor's own when given.
    #[deprecated(note = "use `commit_position` or `seek_cursor`")]
    pub fn move_cursor(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        route: queen_record::ids::QueueId,
        (place, note): (crate::consume::Place, Option<String>),
        _now: Micros,
    ) {
        self.put_cursor(state, key, route, place, note, crate::ack::Reason::Completed);
    }

    /// Whether a reserved partition must be the only one of its pop.
    #[deprecated(note = "use `is_claim_isolated`")]
    pub fn is_isolated(&self, state: &State, key: (PartitionId, EngineGroup)) -> bool {
        self.reserving_pop(key).is_some_and(|token| self.is_claim_isolated(state, key, token))
    }

    /// The offsets of a reserved claim, if they are not a plain run.
    #[deprecated(note = "use `offsets_claimed_by`")]
    pub fn claimed_offsets(&self, key: (PartitionId, EngineGroup)) -> Option<Arc<[Offset]>> {
        self.offsets_claimed_by(key, self.reserving_pop(key)?)
    }

    /// How many leases of a leased partition have expired since its cursor last moved.
    #[deprecated(note = "use `expired_leases_at`")]
    pub fn expired_leases(&self, key: (PartitionId, EngineGroup)) -> u32 {
        self.expired_leases_at(key, Offset(0))
    }

    /// `moves` are the offsets to which cursors would move. Returns by how much the backlog of each
    /// partition would fall, and the messages that they pass.
    #[deprecated(note = "a cursor with spans does not move to one offset")]
    pub fn relief(
        &self,
        state: (&State, &crate::caps::Caps),
        moves: &BTreeMap<(PartitionId, EngineGroup), Offset>,
    ) -> (BTreeMap<PartitionId, u64>, u64) {
        let passes =
            moves.iter().map(|(key, end)| (*key, std::iter::once(Offset(0)..*end).collect()));
        self.relief_by(state, &passes.collect())
    }

    /// A resume of a queue is applied: wakes the pops that wait for it.
    #[deprecated(note = "use `pause_ended`")]
    pub fn resumed(&mut self, tenant: Tenant, queue: &str) {
        self.pause_ended(tenant, queue, &queen_model::PauseScope::default());
        self.release_held(tenant, queue);
    }

    /// Ends the parts of a lease whose queue, partition and group names `is_allowed` accepts, without counting their delivery.
    /// Returns how many there were.
    #[deprecated(note = "use `release_partitions`")]
    pub fn release_where(
        &mut self,
        state: &State,
        (tenant, lease): (Tenant, Uuid),
        is_allowed: impl Fn(&str, &str, &str) -> bool,
    ) -> u32 {
        self.release_partitions(state, (tenant, lease), None, is_allowed)
    }

    /// Reserves partitions of a queue for a pop.
    #[deprecated(note = "use `claim_any`")]
    pub fn claim(
        &mut self,
        state: &State,
        overlay: &crate::overlay::Overlay,
        group: EngineGroup,
        request: &crate::consume::ClaimRequest,
    ) -> Vec<crate::consume::Claim> {
        self.claim_any(state, overlay, group, request, u32::MAX)
    }

    /// Settles the items of one call for one partition and lease.
    #[deprecated(note = "use `acknowledge`")]
    pub fn ack(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        group: EngineGroup,
        queue: &QueueView,
        call: &AckCall,
        facts: &AckFacts,
    ) -> AckOutcome {
        self.ack_with_delays(state, draft, group, queue, (call, &[]), facts)
    }

    /// Like [`Engine::ack`], for items that may ask for a redelivery delay.
    #[deprecated(note = "use `acknowledge`")]
    pub fn ack_with_delays(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        group: EngineGroup,
        queue: &QueueView,
        (call, delays): (&AckCall, &AckDelays),
        facts: &AckFacts,
    ) -> AckOutcome {
        self.acknowledge(state, draft, group, queue, &partition_acks(call, delays), facts)
    }

    /// Judges all calls in order; changes nothing.
    #[deprecated(note = "use `judge_transaction`")]
    pub fn judge_bundle(
        &mut self,
        state: &State,
        now: Micros,
        acks: &[(BundleAck, AckFacts)],
    ) -> BundleVerdict {
        self.judge_transaction(state, now, &group_acks(acks, std::iter::empty()))
    }

    /// Carries out what was judged to hold; returns the results of each call.
    #[deprecated(note = "use `settle_transaction`")]
    pub fn settle_bundle(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        acks: &[(BundleAck, AckFacts)],
        steps: Vec<BundleStep>,
    ) -> Vec<AckResult> {
        self.settle_bundle_with_delays(state, draft, acks, steps, std::iter::empty())
    }

    /// Like [`Engine::settle_bundle`], with the redelivery delays that each call asks for.
    #[deprecated(note = "use `settle_transaction`")]
    pub fn settle_bundle_with_delays<'d>(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        acks: &[(BundleAck, AckFacts)],
        steps: Vec<BundleStep>,
        delays: impl Iterator<Item = &'d AckDelays>,
    ) -> Vec<AckResult> {
        self.settle_transaction(state, draft, &group_acks(acks, delays), steps)
    }

    /// Moves the expiry of every live part under a lease id.
    #[deprecated(note = "use `extend_where`")]
    pub fn extend(
        &mut self,
        state: &State,
        tenant: Tenant,
        lease: Uuid,
        times: (Micros, i64),
    ) -> (u32, Option<Micros>) {
        self.extend_where(state, (tenant, lease), times, |_, _, _| true)
    }

    /// Takes back one partition of a lease whose response was not delivered.
    #[deprecated(note = "use `revoke_lease`")]
    pub fn revoke(
        &mut self,
        state: &State,
        group: EngineGroup,
        partition: PartitionId,
        lease: Uuid,
    ) {
        self.revoke_cursor(state, (partition, group), lease);
    }
}
