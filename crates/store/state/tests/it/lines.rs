//! The kinds of lines, and the rows of many spans, through checkpoints and loads.

use std::collections::BTreeMap;

use queen_model::{CursorSet, Effect, ExtensionEffect, Span, SpanChanges};
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{Keyspace, State, fixtures};

use crate::support::{T, apply, try_apply, with_partitions};

const LINE: PartitionId = PartitionId(1);

/// The rows of all checkpoints so far, in the order of a load.
#[derive(Default)]
struct Stored(BTreeMap<(usize, Vec<u8>), Vec<u8>>);

impl Stored {
    /// Writes a checkpoint, and checks that it loads as the same state. Returns the bytes that it
    /// has written to the table of cursors.
    fn checkpoint(&mut self, state: &mut State) -> usize {
        let mut rows = state.begin_cut(b"");
        rows.extend(state.take_cut_rows(usize::MAX));
        state.finish_cut();
        let mut bytes = 0;
        for row in rows {
            let table = Keyspace::ALL.iter().position(|it| *it == row.keyspace).unwrap();
            if row.keyspace == Keyspace::Cursors {
                bytes += row.value.as_ref().map_or(0, Vec::len);
            }
            match row.value {
                Some(value) => self.0.insert((table, row.key), value),
                None => self.0.remove(&(table, row.key)),
            };
        }
        assert_eq!(self.load().digest(), state.digest());
        bytes
    }

    fn load(&self) -> State {
        let mut state = State::new();
        for ((table, key), value) in &self.0 {
            let keyspace = Keyspace::ALL[*table];
            assert_eq!(queen_state::stored_again(keyspace, key, value).unwrap(), *value);
            state.load_row(keyspace, key, value).unwrap();
        }
        state.end_load();
        state
    }

    fn cursor_rows(&self) -> usize {
        self.0.keys().filter(|(table, _)| Keyspace::ALL[*table] == Keyspace::Cursors).count()
    }
}

/// Spans of one job each.
fn spans(ended: &[u64], jobs: impl Iterator<Item = u64>) -> Effect {
    let span = |job| Span { first: Offset(job), end: Offset(job + 1), ..Span::default() };
    let ended = ended.iter().map(|job| Offset(job + 1)).collect();
    let changes = SpanChanges { ended, set: jobs.map(span).collect(), ..SpanChanges::default() };
    ExtensionEffect::CursorSpans { id: LINE, group: "g".into(), changes }.into()
}

fn change(state: &mut State, effect: Effect) {
    apply(state, effect);
    apply(state, Effect::CursorSet(CursorSet { committed: 9999, ..fixtures::cursor(LINE, "g") }));
}

#[test]
fn from_version_16_on_a_checkpoint_writes_only_the_changed_blocks_of_many_spans() {
    let (mut state, mut stored) = (with_partitions(1), Stored::default());
    apply(&mut state, Effect::CatalogueSet { version: 15 });
    change(&mut state, spans(&[], 0..5000));
    let whole = stored.checkpoint(&mut state);
    assert_eq!(stored.cursor_rows(), 1, "a member of the previous release must read it");
    apply(&mut state, Effect::CatalogueSet { version: 16 });
    change(&mut state, spans(&[7], 0..0));
    stored.checkpoint(&mut state);
    assert_eq!(stored.cursor_rows(), 1 + 5000_usize.div_ceil(256));

    let mut state = stored.load();
    change(&mut state, spans(&[8], 5000..5001));
    assert!(stored.checkpoint(&mut state) < whole / 10);
    let rest: Vec<_> = (0..5001).filter(|job| ![7, 8].contains(job)).collect();
    change(&mut state, spans(&rest[1..], 0..0));
    stored.checkpoint(&mut state);
    assert_eq!(stored.cursor_rows(), 2);
    apply(&mut state, Effect::CursorDelete { id: LINE, group: "g".to_owned() });
    stored.checkpoint(&mut state);
    assert_eq!(stored.cursor_rows(), 0);
}

#[test]
fn a_span_that_overlaps_a_neighbour_is_not_applied() {
    for (first, end) in [(0, 2), (2, 4), (1, 1)] {
        let mut state = with_partitions(1);
        change(&mut state, spans(&[], [0, 2].into_iter()));
        let set = vec![Span { first: Offset(first), end: Offset(end), ..Span::default() }];
        let changes = SpanChanges { set, ..SpanChanges::default() };
        let effect = ExtensionEffect::CursorSpans { id: LINE, group: "g".into(), changes };
        assert!(try_apply(&mut state, effect.into(), Micros(1000)).is_err(), "{first}..{end}");
    }
}

fn give_kind(state: &mut State, id: u64, name: &str) -> Option<u32> {
    let id = PartitionId(id);
    apply(state, ExtensionEffect::Kind { id, name: name.into() }.into());
    state.partition(id).unwrap().kind().map(|number| number.0.get())
}

#[test]
fn a_kind_leaves_with_its_last_partition_and_its_number_is_not_used_again() {
    let (mut state, mut stored) = (with_partitions(4), Stored::default());
    let given = [(1, "mail"), (2, "sms"), (3, "sms"), (1, "other")];
    assert_eq!(given.map(|(id, name)| give_kind(&mut state, id, name)), [1, 2, 2, 1].map(Some));
    for (id, left) in [(2, &["mail", "sms"][..]), (3, &["mail"])] {
        apply(&mut state, Effect::PartitionDelete { id: PartitionId(id) });
        stored.checkpoint(&mut state);
        state = stored.load();
        let names: Vec<_> = state.queue(T, "q").unwrap().kinds().iter().map(|it| it.0).collect();
        assert_eq!(names, left);
    }
    assert_eq!(give_kind(&mut state, 4, "sms"), Some(3));
}

#[test]
fn a_line_has_no_kind_once_enqueues_have_added_512_names() {
    let mut state = with_partitions(514);
    assert!((1..=512).all(|id| give_kind(&mut state, id, &id.to_string()).is_some()));
    assert_eq!(
        [give_kind(&mut state, 513, "new"), give_kind(&mut state, 514, "7")],
        [None, Some(7)]
    );
}
