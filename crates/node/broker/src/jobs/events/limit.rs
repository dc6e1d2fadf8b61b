//! The byte limit of job events.
//!
//! Events must never be why a push is refused. Their limit is therefore a share of the room that
//! pushes still have, on the member that has the least. It reaches zero ahead of the disk limit,
//! because reclaim takes some seconds to free their files.

use queen_members::{DiskSpace, MeasuredAllowance, Member};

use crate::local::LocalNode;

const ROOM_DIVISOR: u64 = 16;
/// The room that does not count: this share of the free space, up to a size.
const MARGIN_DIVISOR: u64 = 4;
const MARGIN_BYTES_MAX: u64 = 256 << 20;

/// The bytes that the events of all tenants may take now.
pub(super) fn bytes_max(node: &LocalNode) -> u64 {
    let members = node.lifecycle.cluster.get().map(|it| it.members().members).unwrap_or_default();
    let volumes = members.iter().filter_map(Member::space).chain(node.disk_gate.report());
    volumes.map(of_volume).min().unwrap_or(u64::MAX)
}

fn of_volume(space: DiskSpace) -> u64 {
    if space.is_full {
        return 0;
    }
    let room = MeasuredAllowance::of(Some(space)).room.below_limit_bytes.min(space.push_bytes);
    // The usage is rounded up, so pushes are refused one percent of the volume before the limit.
    let one_percent = space.free_bytes / u64::from(100 - space.used_percent.min(99));
    let margin = one_percent + MARGIN_BYTES_MAX.min(space.free_bytes / MARGIN_DIVISOR);
    room.saturating_sub(margin) / ROOM_DIVISOR
}
