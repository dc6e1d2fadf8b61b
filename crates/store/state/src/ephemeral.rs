//! Ephemeral queues that are declared, by name. What they hold is in nobody's rows.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use queen_model::{EphemeralOptions, EphemeralSet, ephemeral_from_bytes, ephemeral_to_bytes};
use queen_record::ids::{Tenant, Uuid};

use crate::cut::{RowKey, Rows};
use crate::rows::{RowError, TakeRow, VERSION};
use crate::tables::State;

/// Whose queue, and its name.
pub(crate) type EphemeralName = (Tenant, Arc<str>);

/// The declared queues of all tenants.
pub(crate) type EphemeralTable = BTreeMap<EphemeralName, EphemeralOptions>;

/// Key of a row: tenant and queue. The planner refuses names that are too long for it.
pub(crate) fn key(name: &EphemeralName) -> Vec<u8> {
    [&name.0.0.0[..], name.1.as_bytes()].concat()
}

/// The row of a declared queue.
pub(crate) fn row(options: &EphemeralOptions) -> Vec<u8> {
    let mut row = vec![VERSION];
    ephemeral_to_bytes(options, &mut row);
    row
}

/// A declared queue as it is stored.
pub(crate) fn from_row(key: &[u8], row: &[u8]) -> Result<EphemeralSet, RowError> {
    let short = || RowError("the key is short".to_owned());
    let (tenant, queue) = key.split_first_chunk::<16>().ok_or_else(short)?;
    let queue = std::str::from_utf8(queue).map_err(|error| RowError(error.to_string()))?;
    let options = ephemeral_from_bytes(TakeRow::versioned(row)?.rest())?;
    Ok(EphemeralSet { tenant: Tenant(Uuid(*tenant)), queue: queue.to_owned(), options })
}

impl Rows for EphemeralTable {
    fn encode(&self, key: &RowKey) -> Option<Vec<u8>> {
        let RowKey::Ephemeral(name) = key else { return None };
        self.get(name).map(row)
    }
}

impl State {
    /// The options of an ephemeral queue that is declared.
    pub fn ephemeral(&self, tenant: Tenant, queue: &str) -> Option<&EphemeralOptions> {
        self.ephemeral.get(&(tenant, Arc::from(queue)))
    }

    /// The declared ephemeral queues of all tenants.
    pub fn ephemerals(&self) -> impl Iterator<Item = (Tenant, &str, &EphemeralOptions)> + '_ {
        self.ephemeral.iter().map(|((tenant, queue), options)| (*tenant, &**queue, options))
    }

    /// The names above one, in their order.
    pub(crate) fn ephemerals_above(
        &self,
        last: Option<&EphemeralName>,
    ) -> impl Iterator<Item = EphemeralName> + '_ {
        let from = last.map_or(Bound::Unbounded, |last| Bound::Excluded(last.clone()));
        self.ephemeral.range((from, Bound::Unbounded)).map(|(name, _)| name.clone())
    }

    pub(crate) fn load_ephemeral(&mut self, key: &[u8], row: &[u8]) -> Result<(), RowError> {
        let EphemeralSet { tenant, queue, options } = from_row(key, row)?;
        self.ephemeral.insert((tenant, queue.into()), options);
        Ok(())
    }

    pub(crate) fn set_ephemeral(&mut self, set: &EphemeralSet) {
        let name: EphemeralName = (set.tenant, Arc::from(&*set.queue));
        self.changes.touch(&RowKey::Ephemeral(name.clone()), &self.ephemeral);
        self.ephemeral.insert(name, set.options);
    }

    pub(crate) fn delete_ephemeral(&mut self, tenant: Tenant, queue: &str) -> Result<(), String> {
        let name: EphemeralName = (tenant, Arc::from(queue));
        if !self.ephemeral.contains_key(&name) {
            return Err(format!("ephemeral queue {queue} is not declared"));
        }
        self.changes.touch(&RowKey::Ephemeral(name.clone()), &self.ephemeral);
        self.ephemeral.remove(&name);
        Ok(())
    }
}
