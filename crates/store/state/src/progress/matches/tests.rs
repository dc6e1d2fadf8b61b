//! The bitmaps of a filtered group, compared with plain lists.

use queen_model::{Effect, ExtensionEffect, FilterSet, GroupUpsert, SubscriptionMode};
use queen_record::ids::{Micros, Tenant, Uuid};

use super::*;
use crate::{RowPlace, State, fixtures};

const ID: PartitionId = PartitionId(1);
const NEXT: u64 = 200_000;

fn filtered() -> State {
    let (tenant, id, now) = (Tenant::DEFAULT, Uuid([2; 16]), Micros(1));
    let versions = vec![(now, "data exists".to_owned())];
    let effects = vec![
        fixtures::queue(id, now),
        fixtures::partition(ID, Uuid([3; 16]), "q", "p", now),
        Effect::GroupUpsert(GroupUpsert {
            tenant,
            queue: "q".into(),
            group: "g".into(),
            id,
            mode: SubscriptionMode::All,
            subscribe_at: Micros(0),
            conflation: false,
            registered: now,
        }),
        ExtensionEffect::FilterSet(FilterSet::new(tenant, "q", "g", versions).into()).into(),
    ];
    let mut state = State::new();
    state.apply(state.applied().next(), 1, &fixtures::first_entry(now, effects)).unwrap();
    state.partitions.change(&mut state.changes, ID).unwrap().last_offset = NEXT.cast_signed() - 1;
    state
}

fn offsets(range: &Range<u64>) -> Range<Offset> {
    Offset(range.start)..Offset(range.end)
}

#[test]
fn a_selection_agrees_with_plain_lists_and_is_read_back() {
    let evaluated = [0..70_000, 70_010..150_000];
    let runs = [3..9, 65_530..65_540, 70_020..70_021, 131_072..131_075];
    let mut state = filtered();
    state.add_gap(ID, offsets(&(4..5)));
    state.address(ID, Offset(5), "other").unwrap();
    state.address(ID, Offset(20), "g").unwrap();
    for range in evaluated.iter().rev().chain(&evaluated) {
        let matches = runs.iter().filter(|run| range.contains(&run.start)).map(offsets).collect();
        state.apply_evaluated(&Evaluated::new(ID, 1, offsets(range), matches));
    }
    state.add_gap(ID, offsets(&(65_535..65_537)));
    let is_known = |at: &u64| evaluated.iter().any(|range| range.contains(at));
    let is_match = |at: &u64| {
        *at == 20 || runs.iter().any(|run| run.contains(at)) && ![4, 5, 65_535, 65_536].contains(at)
    };
    let selection = state.selection(ID, "g").unwrap();
    let edges = runs.iter().chain(&evaluated).flat_map(|range| [range.start, range.end]);
    for at in edges.flat_map(|edge| edge.saturating_sub(1)..=edge + 1) {
        let rest = offsets(&(at..NEXT));
        assert_eq!(selection.result(Offset(at)), is_known(&at).then(|| is_match(&at)), "{at}");
        assert_eq!(selection.count(rest.clone()), (at..NEXT).filter(is_match).count() as u64);
        let next = (at..NEXT).find(|it| is_match(it) || !is_known(it));
        assert_eq!(Some(selection.next(Offset(at)).0), next, "{at}");
        let batch = (at..NEXT).take_while(is_known).filter(is_match).take(12).map(Offset);
        assert_eq!(selection.batch(rest, 12), batch.collect::<Vec<_>>(), "{at}");
    }
    assert_eq!(selection.unevaluated(offsets(&(0..NEXT))), offsets(&(70_000..70_010)));

    let mut rows = state.begin_cut(&[]);
    rows.extend(state.take_cut_rows(100));
    state.finish_cut();
    rows.sort_by_key(|row| crate::Keyspace::ALL.iter().position(|it| *it == row.keyspace));
    let mut loaded = State::new();
    for row in rows {
        loaded.load_row(row.keyspace, &row.key, &row.value.unwrap()).unwrap();
    }
    assert_eq!(loaded.digest(), state.digest());
    assert_eq!(loaded.selection(ID, "g").unwrap().count(offsets(&(0..NEXT))), 17);
    let walked = loaded.unchanged_rows(&mut RowPlace::default(), 100).unwrap();
    assert_eq!(walked.iter().filter(|row| is_key(&row.key)).count(), 3);

    state.progress.drop_matches_below(&mut state.changes, ID, Offset(131_073));
    assert_eq!(state.selection(ID, "g").unwrap().count(offsets(&(0..NEXT))), 2);
    assert_eq!(state.progress.matches.len(), 1);
}
