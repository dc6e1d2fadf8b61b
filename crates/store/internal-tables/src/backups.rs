//! What a cluster knows about its backups.

use std::borrow::Cow;

use queen_record::ids::Uuid;

use super::{InternalTable, ListedTable};

const NAMESPACE: &str = "backups";

/// One row, `history`, with the 16 bytes of the history ID. Every copy of the data has it.
#[derive(Clone, Copy, Debug)]
pub struct HistoryIdTable;

impl InternalTable for HistoryIdTable {
    const NAMESPACE: &'static str = NAMESPACE;
    type Key<'a> = ();
    type Value<'a> = Uuid;

    fn encode_key((): ()) -> Cow<'static, str> {
        Cow::Borrowed("history")
    }

    fn encode(id: &Uuid) -> Vec<u8> {
        id.0.to_vec()
    }

    fn decode(bytes: &[u8]) -> Option<Uuid> {
        bytes.try_into().ok().map(Uuid)
    }
}

/// One empty row, `verified`, which is written whenever a backup has been verified.
#[derive(Clone, Copy, Debug)]
pub struct VerifiedBackupTable;

impl InternalTable for VerifiedBackupTable {
    const NAMESPACE: &'static str = NAMESPACE;
    type Key<'a> = ();
    type Value<'a> = ();

    fn encode_key((): ()) -> Cow<'static, str> {
        Cow::Borrowed("verified")
    }

    fn encode((): &()) -> Vec<u8> {
        Vec::new()
    }

    fn decode(bytes: &[u8]) -> Option<()> {
        bytes.is_empty().then_some(())
    }
}

/// The number of backups of other histories in each directory, as a `u32`.
///
/// The key is the name of the directory's newest backup. A path or a host name would not tell a
/// shared directory from one on each host.
#[derive(Clone, Copy, Debug)]
pub struct ForeignBackupTable;

impl InternalTable for ForeignBackupTable {
    const NAMESPACE: &'static str = "foreign-backups";
    type Key<'a> = &'a str;
    type Value<'a> = u32;

    fn encode_key(name: &'_ str) -> Cow<'static, str> {
        name.to_owned().into()
    }

    fn encode(count: &u32) -> Vec<u8> {
        count.to_le_bytes().to_vec()
    }

    fn decode(bytes: &[u8]) -> Option<u32> {
        bytes.try_into().ok().map(u32::from_le_bytes)
    }
}

impl ListedTable for ForeignBackupTable {
    fn decode_key(text: &str) -> Option<&'_ str> {
        Some(text)
    }
}
