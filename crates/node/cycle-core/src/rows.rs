//! Reads and changes the broker's own KV rows in a round.

use queen_model::INTERNAL_TENANT;
use queen_ops::kv::{KvAction, KvOp, KvRead, KvResult};
use queen_planner_ingest::kv;
use queen_record::ids::Tenant;

use crate::Round;

impl Round<'_> {
    /// Plans operations on keys, of which none is required.
    pub fn change_keys(&mut self, tenant: Tenant, ops: &[KvOp]) -> Vec<KvResult> {
        let Ok(judged) = kv::judge(self.state, self.kv, &self.draft, tenant, ops) else {
            unreachable!("only a required operation can be refused")
        };
        judged.carry_out(&mut self.draft, self.kv, self.plan, tenant)
    }

    /// Changes rows of the internal tenant.
    pub fn change_internal_rows(&mut self, namespace: &str, actions: Vec<KvAction>) {
        let op = |action| KvOp { namespace: namespace.to_owned(), action, is_required: false };
        let ops: Vec<_> = actions.into_iter().map(op).collect();
        self.change_keys(INTERNAL_TENANT, &ops);
    }

    /// The rows of the internal tenant with a prefix, including those in flight.
    pub fn read_rows(&self, namespace: &str, prefix: &str, keys_only: bool) -> Vec<KvRead> {
        let mut all: Vec<KvRead> = Vec::new();
        loop {
            let after = all.last().map(|row| row.key.clone());
            let action = KvAction::GetPrefix {
                prefix: prefix.to_owned(),
                after,
                limit: usize::MAX,
                keys_only,
            };
            let ops = [KvOp { namespace: namespace.to_owned(), action, is_required: false }];
            let judged = kv::judge(self.state, self.kv, &self.draft, INTERNAL_TENANT, &ops);
            let Ok(Some(KvResult::Page { rows, is_cut })) =
                judged.map(|it| it.into_results().pop())
            else {
                unreachable!("a read of a prefix returns a page")
            };
            all.extend(rows);
            if !is_cut {
                return all;
            }
        }
    }
}
