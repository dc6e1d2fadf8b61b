//! The front door of ephemeral queues.

use std::time::Duration;

use bytes::Bytes;
use queen_api::CallError;
use queen_api::ephemeral::{
    Delivered, Depth, EphemeralError, EphemeralList, EphemeralPop, EphemeralPush, EphemeralQueues,
    GivenOptions, Outcome, Pop, Removed, Settle,
};
use queen_api::offload::offload;
use queen_cycle::{Command, DeclareCommand};
use queen_ephemeral::{Engine, Push};
use queen_model::{EphemeralOptions, Flag};
use queen_record::ids::{Micros, Tenant};
use queen_service::Data;

use super::Broker;
use crate::shared::Shared;

/// Queues that are listed, and messages that are settled, under one hold of the lock.
const HELD_QUEUES: usize = 1000;
const HELD_VERDICTS: usize = 1000;

/// Does something with the queues, if this node has them.
fn act<T>(shared: &Shared, act: impl FnOnce(&mut Engine, Micros) -> T) -> Result<T, CallError> {
    shared.ephemeral.act(act).map_err(|_| shared.node.lifecycle.gone())
}

impl Broker {
    /// Declares a queue, or declares it no more; whether it was.
    async fn declare(
        &self,
        tenant: Tenant,
        queue: String,
        options: Option<EphemeralOptions>,
        deadline: Duration,
    ) -> Result<bool, CallError> {
        let command = |reply| Command::Declare(DeclareCommand { tenant, queue, options, reply });
        self.shared.service.call(deadline, command).await
    }
}

#[queen_api::async_trait]
impl EphemeralQueues for Broker {
    fn ephemeral_push(&self, push: EphemeralPush<'_>) -> Result<(), EphemeralError> {
        self.shared.check_flag(Flag::Ephemeral)?;
        // Only a consumer frees this memory, so these pushes stop one level before the durable ones.
        if self.shared.node.memory.pressure() != queen_api::MemoryPressure::None {
            return Err(CallError::from(queen_api::Unserved::MemoryPressure).into());
        }
        let EphemeralPush { tenant, queue, partition, payloads } = push;
        let bytes: usize = payloads.iter().map(|payload| payload.len()).sum();
        // Each in a buffer of its own: one message must not keep the request that it came with.
        let copied = || payloads.iter().map(|payload| Bytes::copy_from_slice(payload)).collect();
        let payloads: Vec<Bytes> = offload(bytes, copied);
        let push = Push { tenant, queue, partition, payloads: &payloads };
        Ok(act(&self.shared, |engine, now| engine.push(now, push))??)
    }

    async fn ephemeral_pop(
        &self,
        EphemeralPop { pop, wait, is_confined, .. }: EphemeralPop,
    ) -> Result<Vec<Delivered>, EphemeralError> {
        self.shared.check_flag(Flag::Ephemeral)?;
        let popped = self.shared.ephemeral.pop((&pop, is_confined), wait).await;
        Ok(popped.map_err(|_| self.shared.node.lifecycle.gone())??)
    }

    fn ephemeral_give_back(&self, pop: &Pop, leases: &[Delivered]) {
        // A node that no longer leads has no leases.
        drop(act(&self.shared, |engine, now| {
            for message in leases {
                engine.give_back(now, pop, message);
            }
        }));
    }

    fn ephemeral_settle(&self, settle: Settle<'_>) -> Result<Vec<Outcome>, EphemeralError> {
        let Settle { tenant, queue, group, verdicts } = settle;
        let mut outcomes = Vec::with_capacity(verdicts.len());
        for verdicts in verdicts.chunks(HELD_VERDICTS) {
            act(&self.shared, |engine, now| {
                outcomes.extend(
                    verdicts.iter().map(|(id, verdict)| {
                        engine.settle(now, (tenant, queue), group, id, *verdict)
                    }),
                );
            })?;
        }
        Ok(outcomes)
    }

    async fn ephemeral_configure(
        &self,
        tenant: Tenant,
        queue: String,
        given: GivenOptions,
        deadline: Duration,
    ) -> Result<EphemeralOptions, EphemeralError> {
        self.shared.check_flag(Flag::Ephemeral)?;
        let options = act(&self.shared, |engine, _| engine.options(&given))?;
        self.declare(tenant, queue, Some(options), deadline).await?;
        Ok(options)
    }

    fn ephemeral_reset(&self, tenant: Tenant, queue: &str) -> Result<u64, EphemeralError> {
        Ok(act(&self.shared, |engine, now| engine.reset(now, tenant, queue))?)
    }

    async fn ephemeral_delete(
        &self,
        tenant: Tenant,
        queue: String,
        deadline: Duration,
    ) -> Result<Removed, EphemeralError> {
        // What was declared is gone with its declaration.
        let was_declared = self.declare(tenant, queue.clone(), None, deadline).await?;
        let existed = act(&self.shared, |engine, _| engine.remove(tenant, &queue))?;
        Ok(Removed { existed: existed || was_declared, was_declared })
    }

    async fn ephemeral_queues(&self, tenant: Tenant) -> Result<EphemeralList, EphemeralError> {
        let shared = self.shared.clone();
        let read = move |_: &Data| {
            let mut list = EphemeralList::default();
            loop {
                let last = list.queues.last().map(|row| row.queue.clone());
                let (page, node_bytes) = act(&shared, |engine, now| {
                    let page = engine.queues(now, tenant, last.as_deref(), HELD_QUEUES);
                    (page, engine.bytes())
                })?;
                let is_last = page.len() < HELD_QUEUES;
                list.queues.extend(page);
                list.node_bytes = node_bytes;
                if is_last {
                    return Ok(list);
                }
            }
        };
        Ok(self.shared.service.read(read).await?)
    }

    async fn ephemeral_depth(
        &self,
        tenant: Tenant,
        queue: String,
        group: Option<String>,
    ) -> Result<Option<Depth>, EphemeralError> {
        let shared = self.shared.clone();
        let depth = self.shared.service.read(move |_| {
            act(&shared, |engine, now| engine.depth(now, tenant, &queue, group.as_deref()))
        });
        Ok(depth.await?)
    }
}
