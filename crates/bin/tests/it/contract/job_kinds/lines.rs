//! The lines of unordered jobs, as requests name them.

use serde_json::json;

use super::super::Rig;
use super::calls::HOUR_MS;
use crate::commands::removal::files_with;

#[test]
fn an_id_without_a_kind_names_the_jobs_in_all_lines_of_its_customer() {
    let mut rig = Rig::new();
    let jobs = ["bill", "ship"].map(|kind| rig.add(&json!({"kind": kind, "transactionId": "7"})));
    assert_eq!(jobs[1]["partition"], "acme/spread-normal-ship");
    assert_eq!(rig.resolve("transactionId=7&key=acme").1["kind"], "ship");
    assert_eq!(rig.resolve("transactionId=7&key=acme&kind=bill").1["kind"], "bill");
    let url = rig.node.url();
    let said =
        crate::succeeds(&["cancel", "q", "--key", "acme", "--id", "7", "--yes", "--url", &url]);
    assert_eq!(said, "cancelled 2 jobs of customer acme\n");
    assert_eq!(jobs.map(|job| rig.state_of(&job)), ["cancelled"; 2]);

    rig.add(&json!({"key": "globex", "transactionId": "7"}));
    assert_eq!(rig.cancel_job("7").1["code"], "ambiguous_job");
}

#[test]
fn a_job_that_names_a_spread_partition_is_found_under_that_name() {
    let mut rig = Rig::new();
    let job = rig.add(&json!({"key": null, "partition": "acme/spread-7", "transactionId": "7"}));
    assert_eq!(job["partition"], "acme/spread-normal-bill");
    let name =
        json!({"queue": "q", "kind": "bill", "partition": "acme/spread-7", "transactionId": "7"});
    assert_eq!(rig.read_job(&name)["state"], "waiting");
    rig.client.post("/api/v1/jobs/cancel", &name);
    assert_eq!(rig.state_of(&job), "cancelled");
}

#[test]
fn a_purge_and_an_erasure_cover_all_lines_of_a_customer() {
    for is_erasure in [false, true] {
        let mut rig = Rig::new();
        for (kind, priority) in [("bill", "normal"), ("bill", "high"), ("ship/fast", "low")] {
            for delay_ms in [None, Some(HOUR_MS)] {
                rig.add(&json!({"kind": kind, "priority": priority, "delayMs": delay_ms,
                    "payload": "erased-secret"}));
            }
        }
        let other = rig.add(&json!({"key": "globex"}));
        if is_erasure {
            rig.erase_acme();
            assert_eq!(files_with("erased-secret", &rig.node.data_dir()).len(), 0);
        } else {
            rig.client.post("/api/v1/purge", &json!({"queue": "q", "key": "acme", "timers": true}));
        }
        assert_eq!((rig.timers_of_queue().len(), rig.work_off().len()), (0, 1));
        assert_eq!(rig.state_of(&other), "completed");
    }
}

#[test]
fn the_separator_outlives_the_limits() {
    let mut rig = Rig::new();
    rig.node.ask("PUT", "/api/v1/limits/q", r#"{"perKey":{"separator":":","maxInFlight":1}}"#);
    assert_eq!(rig.add(&json!({}))["partition"], "acme:spread-normal-bill");
    rig.node.ask("DELETE", "/api/v1/limits/q", "");
    let kept = json!({"perKey": {"separator": ":", "share": "time"}});
    assert_eq!(rig.node.get("/api/v1/limits/q"), kept);
    let (_, replaced) = rig.client.send("PUT", "/api/v1/limits/q", r#"{"maxInFlight":9}"#);
    assert_eq!(replaced, json!({"maxInFlight": 9, "perKey": {"separator": ":"}}));
    assert_eq!(rig.add(&json!({}))["partition"], "acme:spread-normal-bill");
}
