//! One checkpoint, from its cut of the state to its write.

use parking_lot::RwLock;
use queen_qlog::{DurablePoint, Qlog};
use queen_state::{State, StoredRow};
use queen_store::{Change, Checkpoint, StoreError, Written};

/// Rows encoded under one hold of the state's lock: about a tenth of a millisecond.
const ROWS_PER_HOLD: usize = 256;

/// The changed rows as of one entry, and the synced ends of the logs at that time. Later entries
/// may be applied until it is written.
pub struct Cut {
    point: DurablePoint,
    term: u64,
    rows: Vec<StoredRow>,
}

impl Cut {
    /// Takes the cut. The previous one must have been written.
    pub fn begin(state: &mut State, qlog: &Qlog) -> Self {
        let point = qlog.durable_point(state.applied());
        let mut bytes = Vec::new();
        point.encode(&mut bytes);
        Self { point, term: state.term(), rows: state.begin_cut(&bytes) }
    }

    pub(super) fn term(&self) -> u64 {
        self.term
    }

    /// Encodes up to `max` rows now, which the write would otherwise do.
    pub fn encode(&mut self, state: &State, max: usize) {
        self.rows.extend(state.take_cut_rows(max));
    }

    /// Writes the rows in one transaction, and returns the point that the store then has.
    ///
    /// # Errors
    /// The store's; the node must stop.
    pub fn write(
        self,
        state: &RwLock<State>,
        store: &mut dyn Checkpoint,
        qlog: &Qlog,
    ) -> Result<(DurablePoint, Written), StoreError> {
        let next = || Some(state.read().take_cut_rows(ROWS_PER_HOLD)).filter(|it| !it.is_empty());
        let rows = self.rows.into_iter().chain(std::iter::from_fn(next).flatten());
        let mut changes =
            rows.map(|row| Change { keyspace: row.keyspace, key: row.key, value: row.value });
        let written = store.write(&mut changes)?;
        state.write().finish_cut();
        qlog.point_written(&self.point);
        Ok((self.point, written))
    }
}
