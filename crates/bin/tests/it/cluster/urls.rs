//! Commands with a list of URLs.

use std::io::Write;
use std::process::Stdio;
use std::time::Duration;

use queen_testkit::process::Running;
use queen_testkit::server::stub;
use rustix::process::Signal;

use super::trio::{Trio, wait};
use crate::commands::{Done, run};
use crate::program::Program;

fn queen(urls: &str, line: &str) -> Done {
    run(urls, &line.split(' ').collect::<Vec<_>>(), b"")
}

#[test]
fn commands_pass_over_a_dead_or_hung_node() {
    let mut trio = Trio::start(&[]);
    let [leader, lost, other] = trio.leader_first();
    let urls = [lost, other, leader].map(|node| trio.url(node)).join(",");
    trio.signal(lost, Signal::STOP);
    for line in ["queue create q", "push q 1", "pause q"] {
        let done = queen(&urls, line);
        assert_eq!(done.code, Some(0), "{line}: {done:?}");
    }
    trio.kill(lost);
    let backup = format!("backup --to {}.tar", trio.dir(lost).display());
    for line in ["resume q", "queues", &backup, "work q --group g --from start --drain -- cat"] {
        let done = queen(&urls, line);
        assert!(done.code == Some(0) && !done.out.is_empty(), "{line}: {done:?}");
    }
    trio.kill_all();
    let failed = queen(&urls, "queues");
    assert!(urls.split(',').all(|url| failed.failed().contains(url)), "{failed:?}");
}

#[test]
fn a_member_is_removed_through_another_node_of_the_list() {
    // The client starts at the first URL, and may then move to the leader.
    for is_leader_leaving in [false, true] {
        let trio = Trio::start(&[]);
        let [leader, follower, _] = trio.leader_first();
        let leaving = if is_leader_leaving { leader } else { follower };
        // A proxy or a second name gives one node several URLs.
        let alias = trio.url(leaving).replace("127.0.0.1", "localhost");
        let urls = [trio.url(follower), alias, trio.url(leader)].join(",");
        wait(|| queen(&urls, "cluster status").code == Some(0), || "not healthy".to_owned());
        let done = queen(&urls, &format!("cluster remove {} --yes", leaving + 1));
        assert!(done.code == Some(0) && done.out.starts_with("removed node"), "{done:?}");
    }
}

#[test]
fn a_request_leaves_a_node_that_freezes() {
    let (frozen, other) = (Program::fresh(&[]), Program::fresh(&[]));
    let mut command = crate::command(&["push", "q"], &[]);
    command.env("QUEEN_URL", format!("{},{}", frozen.url(), other.url()));
    let mut push = Running::start(command.stdin(Stdio::piped())).unwrap();
    let mut input = push.child().stdin.take().unwrap();
    input.write_all(b"1\n").unwrap();
    let has_queue = |node: &Program| node.call("GET", "/api/v1/resources/queues/q", "").0 == 200;
    wait(|| has_queue(&frozen), || "nothing was pushed".to_owned());
    frozen.signal(Signal::STOP);
    input.write_all(b"2\n").unwrap();
    drop(input);
    // The request's own timeout is longer.
    assert!(push.wait(Duration::from_mins(1)).unwrap().success());
    assert!(has_queue(&other));
}

#[test]
fn only_a_repeatable_request_goes_to_a_second_node() {
    // It passes the health check, and closes the connection of every other request.
    let healthy = "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{}";
    let first = stub(move |it| if it.path.starts_with("/health") { healthy } else { "" }.into());
    let node = Program::fresh(&[]);
    let urls = format!("{},{}", first.unwrap(), node.url());
    assert_eq!(queen(&urls, "push q 1").code, Some(0));
    let increment = queen(&urls, "kv incr n k --forever");
    assert!(increment.failed().contains("may have taken effect"), "{increment:?}");
    assert_eq!(node.get("/api/v1/kv/n/k")["found"], false);
}
