//! Switches: a row for each that is off, so that a store of an older build has all of them on.

use queen_model::{Flag, Flags};

use crate::cut::{RowKey, Rows};
use crate::rows::{RowError, TakeRow, VERSION};
use crate::tables::State;

pub(crate) fn key(flag: Flag) -> Vec<u8> {
    flag.name().as_bytes().to_vec()
}

impl Rows for Flags {
    fn encode(&self, key: &RowKey) -> Option<Vec<u8>> {
        matches!(key, RowKey::Flag(flag) if !self.is_on(*flag)).then(off_row)
    }
}

pub(crate) fn off_row() -> Vec<u8> {
    vec![VERSION]
}

/// The switch that a row says is off.
pub(crate) fn from_row(key: &[u8], row: &[u8]) -> Result<Flag, RowError> {
    TakeRow::versioned(row)?.end()?;
    let flag = std::str::from_utf8(key).ok().and_then(Flag::of_name);
    flag.ok_or_else(|| {
        let name = String::from_utf8_lossy(key);
        RowError(format!("the switch {name} is not known to this build"))
    })
}

impl State {
    /// How the switches stand.
    pub fn flags(&self) -> Flags {
        self.flags
    }

    pub(crate) fn set_flag(&mut self, flag: Flag, is_on: bool) {
        self.changes.touch(&RowKey::Flag(flag), &self.flags);
        self.flags.set(flag, is_on);
    }
}
