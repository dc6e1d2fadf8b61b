//! What a node that led before knows when it leads again, and what one that never leads keeps.

use queen_model::ClockReading;
use queen_planner_ingest::push::PushVerdict;
use queen_record::ids::Micros;

use crate::member::{Member, SECOND, push_command};
use crate::support::item;

#[test]
fn what_was_stored_while_the_log_was_asked_is_known_after_the_lead_came_back() {
    let mut node = Member::new();
    let (input, _first) = push_command(&[item("q", "p", Some("first"))]);
    let entry = node.plan(10, input).0.unwrap();
    node.apply(&entry, true);
    // A repeat: the log is asked, and takes its time.
    let (input, _repeat) = push_command(&[item("q", "p", Some("first"))]);
    let (_, lookups) = node.plan(11, input);
    assert_eq!(lookups.len(), 1);
    // Meanwhile another message is stored and acknowledged.
    let (input, mut answer) = push_command(&[item("q", "p", Some("second"))]);
    let entry = node.plan(12, input).0.unwrap();
    node.apply(&entry, true);
    let answered = answer.try_recv().unwrap().unwrap();
    assert!(matches!(answered.parts[0].as_ref().unwrap()[0], PushVerdict::Queued { .. }));
    // The lead goes, and comes back.
    node.cycle.begin(&node.state);
    node.cycle.begin(&node.state);
    let (input, _again) = push_command(&[item("q", "p", Some("second"))]);
    let (entry, lookups) = node.plan(13, input);
    assert!(entry.is_none() && lookups.len() == 1, "the message is stored twice: {entry:?}");
}

#[test]
fn who_follows_forgets_hashes_with_time() {
    let (mut leader, mut node) = (Member::new(), Member::new());
    // A message a second, for five days; windows are of an hour.
    let mut most = (0, 0);
    for second in 0..432_000 {
        let (input, _) = push_command(&[item("q", "p", Some(&second.to_string()))]);
        let (entry, _) = leader.plan(second + 10, input);
        // Now and then a hash looks like another one, and the log would be asked.
        let Some(entry) = entry else { continue };
        leader.apply(&entry, true);
        node.cycle.clock(Micros((second + 10) * SECOND));
        node.apply(&entry, false);
        most = (most.0.max(leader.cycle.filter_bytes()), most.1.max(node.cycle.filter_bytes()));
    }
    assert!(most.1 <= 2 * most.0, "leader at most {}, follower {}", most.0, most.1);
}

#[test]
fn an_idle_follower_keeps_hashes_for_their_window_although_its_clock_is_ahead() {
    let (mut leader, mut node) = (Member::new(), Member::new());
    let (input, _answer) = push_command(&[item("q", "p", Some("first"))]);
    node.apply(&leader.plan(10, input).0.unwrap(), false);
    for (idle_s, is_kept) in [(0, true), (3590, true), (3610, false)] {
        let now = Micros((86_400 + idle_s) * SECOND);
        let reading = ClockReading { now, monotonic_us: idle_s * SECOND, step_us: 0 };
        node.cycle.expire_hashes(&node.state, reading);
        assert_eq!(node.cycle.filter_bytes() > 0, is_kept, "after {idle_s} s");
    }
}
