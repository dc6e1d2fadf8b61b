//! `--where` and `queen group filter`.

use super::Fresh;

#[test]
fn a_filter_is_set_used_and_shown() {
    let rig = Fresh::new(&[]);
    rig.push("q", "p", &["1", "20", "3", "40", "50"]);
    let popped = rig.cli("pop q --group g --from start --where data>10");
    assert!(popped.printed().ends_with("\t20\n"));
    assert!(rig.cli("lag q").printed().contains("match the group's filter"));
    assert!(rig.cli("group info g").printed().contains("data > 10"));
    assert!(rig.cli("pop q --group g --where data>11").failed().contains("where differs"));
    assert!(rig.cli("group filter g q --where kind=1").failed().contains("kind"));
    rig.cli("group filter g q --where data<10").printed();
    rig.push("q", "p", &["6", "70"]);
    let worked = rig.cli("work q --group g --where data<10 --drain -- cat");
    assert_eq!(worked.out.split_whitespace().collect::<String>(), "40506");
}

#[test]
fn a_draining_worker_waits_for_the_scan_of_old_messages() {
    let rig = Fresh::new(&[]);
    // Each condition reads the payload again, so the scan outlasts the worker's first poll.
    let long = format!("[{}0]", "0,".repeat(2000));
    for _ in 0..4 {
        rig.push("q", "p", &[&*long; 1000]);
    }
    rig.push("q", "p", &[&format!("[{}1]", "0,".repeat(2000))]);
    let filter = format!("{}data.2000 = 1", "data.1999 exists and ".repeat(15));
    let arguments = ["work", "q", "--group", "g", "--from", "start", "--drain", "--where", &filter];
    let worked = super::run(&rig.node.url(), &[&arguments[..], &["--", "cat"]].concat(), b"");
    assert!(worked.out.trim_end().ends_with(",1]"), "{worked:?}");
}

#[test]
fn a_worker_stops_when_its_group_loses_its_filter() {
    let rig = Fresh::new(&[]);
    rig.push("q", "p", &["0"]);
    rig.cli("group filter g q --where data=1");
    rig.push("q", "p", &["1"]);
    // The first job deletes the group, and lets another pop create it again.
    let script = r#"[ "$(cat)" = 1 ] || exit 0; echo 1; q() { "$0" "$@" >/dev/null; }
        q group delete g --queue q --yes; q pop q --group g; q push q 2"#;
    let arguments = ["work", "q", "--group", "g", "--drain", "--", "sh", "-c", script];
    let arguments = [&arguments[..], &[crate::program::QUEEN]].concat();
    let worked = super::run(&rig.node.url(), &arguments, b"");
    assert!(worked.code == Some(1) && worked.said.contains("has no filter"), "{worked:?}");
    assert_eq!(worked.out.trim(), "1");
}
