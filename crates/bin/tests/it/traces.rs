//! Traces at a running node: found by message and by name, over a restart, and sealed where a key is given.

use serde_json::json;

use crate::dirs::holders;
use crate::program::Program;

const KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
/// What no file may hold.
const MARKER: &str = "to-be-seen-by-its-operator-only";

#[test]
fn a_trace_is_found_by_its_message_and_by_its_names() {
    let dir = tempfile::tempdir().unwrap();
    let node = Program::start(dir.path(), &[("QUEEN_ENCRYPTION_KEY", KEY)]).unwrap();
    node.ask(
        "POST",
        "/api/v1/push",
        r#"{"items":[{"queue":"q","payload":1,"transactionId":"t"}]}"#,
    );
    let message = node.get("/api/v1/pop/queue/q?autoAck=true")["messages"][0].clone();
    let partition = message["partitionId"].as_str().unwrap();
    let trace = |n: u64, names: &[&str], transaction: &str| {
        let body = json!({"partitionId":partition,"transactionId":transaction,"traceNames":names,
            "data":{"n":n,"text":MARKER}});
        node.ask("POST", "/api/v1/traces", &body.to_string());
    };
    trace(1, &["billing", "all"], "t");
    trace(2, &["all"], "t");
    trace(3, &["all"], "another/one");
    node.kill();
    let node = Program::start(dir.path(), &[("QUEEN_ENCRYPTION_KEY", KEY)]).unwrap();
    let numbers = |path: &str| {
        let page = node.get(path);
        let traces = page["traces"].as_array().unwrap();
        let found: Vec<u64> = traces.iter().map(|it| it["data"]["n"].as_u64().unwrap()).collect();
        (found, page["total"].as_u64().unwrap())
    };
    assert_eq!(numbers(&format!("/api/v1/traces/{partition}/t")), (vec![2, 1], 2));
    assert_eq!(numbers(&format!("/api/v1/traces/{partition}/another/one")), (vec![3], 1));
    assert_eq!(numbers("/api/v1/traces/by-name/all"), (vec![3, 2, 1], 3));
    assert_eq!(numbers("/api/v1/traces/by-name/all?limit=1&offset=1"), (vec![2], 3));
    assert_eq!(numbers("/api/v1/traces/by-name/nobody"), (vec![], 0));
    let names = node.get("/api/v1/traces/names");
    let rows = names["trace_names"].as_array().unwrap();
    let rows: Vec<_> = rows
        .iter()
        .map(|it| (&it["trace_name"], &it["trace_count"], &it["message_count"]))
        .collect();
    let (all, billing) = (json!("all"), json!("billing"));
    assert_eq!(rows, [(&all, &json!(3), &json!(2)), (&billing, &json!(1), &json!(1))]);
    // They are nobody's queue.
    let queues = node.get("/api/v1/resources/queues");
    assert_eq!(queues["queues"].as_array().unwrap().len(), 1, "{queues}");
    node.stop();
    assert_eq!(holders(dir.path(), MARKER), Vec::<std::path::PathBuf>::new());
}
