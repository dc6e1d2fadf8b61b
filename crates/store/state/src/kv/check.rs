//! Rebuilds the indexes and totals of a table of keys or timers from its rows.

use std::collections::BTreeMap;

use super::{ByExpiry, ByKey, KvTable, KvTotals, NEVER};
use crate::check::{Checked, require, same};

impl KvTable {
    /// `what` names the table in the error.
    pub(crate) fn check(&self, what: &str) -> Checked {
        self.check_indexes().map_err(|fault| format!("{what}: {fault}"))
    }

    fn check_indexes(&self) -> Checked {
        let mut names: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        let mut totals: BTreeMap<_, KvTotals> = BTreeMap::new();
        let mut free = Vec::new();
        let mut expiring = 0;
        for (number, space) in (0..).zip(&self.spaces) {
            let Some(space) = space else {
                free.push(number);
                continue;
            };
            require(!space.rows.is_empty(), "an empty namespace is kept")?;
            let tenant = space.name.tenant;
            names.entry(tenant).or_default().insert(space.name.namespace.clone(), number);
            let total = totals.entry(tenant).or_default();
            for ByKey(row) in &space.rows {
                total.rows += 1;
                total.bytes += row.len() as u64;
                require(row.head().space == number, "a row names another namespace")?;
                if row.head().expires != NEVER {
                    expiring += 1;
                    let indexed = self.expiring.get(&ByExpiry(row.clone()));
                    let is_same = indexed.is_some_and(|it| it.0.0.ptr() == row.0.ptr());
                    require(is_same, "a row is missing from the index by time")?;
                }
            }
        }
        same("rows in the index by time", &self.expiring.len(), &expiring)?;
        same("namespaces", &self.names, &names)?;
        same("totals", &self.totals, &totals)?;
        let mut kept_free = self.free.clone();
        kept_free.sort_unstable();
        same("free namespace numbers", &kept_free, &free)
    }
}

#[cfg(test)]
mod tests {
    use queen_model::{KvPut, TimerSet};
    use queen_record::ids::{Micros, Tenant, Uuid};

    use crate::State;

    fn timer(key: &str, due: i64) -> TimerSet {
        TimerSet {
            tenant: Tenant::DEFAULT,
            queue: "q".to_owned(),
            key: key.to_owned(),
            partition: "p".to_owned(),
            due: Micros(due),
            transaction_id: "t".to_owned(),
            id: Uuid([1; 16]),
            payload: "1".into(),
            encrypted: false,
            is_raw: false,
            producer_sub: None,
            created: Micros(1),
            updated: Micros(1),
        }
    }

    #[test]
    fn a_timer_that_an_index_misses_is_found() {
        type Fault = fn(&mut State);
        let faults: [(&str, Fault); 5] = [
            ("missing from the index by time", |it| drop(it.timers.expiring.pop_first())),
            ("rows in the index by time", |it| {
                let stale = it.timers.expiring.first().unwrap().clone();
                it.set_timer(&timer("a", 30), None).unwrap();
                it.timers.expiring.insert(stale);
            }),
            ("totals", |it| it.timers.totals.clear()),
            ("namespaces", |it| it.timers.names.clear()),
            ("have a due time", |it| {
                let row = it.timers.name(Tenant::DEFAULT, "q", "a").unwrap().to_put();
                it.timers.load(&KvPut { expires: None, ..row }).unwrap();
            }),
        ];
        for (expected, plant) in faults {
            let mut state = State::new();
            state.set_timer(&timer("a", 10), None).unwrap();
            state.set_timer(&timer("b", 20), None).unwrap();
            assert_eq!(state.check(), Ok(()));
            plant(&mut state);
            let fault = state.check().unwrap_err();
            assert!(fault.contains("timers") && fault.contains(expected), "{expected}: {fault}");
        }
    }
}
