//! `queen limits` and `queen demand`.

use serde_json::json;

use super::Fresh;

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
    assert!(!rig.cli("limits delete calls --key acme").printed().contains("acme"));
    assert_eq!(rig.cli("limits delete calls").printed(), "removed the limits of queue calls\n");
}
