//! A deposed leader's writes, which reach the log if its node leads again before they are sent.

use std::time::Duration;

use queen_api::Api;
use serde_json::json;

use super::*;

const GROUP: &str = "billing";
/// Sizes of a group that is in its header, and of one that is in chunks.
const SIZES: [usize; 2] = [1, 3 * CHUNK_BYTES];

/// A group whose leader's name is `writer`, repeated `size` times.
fn group(writer: &str, size: usize) -> Snapshot {
    let mut group = json!(Snapshot::default());
    group["leader"] = writer.repeat(size).into();
    serde_json::from_value(group).unwrap()
}

fn version(rows: &Rows<'_>) -> u64 {
    rows.api
        .topics
        .kafka_row(rows.tenant, &format!("qk:members:{GROUP}"))
        .map_or(0, |row| row.version)
}

/// Writes the group over its current version.
async fn put(rows: &Rows<'_>, group: Snapshot) {
    assert!(rows.put_group(GROUP, group, version(rows)).await.is_ok());
}

#[tokio::test]
async fn a_late_write_leaves_the_group_of_the_successor() {
    let node = queen_broker::fixtures::empty_node();
    let broker = Api::of(node.api());
    let rows = Rows { api: &broker, tenant: Tenant::DEFAULT, timeout: Duration::from_mins(1) };
    for before in [None, Some(SIZES[0]), Some(SIZES[1])] {
        for size in SIZES {
            if let Some(before) = before {
                put(&rows, group("a", before)).await;
            }
            let stale = version(&rows);
            put(&rows, group("b", size)).await;
            let is_intact = || json!(rows.snapshot(GROUP)) == json!(group("b", size));
            for late in SIZES {
                let written = rows.put_group(GROUP, group("c", late), stale).await;
                assert!(written.is_err() && is_intact(), "{late} over {size} after {before:?}");
            }
            let deleted = rows.delete_group(GROUP, stale).await;
            assert!(is_intact(), "{deleted:?} from a deletion of {size} after {before:?}");
            rows.delete_group(GROUP, version(&rows)).await.unwrap();
            assert_eq!(rows.keys("qk:").await.unwrap(), [""; 0]);
        }
    }
    node.stop().unwrap();
}
