//! A member that is behind the purge point receives little more than it missed.

use std::ops::Range;

use serde_json::{Value, json};

use super::trio::{Trio, wait};
use super::{EAGER, push};
use crate::succeeds;

/// Pushes of `messages` payloads of `len` bytes, to each of `queues` queues in turn.
#[derive(Clone, Copy)]
struct Load {
    queues: u64,
    messages: u64,
    len: usize,
}

impl Load {
    /// Random letters, so that compression on the wire cannot pass for a delta.
    fn payload(self, number: u64) -> String {
        let mut state = number;
        let letter = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            char::from(b'#' + state.to_le_bytes()[7] % 57)
        };
        std::iter::repeat_with(letter).take(self.len).collect()
    }

    fn push(self, trio: &Trio, node: usize, pushes: Range<u64>) {
        for push in pushes {
            let queue = format!("load{}", push % self.queues);
            let item = |number: u64| json!({"queue": queue, "transactionId": number.to_string(), "payload": self.payload(number)});
            let items: Vec<Value> =
                (push * self.messages..(push + 1) * self.messages).map(item).collect();
            trio.ask_until_taken(
                node,
                "POST",
                "/api/v1/push",
                &json!({"items": items}).to_string(),
            );
        }
    }

    /// Reads the first message of every push from the node's own files.
    fn check(self, trio: &Trio, node: usize, pushes: u64) {
        for push in 0..pushes {
            let (queue, offset) =
                (format!("load{}", push % self.queues), push / self.queues * self.messages);
            let entry = json!({"queue": queue, "partition": "Default", "offset": offset, "maxBytes": 2 * self.len});
            let body = json!({"entries": [entry]}).to_string();
            let response = trio.ask_until_taken(node, "POST", "/api/v1/fetch", &body);
            assert!(response.contains(&self.payload(push * self.messages)), "push {push}");
        }
    }
}

/// Restarts a stopped member once the others have purged entry `held`; the bytes that its snapshot took.
fn catch_up(trio: &mut Trio, away: usize, held: u64) -> u64 {
    let (leader, mut numbers) = (trio.leader(), 0..);
    let is_purged = || {
        push(trio, leader, numbers.next().unwrap());
        (0..3).all(|node| node == away || trio.purged(node) > held)
    };
    wait(is_purged, || "the log is not purged".to_owned());
    trio.restart(away);
    let log = trio.wait_for_snapshot(away);
    let line = log.lines().find(|line| line.contains("snapshot: received")).unwrap();
    line.split_once("transferred=").unwrap().1.parse().unwrap()
}

#[expect(clippy::print_stdout, reason = "reports the measured traffic")]
fn misses_one_percent(load: Load, directory_bytes: u64, segment_bytes: u64) {
    let mut trio = Trio::new(&[&EAGER[..], &[("QUEEN_RAFT_QLOG_PREALLOC_KB", "0")]].concat());
    // Every node rolls its files at other points.
    for (node, extra) in [0, segment_bytes / 7, segment_bytes / 3].into_iter().enumerate() {
        let bytes = (segment_bytes + extra).to_string();
        trio.restart_with(node, &[("QUEEN_RAFT_SEGMENT_BYTES", &bytes)]);
    }
    let (leader, mut pushes) = (trio.leader(), 0);
    while trio.log_bytes(leader) < directory_bytes {
        load.push(&trio, leader, pushes..pushes + 8);
        pushes += 8;
    }
    trio.wait_until_equal();
    let away = (leader + 1) % 3;
    let (held, all) = (trio.applied(away), pushes + pushes.div_ceil(99));
    trio.kill(away);
    load.push(&trio, leader, pushes..all);
    let (transferred, bytes) = (catch_up(&mut trio, away, held), trio.log_bytes(leader));
    let outcome = format!("{} queues: {transferred} of {bytes} bytes transferred", load.queues);
    println!("{outcome}");
    assert!(transferred * 20 <= bytes, "{outcome}");
    trio.restart(away);
    trio.wait_until_equal();
    load.check(&trio, away, all);
    let trio = trio.stop();
    succeeds(&["doctor", trio.dir(away).to_str().unwrap()]);
}

/// The directory has 3 MiB, or 2 GiB in the slow tier.
#[test]
fn a_member_that_missed_one_percent_receives_at_most_five() {
    if std::env::var_os("QUEEN_TEST_SLOW").is_some() {
        for queues in [1, 20] {
            misses_one_percent(Load { queues, messages: 1000, len: 1000 }, 2 << 30, 64 << 20);
        }
    } else {
        misses_one_percent(Load { queues: 10, messages: 32, len: 1000 }, 3 << 20, 64 << 10);
    }
}
