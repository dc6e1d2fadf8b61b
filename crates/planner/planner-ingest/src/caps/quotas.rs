//! What the tenants with a quota store. The counts only rise, until a push would be refused: then they are measured again.

use std::collections::VecDeque;

use queen_model::{Effect, Entry, Quota, Refusal};
use queen_record::ids::Tenant;
use queen_state::State;

use super::{Addition, Earlier, Exemption, Table};

/// A job that pushes no more than it acknowledges may exceed a quota by one part in so many.
pub(super) const MARGIN: u64 = 10;

/// Bytes and partitions.
type Amount = (u64, u64);

struct Account {
    quota: Quota,
    used: Amount,
    /// The last applied plan when that was measured.
    measured_at: u64,
}

#[derive(Default)]
pub(super) struct Quotas {
    tenants: Table<Tenant, Account>,
    /// What each plan in flight adds, for every tenant: an earlier plan may set its first quota.
    in_flight: VecDeque<(u64, Tenant, Amount)>,
}

impl Quotas {
    pub(super) fn is_empty(&self) -> bool {
        self.tenants.is_empty()
    }

    pub(super) fn load(&mut self, state: &State, tenant: Tenant) {
        let Some(quota) = state.quota(tenant) else {
            self.tenants.remove(&tenant);
            return;
        };
        let planned = self.in_flight.iter().filter(|(_, of, _)| *of == tenant);
        let used =
            planned.fold(state.quota_use(tenant), |sum, (.., it)| (sum.0 + it.0, sum.1 + it.1));
        self.tenants.insert(tenant, Account { quota, used, measured_at: state.applied().0 });
    }

    pub(super) fn check(
        &mut self,
        state: &State,
        addition: &Addition<'_>,
        earlier: Option<&mut Earlier>,
    ) -> Result<(), Refusal> {
        let (tenant, mut adding) =
            (addition.tenant, (addition.bytes, addition.is_new_partition.into()));
        let has_margin =
            earlier.as_ref().is_some_and(|it| matches!(it.exemption, Exemption::BalancedJob));
        if let Some(earlier) = earlier {
            adding = (adding.0 + earlier.bytes, adding.1 + earlier.partitions);
            (earlier.bytes, earlier.partitions) = adding;
        }
        let Some(Account { quota, used, measured_at }) = self.tenants.get(&tenant) else {
            return Ok(());
        };
        let exceeded = |name, max: Option<u64>, used: u64, adding: u64| {
            let margin = |max: u64| if has_margin { max.div_ceil(MARGIN) } else { 0 };
            let max =
                max.filter(|max| adding > 0 && used + adding > max.saturating_add(margin(*max)))?;
            Some(Refusal::QuotaExceeded {
                name,
                excess: queen_model::Excess { used, max, adding }.into(),
            })
        };
        let refusal = exceeded("maxBytes", quota.max_bytes, used.0, adding.0)
            .or_else(|| exceeded("maxPartitions", quota.max_partitions, used.1, adding.1));
        if refusal.is_none() || *measured_at == state.applied().0 {
            return refusal.map_or(Ok(()), Err);
        }
        self.load(state, tenant);
        let exemption = if has_margin { Exemption::BalancedJob } else { Exemption::None };
        let mut sum =
            Earlier { bytes: adding.0, partitions: adding.1, exemption, ..Earlier::default() };
        self.check(
            state,
            &Addition { bytes: 0, is_new_partition: false, ..*addition },
            Some(&mut sum),
        )
    }

    pub(super) fn add(&mut self, plan: u64, tenant: Tenant, (bytes, partitions): Amount) {
        if let Some(Account { used, .. }) = self.tenants.get_mut(&tenant) {
            *used = (used.0 + bytes, used.1 + partitions);
        }
        match self.in_flight.back_mut().filter(|(last, of, _)| (*last, *of) == (plan, tenant)) {
            Some((.., sum)) => *sum = (sum.0 + bytes, sum.1 + partitions),
            None => self.in_flight.push_back((plan, tenant, (bytes, partitions))),
        }
    }

    pub(super) fn applied(&mut self, plan: u64, entry: &Entry) {
        while self.in_flight.pop_front_if(|(first, ..)| *first <= plan).is_some() {}
        if self.is_empty() {
            return;
        }
        for effect in &entry.effects {
            if let Effect::DlqInsert(letter) = effect
                && let Some(account) = self.tenants.get_mut(&letter.tenant)
            {
                account.used.0 += letter.payload.len() as u64;
            }
        }
    }
}
