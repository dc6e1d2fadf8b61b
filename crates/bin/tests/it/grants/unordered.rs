//! Grants for the preset `jobs` and for unordered jobs, through a follower.

use super::{AUTH, Caller, push};
use crate::cluster::trio::Trio;

#[test]
fn the_preset_jobs_and_unordered_pops_stay_within_their_grants() {
    let jobs = r#"POST /api/v1/configure {"queue":"mail","options":{"preset":"jobs"}}"#;
    let trio = Trio::start(&AUTH);

    // The preset needs the grant that setting the queue's limits needs.
    let follower = trio.http((trio.leader() + 1) % 3);
    let admin = Caller::admin(&follower);
    Caller::granted(&follower, "manage queue=mail group=g").refused(jobs);
    Caller::granted(&follower, "manage queue=mail").ok(jobs);
    assert_eq!(admin.ok("GET /api/v1/limits/mail")["perKey"]["share"], "time");

    // A follower forwards the header, and it widens no grant.
    admin.ok(r#"POST /api/v1/configure {"queue":"q","unorderedSpread":true}"#);
    admin.ok(&push(&[("q", "spread-0"), ("q", "spread-0"), ("q", "spread-1")]));
    admin.pop("q", "spread-1");
    let mut narrow = Caller::granted(&follower, "consume queue=q partition=spread-0");
    narrow.header += "x-queen-unordered: true\r\n";
    for offset in [0, 1] {
        let message = narrow.pop("q", "spread-0");
        assert!(message["offset"] == offset && message["unordered"] == true, "{message}");
    }
    narrow.refused("GET /api/v1/pop/queue/q/partition/spread-1?consumerGroup=g");
    let lag = "GET /api/v1/resources/partition-lag?queue=q&consumerGroup=g&partition=spread-";
    assert_eq!(narrow.ok(&format!("{lag}0"))["partitions"][0]["unordered"]["running"], 2);
    assert!(!narrow.send(&format!("{lag}1")).1.contains("running"));
}
