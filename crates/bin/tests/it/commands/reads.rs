//! `queen queues`, `queen groups`, `queen dlq`.

use super::{Fresh, cells};

/// A name that would clear a screen.
const WILD: &str = "wild\u{1b}[2J\nname";

#[test]
fn queues_and_their_partitions() {
    let fresh = Fresh::new(&[]);
    assert_eq!(fresh.run(&["queues"]).printed(), "no queues\n");
    assert_eq!(fresh.run(&["queues", "--json"]).printed(), "[]\n");
    fresh.push("orders", "a", &["1", "2"]);
    fresh.push("orders", WILD, &["3"]);
    fresh.push(WILD, "p", &["1"]);
    assert_eq!(fresh.run(&["pop", "orders", "--partition", "a"]).code, Some(0));

    let table = fresh.run(&["queues"]);
    let lines: Vec<_> = table.printed().lines().collect();
    let head = ["QUEUE", "PARTITIONS", "MESSAGES", "PENDING", "PROCESSING", "FINISHED", "DEAD"];
    assert_eq!(cells(lines[0]), head);
    assert_eq!(cells(lines[1]), ["orders", "2", "3", "2", "0", "1", "0"]);
    assert_eq!(cells(lines[2])[0], r"wild\u{1b}[2J\nname");
    assert_eq!(lines.len(), 3);
    let rows = fresh.run(&["queues", "--json"]).json();
    assert_eq!((&rows[0]["name"], &rows[1]["partitions"]), (&WILD.into(), &2.into()));

    let table = fresh.run(&["queues", "orders"]);
    let lines: Vec<_> = table.printed().lines().collect();
    assert!(lines[0].starts_with("PARTITION  ") && lines[0].ends_with("NEWEST"), "{table:?}");
    let row = lines.iter().find(|line| line.starts_with("a ")).unwrap();
    assert_eq!(cells(row)[..6], ["a", "2", "1", "0", "1", "0"]);
    assert!(lines.iter().any(|line| line.starts_with(r"wild\u{1b}[2J\nname  ")), "{table:?}");
    let rows = fresh.run(&["queues", "orders", "--json"]).json();
    assert_eq!(rows.as_array().unwrap().len(), 2);
    assert!(fresh.run(&["queues", "other"]).failed().starts_with("queue other not found: "));
}

#[test]
fn groups_and_their_cursors() {
    let fresh = Fresh::new(&[]);
    assert_eq!(fresh.run(&["groups"]).printed(), "no groups\n");
    assert_eq!(fresh.run(&["groups", "--json"]).printed(), "[]\n");
    fresh.push("orders", "a", &["1", "2", "3"]);
    for group in ["billing", WILD] {
        let arguments = ["pop", "orders", "--group", group, "--from", "start"];
        assert_eq!(fresh.run(&arguments).code, Some(0));
    }
    let table = fresh.run(&["groups"]);
    let lines: Vec<_> = table.printed().lines().collect();
    let head = ["GROUP", "QUEUE", "STATE", "LAG", "SECONDS", "PARTITIONS", "LAGGING", "MODE"];
    assert_eq!(cells(lines[0]), head);
    let row = cells(lines[1]);
    assert_eq!([row[0], row[1], row[2], row[3]], ["billing", "orders", "Stable", "2"]);
    assert_eq!([row[5], row[6], row[7]], ["1", "1", "all"]);
    assert!(lines[2].starts_with(r"wild\u{1b}[2J\nname  orders"), "{table:?}");
    let rows = fresh.run(&["groups", "--json"]).json();
    assert_eq!(rows.as_array().unwrap().len(), 2);

    assert_eq!(fresh.run(&["pop", "orders", "--group", "billing", "--keep"]).code, Some(0));
    let table = fresh.run(&["groups", "billing"]);
    let lines: Vec<_> = table.printed().lines().collect();
    let head = ["QUEUE", "PARTITION", "CONSUMED", "LAG", "SECONDS", "LEASED"];
    assert_eq!(cells(lines[0]), head);
    let row = cells(lines[1]);
    assert_eq!(
        [row[0], row[1], row[2], row[3], row[5]],
        ["orders", "a", "1", "2", "yes"],
        "{table:?}"
    );
    let rows = fresh.run(&["groups", WILD, "--json"]).json();
    assert_eq!((&rows[0]["queue"], &rows[0]["partition"]), (&"orders".into(), &"a".into()));
    assert_eq!((&rows[0]["offsetLag"], &rows[0]["leaseActive"]), (&2.into(), &false.into()));
    assert!(fresh.run(&["groups", "other"]).failed().starts_with("group other not found: "));
}

