//! Whether a newer message has replaced the original of a dead letter, for conflating groups (R5).

use queen_cycle_core::Round;
use queen_record::ids::{Offset, PartitionId};
use queen_state::{Group, Successor};

use super::CopiesInFlight;

/// Whether entries in flight append anything but marked copies to a partition.
fn has_pushes_in_flight(round: &Round<'_>, in_flight: CopiesInFlight<'_>, id: PartitionId) -> bool {
    let Some(row) = round.state.partition(id) else { return false };
    let appended =
        round.overlay.tip(round.state, id).map_or(0, |tip| tip.last_offset - row.last_offset);
    let marked = in_flight.marked.0.range((id, row.next_offset())..=(id, Offset(u64::MAX))).count();
    usize::try_from(appended).is_ok_and(|count| count > marked)
}

/// Whether a partition may have had more than replays for single groups. Any such message can be
/// newer than a dead letter without an offset.
pub(super) fn has_had_pushes(
    round: &Round<'_>,
    in_flight: CopiesInFlight<'_>,
    id: PartitionId,
) -> bool {
    let has_stored = round.state.partition(id).is_some_and(|row| {
        // No group has an empty name.
        let first = || round.state.group_log("", (id, row)).first(Offset(0));
        row.log_start() > Offset(0) || first() < row.next_offset()
    });
    has_stored || has_pushes_in_flight(round, in_flight, id)
}

/// Whether any group may have a newer message. Conflating groups then skip a copy for all groups.
pub(super) fn is_superseded(
    round: &Round<'_>,
    in_flight: CopiesInFlight<'_>,
    id: PartitionId,
    original: Offset,
) -> bool {
    has_pushes_in_flight(round, in_flight, id)
        || round
            .state
            .partition(id)
            .is_some_and(|row| round.state.is_superseded((id, row), original))
}

/// The answer for the group that failed the message, whose dead letter depends on it.
pub(super) fn of_group(
    round: &Round<'_>,
    in_flight: CopiesInFlight<'_>,
    group: &Group,
    id: PartitionId,
    original: Offset,
) -> Successor {
    let Some(row) = round.state.partition(id).filter(|row| group.conflates_in(row)) else {
        return Successor::None;
    };
    match round.state.successor(group, id, row, original) {
        applied if applied == Successor::Exists || !has_pushes_in_flight(round, in_flight, id) => {
            applied
        }
        _ if group.filter().is_some() || in_flight.open_transactions.appends_to(id) => {
            Successor::Undecided
        }
        _ => Successor::Exists,
    }
}
