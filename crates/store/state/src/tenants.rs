//! Which tenants have data.

use std::collections::BTreeSet;

use queen_record::ids::Tenant;

use crate::State;

impl State {
    /// The tenants with a queue, a key, a timer, a stream query or the options of an ephemeral queue.
    pub fn tenants(&self) -> BTreeSet<Tenant> {
        let queues = self.catalog.all_queues().map(|queue| queue.tenant);
        let ephemeral = self.ephemerals().map(|(tenant, ..)| tenant);
        let keyed = self.kv.tenants().chain(self.timers.tenants());
        queues.chain(ephemeral).chain(keyed).chain(self.query_tenants()).collect()
    }
}