#[test]
fn dead_letters_are_listed_replayed_and_purged() {
    let fresh = Fresh::new(&[]);
    assert_eq!(fresh.run(&["dlq"]).printed(), "no dead letters\n");
    assert_eq!(fresh.run(&["dlq", "--json"]).printed(), "[]\n");
    fresh.kill_message("orders", "first", "{\"n\":1}");
    fresh.kill_message("orders", "second", "{\"n\":2}");
    fresh.kill_message("other", "third", "{\"n\":3}");

    let table = fresh.run(&["dlq", "orders", "--group", "g"]);
    let lines: Vec<_> = table.printed().lines().collect();
    let head = [
        "ID",
        "FAILED",
        "QUEUE",
        "PARTITION",
        "GROUP",
        "OFFSET",
        "RETRIES",
        "TRANSACTION",
        "ERROR",
    ];
    assert_eq!(cells(lines[0]), head);
    let row = cells(lines[1]);
    assert_eq!(row[2..], ["orders", "Default", "g", "1", "0", "second", r"bad \u{1b}[31mluck"]);
    let id = cells(lines[2])[0].to_owned();
    let page = fresh.run(&["dlq", "--limit", "1"]);
    assert!(page.said.starts_with("queen: 1 of 3 shown; "), "{page:?}");
    assert!(page.out.contains(" third "), "{page:?}");
    let rows = fresh.run(&["dlq", "orders", "--json"]).json();
    assert_eq!((&rows[1]["id"], &rows[1]["data"]["n"]), (&id.as_str().into(), &1.into()));
    let unknown = fresh.run(&["dlq", "orders", "--group", "h"]);
    assert_eq!(unknown.warned("group h not found"), "");

    let replayed = fresh.run(&["dlq", "replay", &id, "--partition", "again"]);
    let expected = "replayed to queue orders, partition again, offset 0, transactionId first\n";
    assert_eq!(replayed.printed(), expected);
    let gone = fresh.run(&["dlq", "replay", &id]);
    assert!(gone.failed().starts_with(&format!("dead letter {id} not found: ")), "{gone:?}");
    let elsewhere = fresh.run(&["dlq", "--json", "other"]).json();
    let id = elsewhere[0]["id"].as_str().unwrap();
    let replayed = fresh.run(&["dlq", "replay", id, "--queue", "orders"]);
    assert!(
        replayed.printed().starts_with("replayed to queue orders, partition Default, offset 2")
    );

    let asked = fresh.run(&["dlq", "purge", "orders"]);
    assert!(
        asked.failed().starts_with("1 dead letter of queue orders would be permanently deleted")
    );
    let other = fresh.run(&["dlq", "purge", "orders", "--group", "h", "--yes"]);
    assert_eq!(other.warned("group h not found"), "deleted 0\n");
    assert_eq!(fresh.run(&["dlq", "purge", "orders", "--yes"]).printed(), "deleted 1\n");
    assert_eq!(fresh.run(&["dlq"]).printed(), "no dead letters\n");
}

#[test]
fn no_table_counts_a_leased_message_as_pending() {
    let rig = Fresh::new(&[]);
    rig.push("q", "p", &["1"; 10]);
    rig.pop_from("p", 4);
    for (command, expected) in
        [("queues", "10 6 4"), ("queues q", "10 6 4"), ("queue info q", "pending 6 processing 4")]
    {
        let words = rig.cli(command).printed().split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(words.contains(expected), "{words}");
    }
}
