//! `queen limits` and `queen demand`.

use serde_json::json;

use super::proxy::{Refusal, proxy};
use super::{Fresh, run};

#[test]
fn limits_are_changed_value_by_value() {
    let rig = Fresh::new(&[]);
    rig.cli("limits set calls --rate 100").warned("was created");
    rig.cli("limits set calls --per-key --separator / --rate 0.5 --max-in-flight 2").printed();
    rig.cli("limits set calls --key acme --rate 50 --weight 3 --priority -1").printed();
    assert!(rig.cli("limits set calls --rate 0").failed().contains("ratePerSecond"));
    let expected = json!({"ratePerSecond": 100, "perKey": {"separator": "/", "ratePerSecond": 0.5, "maxInFlight": 2},
        "keys": {"acme": {"ratePerSecond": 50, "weight": 3, "priority": -1}}});
    assert_eq!(crate::client::parse(rig.cli("limits get calls").printed()), expected);
    assert_eq!(rig.cli("limits list").printed().lines().count(), 4);
    for partition in ["acme/1", "acme/2", "acme/3"] {
        rig.push("calls", partition, &["1"]);
    }
    assert_eq!(rig.cli("demand calls --group callers --from start").printed(), "2\n");
    rig.node.get("/api/v1/pop/queue/calls?partitions=9");
    assert!(rig.cli("lag calls").printed().contains("max_in_flight"));
    assert!(!rig.cli("limits delete calls --key acme").warned("weight").contains("acme"));
    let deleted = rig.cli("limits delete calls");
    assert_eq!(deleted.warned(r#""separator":"/""#), "removed the limits of queue calls\n");
}

#[test]
fn concurrent_changes_are_all_stored() {
    let rig = Fresh::new(&[]);
    rig.cli("limits set q --separator /").warned("was created");
    let url = rig.url();
    let set = |number: u32| {
        let key = format!("c{number}");
        let file = format!("queues.q.limits.keys.{key}.ratePerSecond = 5");
        match number % 4 {
            0 => run(&url, &["apply", "-"], file.as_bytes()),
            _ => run(&url, &["limits", "set", "q", "--key", &key, "--rate", "5"], b""),
        }
        .printed();
    };
    std::thread::scope(|scope| {
        for first in [0, 10, 20, 30] {
            scope.spawn(move || (first..first + 10).for_each(set));
        }
    });
    assert_eq!(rig.cli("limits get q").json()["keys"].as_object().unwrap().len(), 40);
}

#[test]
fn a_field_is_unset() {
    let rig = Fresh::new(&[]);
    run(&rig.url(), &["apply", "-"], b"queues.q.limits.perKey.separator = '/'").warned("");
    for change in [
        "--rate 1 --burst 2 --max-in-flight 3",
        "--key acme --weight 2",
        "--unset rate",
        "--key acme --unset weight",
    ] {
        rig.cli(&format!("limits set q {change}")).warned("");
    }
    let refused = run(&proxy(&rig, Refusal::Responds), &["limits", "set", "q", "--rate", "9"], b"");
    assert!(refused.failed().contains("rejected the request's method (405)"), "{refused:?}");
    let left = json!({"maxInFlight": 3, "perKey": {"separator": "/"}});
    assert_eq!(rig.cli("limits get q").json(), left);
    rig.cli("limits set q --unset separator,max-in-flight").printed();
    assert_eq!(rig.node.get("/api/v1/limits")["limits"], json!([]));
    assert!(rig.cli("limits set q --rate 1 --unset rate").failed().contains("both"));
    assert!(rig.cli("limits set typo --unset rate").failed().contains("not found"));
}

#[test]
fn a_group_starts_from_the_queue_s_limits_and_an_invalid_result_changes_nothing() {
    let rig = Fresh::new(&[]);
    rig.cli("limits set q --rate 5 --burst 9 --max-backlog 7").warned("was created");
    let patch = |query, body| rig.node.call("PATCH", &format!("/api/v1/limits/q{query}"), body).0;
    assert_eq!(patch("", r#"{"maxInFlight":1,"ratePerSecond":null}"#), 400);
    assert_eq!(patch("", r#"{"maxInFlight":1,"rate":null}"#), 400);
    assert_eq!(patch("?consumerGroup=a", r#"{"burst":null}"#), 200);
    assert_eq!(patch("?consumerGroup=b&inherit=false", r#"{"maxInFlight":2}"#), 200);
    assert_eq!(patch("?consumerGroup=c", r#"{"perKey":null,"keys":null}"#), 200);
    let rows = rig.node.get("/api/v1/limits");
    let stored: Vec<_> =
        rows["limits"].as_array().unwrap().iter().map(|it| &it["limits"]).collect();
    let queue = json!({"ratePerSecond": 5, "burst": 9, "maxBacklog": 7});
    assert_eq!(json!(stored), json!([queue, {"ratePerSecond": 5}, {"maxInFlight": 2}]));
}

#[test]
fn a_deletion_asks_on_a_terminal() {
    let rig = Fresh::new(&[]);
    rig.cli("limits set q --separator / --key acme --rate 1").warned("was created");
    for (answer, is_kept) in [("n", true), ("y", false)] {
        let shown = crate::terminal::answer(&rig.url(), &["limits", "delete", "q"], answer);
        assert!(shown.contains("acme") && shown.contains("Continue?"), "{shown}");
        assert_eq!(rig.cli("limits get q").printed().contains("acme"), is_kept);
    }
}

#[test]
fn a_key_without_a_separator_causes_a_warning() {
    let rig = Fresh::new(&[]);
    rig.push("q", "acme/main", &["1"]);
    rig.cli("limits set q --key acme --rate 1").warned("--separator /");
    rig.cli("limits set q --separator /").printed();
    rig.cli("limits set q --separator :").warned("cover other partitions");
    rig.cli("limits set q --unset separator").warned("acme");
}

#[test]
fn the_share_outlasts_other_changes_until_it_is_reset() {
    let rig = Fresh::new(&[]);
    let url = rig.url();
    for reset in ["--unset share", "--share messages"] {
        rig.cli("limits set q --separator / --share time").warned("");
        run(&url, &["apply", "-"], b"queues.q.limits.perKey.maxInFlight = 2").warned("");
        run(&url, &["limits", "set", "q", "--per-key", "--unset", "max-in-flight"], b"").warned("");
        assert!(rig.cli("limits set q --key a --unset share").failed().contains("omit --key"));
        assert!(rig.cli("limits list").printed().ends_with(" time\n"));
        let left = rig.cli(&format!("limits set q {reset}")).json();
        assert_eq!(left, json!({"perKey": {"separator": "/"}}));
    }
}
