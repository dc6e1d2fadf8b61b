//! Two tenants that use the same names and message IDs. Each has a model of its own, which only its
//! own steps change, so any effect on the other tenant fails a comparison.

use std::collections::BTreeMap;
use std::mem::swap;

use queen_model::OpenTransactionId;
use queen_record::ids::{Tenant, Uuid};

use super::model::Model;
use super::pops::Poll;
use super::quotas::Account;
use super::timers::Timer;
use super::world::World;

pub(super) const TENANTS: [Tenant; 2] = [Tenant::DEFAULT, Tenant(Uuid([2; 16]))];

/// The fields of [`World`] for the tenant whose turn it is not.
#[derive(Default)]
pub(super) struct IdleTenant {
    tenant: Tenant,
    model: Model,
    polls: Vec<Poll>,
    counter: u64,
    query: Uuid,
    timers: BTreeMap<usize, Timer>,
    transaction: Option<(OpenTransactionId, i64)>,
    account: Account,
}

impl World {
    pub(super) fn add_second_tenant(&mut self) {
        let model = Model { now: self.model.now, ..Model::default() };
        self.idle = Some(IdleTenant { tenant: TENANTS[1], model, ..IdleTenant::default() });
        self.swap_tenants();
        self.set_up_tenant();
        self.swap_tenants();
    }

    pub(super) fn select_tenant(&mut self, index: usize) {
        if self.tenant != TENANTS[index] {
            self.swap_tenants();
        }
    }

    fn swap_tenants(&mut self) {
        let Some(idle) = &mut self.idle else { return };
        swap(&mut self.tenant, &mut idle.tenant);
        swap(&mut self.model, &mut idle.model);
        swap(&mut self.polls, &mut idle.polls);
        swap(&mut self.counter, &mut idle.counter);
        swap(&mut self.query, &mut idle.query);
        swap(&mut self.timers, &mut idle.timers);
        swap(&mut self.transaction, &mut idle.transaction);
        swap(&mut self.account, &mut idle.account);
    }

    pub(super) fn for_each_tenant(
        &mut self,
        mut action: impl FnMut(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        action(self)?;
        if self.idle.is_some() {
            self.swap_tenants();
            action(self).map_err(|why| format!("the other tenant: {why}"))?;
            self.swap_tenants();
        }
        Ok(())
    }

    pub(super) fn is_other_tenant_full(&self) -> bool {
        self.idle.as_ref().is_some_and(|idle| idle.account.is_full())
    }

    /// A number for a poll or an open transaction, which the tenants must not share.
    pub(super) fn new_token(&mut self) -> u64 {
        self.counter += 1;
        2 * self.counter + u64::from(self.tenant != TENANTS[0])
    }
}
