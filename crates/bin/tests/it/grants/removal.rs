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
