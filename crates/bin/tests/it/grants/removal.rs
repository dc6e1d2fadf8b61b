//! A token for one customer's partitions removes and restores only those.

use serde_json::json;

use super::{AUTH, Caller, push};
use crate::program::Program;

#[test]
fn a_scope_must_lie_within_the_grant() {
    let node = Program::fresh(&AUTH);
    let (admin, narrow) = (
        Caller::admin(node.address()),
        Caller::granted(node.address(), "manage queue=q partition=acme/*"),
    );
    admin.ok(&push(&[("q", "acme/1"), ("q", "acme2")]));
    for route in ["purge", "erasures", "export"] {
        for scope in [r#""all":true"#, r#""partitionPrefix":"acme""#, r#""partition":"acme2""#] {
            narrow.refused(&format!(r#"POST /api/v1/{route} {{"queue":"q",{scope}}}"#));
        }
    }
    let (_, export) = narrow.send(r#"POST /api/v1/export {"queue":"q","partitionPrefix":"acme/"}"#);
    let lines: Vec<_> = export.lines().collect();
    let begun = narrow.ok(r#"POST /api/v1/erasures {"queue":"q","partitionPrefix":"acme/"}"#);
    let status = format!("GET /api/v1/erasures/{}", begun["id"].as_str().unwrap());
    assert_eq!(narrow.ok(&status)["messages"], 1);
    assert_eq!(Caller::granted(node.address(), "manage queue=other").send(&status).0, 404);

    narrow.ok(&format!("POST /api/v1/imports {}", lines[0]));
    let import = format!(
        "POST /api/v1/imports/{}/lines?queue=q&to=1",
        crate::program::field(lines[0], "id")
    );
    narrow.refused(&format!("{import} {}", lines[1].replace("acme/1", "acme2")));
    narrow.ok(&format!("{import} {}", lines[1]));
    assert_eq!(admin.pop("q", "acme%2F1")["producerSub"], json!("d1"));
    let audited = node.stop();
    assert!(
        ["erasures", "export", "imports"]
            .iter()
            .all(|route| audited.contains(&format!(r#"path="/api/v1/{route}""#))),
        "{audited}"
    );
}

#[test]
fn only_those_who_may_erase_in_an_absent_queue_see_it() {
    let node = Program::fresh(&AUTH);
    let admin = Caller::admin(node.address());
    for queue in ["q", "other"] {
        admin.ok(&format!(
            r#"POST /api/v1/timers [{{"op":"schedule","queue":"{queue}","timerKey":"k","txn":"t","delayMs":3600000,"payload":{{}}}}]"#
        ));
    }
    let listed = |grants| Caller::granted(node.address(), grants).ok("GET /api/v1/absent-queues");
    assert_eq!(listed(NARROW), json!({"queues": [{"name": "q", "separator": null}]}));
    assert_eq!(listed("read,produce,consume queue=*"), json!({"queues": []}));
}

const NARROW: &str = "manage queue=q partition=acme/*; manage queue=q partition=acme";

#[test]
fn only_a_manager_of_the_limits_removes_them_and_only_with_the_whole_key() {
    let node = Program::fresh(&AUTH);
    let (admin, narrow) = (Caller::admin(node.address()), Caller::granted(node.address(), NARROW));
    admin.ok(&push(&[("q", "acme/1")]));
    admin.ok(
        r#"PUT /api/v1/limits/q {"perKey":{"separator":"/"},"keys":{"acme":{"maxBacklog":5}}}"#,
    );
    let has_limit_after = |caller: &Caller, scope: &str| {
        let begun = caller.ok(&format!(r#"POST /api/v1/erasures {{"queue":"q",{scope}}}"#));
        let status = format!("GET /api/v1/erasures/{}", begun["id"].as_str().unwrap());
        crate::cluster::trio::eventually(|| admin.ok(&status)["status"] != "removing");
        let of_group = Caller::granted(node.address(), "manage queue=q group=g");
        assert_eq!(of_group.send(&status).0, 404);
        admin.ok("GET /api/v1/limits/q")["keys"]["acme"].is_object()
    };
    let (prefix, partition) = (r#""partitionPrefix":"acme/""#, r#""partition":"acme""#);
    assert!(has_limit_after(&narrow, prefix) && has_limit_after(&narrow, partition));
    assert!(has_limit_after(&admin, partition));
    admin.ok(&push(&[("q", "acme")]));
    assert!(has_limit_after(&admin, prefix));
    assert!(has_limit_after(&admin, partition));
    assert!(!has_limit_after(&admin, prefix));
}

#[test]
fn an_export_hides_the_filters_that_listings_hide_and_no_import_creates_their_groups() {
    let node = Program::fresh(&AUTH);
    let (admin, narrow) = (Caller::admin(node.address()), Caller::granted(node.address(), NARROW));
    admin.ok(&push(&[("q", "acme/1"), ("q", "acme/1")]));
    let pop = "GET /api/v1/pop/queue/q?subscriptionMode=all&autoAck=true&batch=1";
    admin.ok(&format!("{pop}&consumerGroup=vip&where=partition!%3D%27globex%27"));
    admin.ok(&format!("{pop}&consumerGroup=plain"));
    let request = r#"POST /api/v1/export {"queue":"q","partitionPrefix":"acme/"}"#;
    assert!(admin.send(request).1.contains("globex"));
    let (_, export) = narrow.send(request);
    assert!(!export.contains("globex") && export.contains(r#""whereHidden":true"#), "{export}");

    let lines: Vec<_> = export.lines().collect();
    let header = lines[0].replace(r#""queue":"q""#, r#""queue":"copy""#);
    let begun = admin.ok(&format!("POST /api/v1/imports {header}"));
    assert_eq!(
        [&begun["createdGroups"], &begun["skippedGroups"]],
        [&json!(["plain"]), &json!(["vip"])]
    );
    let id = crate::program::field(lines[0], "id");
    admin.ok(&format!("POST /api/v1/imports/{id}/lines?queue=copy&to=1 {}", lines[1]));
    assert!(!admin.send("GET /api/v1/consumer-groups/vip").1.contains("copy"));
}

#[test]
fn an_audit_line_has_the_scope_whatever_precedes_it() {
    let node = Program::fresh(&[]);
    let padding = r"\u0061".repeat(200);
    let body = format!(r#"{{"idempotencyKey":"{padding}","\u0071ueue":"\u0071","partition":"p"}}"#);
    let routes = ["purge", "erasures", "cancel", "export", "configure"];
    for (route, mark) in routes.iter().zip(["", "\u{feff}"].iter().cycle()) {
        node.call("POST", &format!("/api/v1/{route}"), &format!("{mark}{body}"));
    }
    let log = node.stop();
    assert_eq!(
        log.matches(r#"scope="queue=\"q\" partition=\"p\"""#).count(),
        routes.len(),
        "{log}"
    );
}
