//! Searching messages by transaction ID and payload text.

use serde_json::{Value, json};

use super::Rig;

/// Follows the cursor to the end. Returns the transaction IDs of the matches, and the number of requests.
fn search(rig: &mut Rig, query: &str) -> (Vec<String>, usize) {
    let path = format!("/api/v1/messages/search?{query}");
    let mut pages = vec![rig.client.get(&path)];
    while let Some(cursor) = pages[pages.len() - 1]["nextCursor"].as_str() {
        assert!(pages.len() < 100, "the search does not advance: {cursor}");
        let page = rig.client.get(&format!("{path}&cursor={cursor}"));
        pages.push(page);
    }
    let scanned: u64 = pages.iter().map(|page| page["scanned"].as_u64().unwrap()).sum();
    assert_eq!(pages[0]["total"], scanned, "{query}");
    let messages = pages.iter().flat_map(|page| page["messages"].as_array().unwrap());
    let id = |message: &Value| message["transactionId"].as_str().unwrap().to_owned();
    (messages.map(id).collect(), pages.len())
}

#[test]
fn filters_and_pages_return_every_match_once() {
    let mut rig = Rig::new();
    rig.push("b", "z", 10..13);
    rig.push("a.x", "y", 0..20);
    rig.push("a.x", "x", 11..12);
    assert_eq!(search(&mut rig, "transactionId=y-1").0, ["y-1"]);
    let all = ["y-11", "x-11", "z-11"];
    assert_eq!(search(&mut rig, "text=%22ID%22:11").0, all);
    assert_eq!(search(&mut rig, "text=11&limit=1"), (all.map(String::from).to_vec(), 4));
    assert_eq!(search(&mut rig, "text=11&queue=b").0, ["z-11"]);
    assert_eq!(search(&mut rig, "text=11&partition=x&limit=1").0, ["x-11"]);
    assert!(search(&mut rig, "text=11&transactionId=y-1").0.is_empty());

    let entries = json!({"entries": [{"queue": "a.x", "partition": "x", "offset": 0}]});
    let fetched = rig.client.post("/api/v1/fetch", &entries);
    let last = fetched["entries"][0]["records"][0]["ts"].as_str().unwrap().to_owned();
    assert_eq!(search(&mut rig, &format!("text=11&from={last}")).0, ["x-11"]);
    assert_eq!(search(&mut rig, &format!("text=11&to={last}")).0, ["y-11", "z-11"]);

    for (query, status) in [("queue=b", 400), ("text=a&cursor=x", 400), ("text=a&queue=c", 404)] {
        let path = format!("/api/v1/messages/search?{query}");
        assert_eq!(rig.client.send("GET", &path, "").0, status, "{query}");
    }
}

#[test]
fn one_request_scans_a_bounded_number_of_partitions() {
    let mut rig = Rig::new();
    let item = |n: u32| json!({"queue": "q", "partition": n.to_string(), "transactionId": n.to_string(), "payload": n});
    rig.client.post("/api/v1/push", &json!({"items": (0..4200).map(item).collect::<Vec<_>>()}));
    assert_eq!(search(&mut rig, "transactionId=4199"), (vec!["4199".to_owned()], 2));
}
