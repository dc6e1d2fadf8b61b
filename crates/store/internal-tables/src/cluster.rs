//! The history of a cluster: its truncations, and the clusters that copy it.

use std::borrow::Cow;

use queen_record::ids::Micros;

use super::{InternalTable, ListedTable, MARK};

/// The times at which this history may have lost confirmed writes. A key is the time in 20 digits.
#[derive(Clone, Copy, Debug)]
pub struct TruncationTable;

impl InternalTable for TruncationTable {
    const NAMESPACE: &'static str = "truncations";
    type Key<'a> = Micros;
    type Value<'a> = ();

    fn encode_key(time: Micros) -> Cow<'static, str> {
        format!("{:020}", time.0).into()
    }

    fn encode((): &()) -> Vec<u8> {
        MARK.to_vec()
    }

    fn decode(bytes: &[u8]) -> Option<()> {
        (bytes == MARK).then_some(())
    }
}

impl ListedTable for TruncationTable {
    fn decode_key(text: &str) -> Option<Micros> {
        text.parse().ok().map(Micros)
    }
}

/// The name of each cluster that has a copy of the data. A key is its link ID in 8 hex digits.
#[derive(Clone, Copy, Debug)]
pub struct LinkedClusterTable;

impl InternalTable for LinkedClusterTable {
    const NAMESPACE: &'static str = "linked-clusters";
    type Key<'a> = u32;
    type Value<'a> = &'a str;

    fn encode_key(id: u32) -> Cow<'static, str> {
        format!("{id:08x}").into()
    }

    fn encode(name: &&'_ str) -> Vec<u8> {
        name.as_bytes().to_vec()
    }

    fn decode(bytes: &[u8]) -> Option<&'_ str> {
        str::from_utf8(bytes).ok()
    }
}

impl ListedTable for LinkedClusterTable {
    fn decode_key(text: &str) -> Option<u32> {
        u32::from_str_radix(text, 16).ok()
    }
}
