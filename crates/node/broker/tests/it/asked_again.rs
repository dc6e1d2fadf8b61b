//! A call that reaches two leaders: the next one knows from the first one's entry what came of it.

use std::time::Duration;

use queen_broker::api::{CallError, RequestId, TimerAction, TimerChange, TimerOp, TimerResult};
use queen_broker::cycle::{Command, TimerChanges};
use queen_record::ids::Uuid;
use tokio::sync::oneshot::{Receiver, channel};

use crate::member::{Member, SECOND};
use crate::support::{T, timer};

type Answer = Receiver<Result<Vec<TimerResult>, CallError>>;

fn call(id: u8, ops: Vec<TimerChange>, asked_before: Option<Duration>) -> (Command, Answer) {
    let (reply, answer) = channel();
    let request = Some(RequestId { id: Uuid([id; 16]), asked_before });
    (Command::Timers(TimerChanges::new(T, ops, request), reply), answer)
}

#[test]
fn what_a_call_about_timers_came_to_outlives_the_leader_that_carried_it_out() {
    let (mut first, mut next) = (Member::new(), Member::new());
    let set = |key| timer(key, 3600 * SECOND, "1");
    let entry = first.plan(5, call(1, vec![set("old")], None).0).0.unwrap();
    first.apply(&entry, true);
    next.apply(&entry, false);

    let ops = || vec![set("new"), TimerOp { action: TimerAction::Cancel, ..set("old").op }.into()];
    let (input, mut answer) = call(2, ops(), None);
    let entry = first.plan(6, input).0.unwrap();
    // Committed, and its leader is lost before anybody hears of it.
    next.apply(&entry, false);
    next.cycle.begin(&next.state);
    let (input, mut known) = call(2, ops(), Some(Duration::from_secs(1)));
    assert!(next.plan(7, input).0.is_none(), "it is carried out again");
    next.cycle.release();
    let known = known.try_recv().unwrap().unwrap();

    first.apply(&entry, true);
    assert_eq!(known, answer.try_recv().unwrap().unwrap());
    assert!(matches!(
        &known[..],
        [TimerResult::Set { is_new: true, .. }, TimerResult::Cancelled { .. }]
    ));
}
