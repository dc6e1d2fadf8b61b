//! The commands that manage queues, groups, dead letters, keys and timers, and those that diagnose them.

use super::{Fresh, run};

/// A node with three messages, of which the group `billing` has consumed one.
fn with_orders() -> Fresh {
    let fresh = Fresh::new(&[]);
    fresh.push("orders", "a", &["1", "\"needle\"", "3"]);
    fresh.cli("pop orders --group billing --from start").printed();
    fresh
}

#[test]
fn a_queue_is_created_configured_and_deleted() {
    let fresh = Fresh::new(&[]);
    assert_eq!(
        fresh.cli("queue create orders --lease-time 2m").printed(),
        "created queue orders\n"
    );
    assert!(fresh.cli("queue create orders").failed().contains("already exists"));
    let changed =
        fresh.cli("queue configure orders --retry-limit 5 --set retryJitter=0.5 --retry-delay 2s");
    assert!(changed.printed().contains("retryLimit: 3 -> 5"), "{changed:?}");
    assert!(
        fresh.cli("queue configure orders --set leasetime=1").failed().contains("mean leaseTime?")
    );
    fresh.push("orders", "a", &["1"]);
    assert!(fresh.cli("queue configure orders --retention 1h").failed().contains("older than 1h"));
    fresh.cli("queue configure orders --retention 1h --yes").printed();
    let info = fresh.cli("queue info orders --json").json();
    assert_eq!(info["options"]["leaseTime"], 120);
    assert_eq!(info["options"]["retentionEnabled"], true);
    assert!(fresh.cli("queue info orders").printed().contains("2000 ms"));
    assert!(fresh.cli("queue delete orders").failed().contains("with 1 message (1 unconsumed)"));
    fresh.cli("queue delete orders --yes").printed();
    assert_eq!(fresh.cli("queues").printed(), "no queues\n");
}

#[test]
fn a_group_is_inspected_moved_and_deleted() {
    let fresh = with_orders();
    let lag = || fresh.cli("group info billing --json").json()["queues"][0]["totalLag"].clone();
    assert!(fresh.cli("group info billing").printed().contains("LAST POLL"));
    assert!(fresh.cli("groups --activity").printed().contains("LAST POLL"));
    assert!(fresh.cli("groups billing --activity --json").json()[0]["lastPolledAt"].is_string());
    assert!(fresh.cli("group seek billing orders --to end").failed().contains("--yes"));
    assert_eq!(lag(), 2);
    for (position, expected) in [("end", 0), ("10m", 3), ("end --partition a", 0), ("start", 3)] {
        fresh.cli(&format!("group seek billing orders --yes --to {position}")).printed();
        assert_eq!(lag(), expected, "{position}");
    }
    assert!(fresh.cli("group delete billing").failed().contains("3 unacknowledged messages"));
    fresh.cli("group delete billing --queue orders --yes").printed();
    assert_eq!(fresh.cli("groups").printed(), "no groups\n");
}

#[test]
fn a_leased_message_shows_as_lag_until_it_is_acknowledged() {
    let fresh = with_orders();
    let held = fresh.cli("pop orders --group billing --keep --json");
    assert_eq!(fresh.cli("lag orders --group billing --json").json()[0]["reason"], "leased");
    assert!(fresh.cli("lag --partition a").printed().contains("leased"));
    let done = run(&fresh.url(), &["ack"], held.out.as_bytes());
    assert_eq!(done.printed(), "acknowledged 1 (0 dead-lettered)\n");
    let held = fresh.cli("pop orders --group billing --keep --json").json();
    let (id, partition) =
        (held["transactionId"].as_str().unwrap(), held["partitionId"].as_str().unwrap());
    let ack = format!("ack {id} --partition-id {partition} --group billing --status dlq");
    assert!(fresh.cli(&ack).failed().contains("--yes"));
    assert_eq!(fresh.cli(&format!("{ack} --yes")).printed(), "acknowledged 1 (1 dead-lettered)\n");
    assert_eq!(fresh.cli("lag").printed(), "no lagging partitions\n");
    assert_eq!(
        fresh.cli(&format!("ack unknown --partition-id {partition} --group billing -y")).code,
        Some(1)
    );

    fresh.cli("queue create plain").printed();
    fresh.push("plain", "a", &["1"]);
    let held = fresh.cli("pop plain --keep --json");
    run(&fresh.url(), &["ack"], held.out.as_bytes()).printed();
    assert_eq!(fresh.cli("lag plain").printed(), "no lagging partitions\n");
}

#[test]
fn misspelt_names_get_a_suggestion() {
    let fresh = with_orders();
    for command in ["tail", "queues", "queue info", "queue delete", "lag", "search x --queue"] {
        assert!(
            fresh.cli(&format!("{command} ordres")).failed().contains("mean orders?"),
            "{command}"
        );
    }
    for command in ["groups", "group info", "group delete", "lag --group"] {
        assert!(
            fresh.cli(&format!("{command} biling")).failed().contains("mean billing?"),
            "{command}"
        );
    }
    fresh.cli("pop orders --group biling").warned("mean billing?");
    assert_eq!(fresh.cli("dlq ordres").warned("mean orders?"), "");
    assert_eq!(
        fresh
            .cli("pop ordres")
            .warned("did not exist and is now created empty: did you mean orders?"),
        ""
    );
    fresh.cli("push order 1").warned("mean orders?");
}

#[test]
fn dead_letters_are_filtered_by_time() {
    let fresh = Fresh::new(&[]);
    fresh.kill_message("orders", "first", "1");
    fresh.kill_message("orders", "second", "2");
    assert_eq!(fresh.cli("dlq orders --until 10m").printed(), "no dead letters\n");
    assert!(fresh.cli("dlq orders --since 10m").printed().contains("second"));
    assert!(fresh.cli("dlq orders --since tomorow").failed().contains("\"tomorow\""));
    assert_eq!(fresh.cli("dlq purge orders --until 10m --yes").printed(), "deleted 0\n");
    assert!(fresh.cli("dlq redrive orders --all").failed().starts_with("would replay 2 of 2"));
    let replayed = fresh.cli("dlq redrive orders --since 10m --max 1 --yes");
    assert_eq!(replayed.warned("--all"), "replayed 1, remaining 1\n");
    assert_eq!(fresh.cli("dlq purge orders --since 10m --yes").printed(), "deleted 1\n");
}

#[test]
fn messages_are_found_by_text_and_id() {
    let fresh = with_orders();
    let found = fresh.cli("search needle --since 10m --json").json();
    assert_eq!(found["offset"], 1);
    let by_id = fresh.cli(&format!("search --id {}", found["transactionId"].as_str().unwrap()));
    assert!(by_id.warned("queen job").ends_with("\t\"needle\"\n"), "{by_id:?}");
    assert_eq!(fresh.cli("search needle --until 10m").warned("no matching messages"), "");
    fresh.push("many", "p", &["7"; 250]);
    assert_eq!(fresh.cli("search 7 --queue many --limit 999").printed().lines().count(), 250);
}

#[test]
fn keys_are_written_read_and_deleted() {
    let fresh = Fresh::new(&[]);
    fresh.cli("kv put carts a/b?é null --ttl 1h").printed();
    assert_eq!(fresh.cli("kv get carts a/b?é").printed(), "null\n");
    assert!(fresh.cli("kv put carts a/b?é 1 --forever --if-absent").failed().contains("it exists"));
    assert_eq!(fresh.cli("kv put carts k 1").code, Some(2));
    assert_eq!(fresh.cli("kv incr carts n --forever").printed(), "1\n");
    assert_eq!(fresh.cli("kv incr carts n -0.25 --forever").printed(), "0.75\n");
    assert_eq!(fresh.cli("kv list --json").json()[0]["keys"], 2);
    assert_eq!(fresh.cli("kv list carts --prefix n --json").json()[0]["value"], 0.75);
    assert_eq!(fresh.cli("kv list carts --limit 1").warned("more keys").lines().count(), 2);
    assert!(fresh.cli("kv delete carts n").failed().contains("--yes"));
    assert_eq!(fresh.cli("kv delete carts n --yes").printed(), "deleted key n\n");
    assert!(fresh.cli("kv get carts n").failed().contains("not found"));
}

#[test]
fn timers_are_set_listed_cancelled_and_fired() {
    let fresh = Fresh::new(&[]);
    fresh.cli("queue create q").printed();
    assert!(fresh.cli("timer set q a/b [1] --in 1h").printed().starts_with("scheduled timer a/b"));
    assert_eq!(fresh.cli("timer get q a/b --json").json()["data"][0], 1);
    assert!(fresh.cli("timer list q").printed().contains("a/b"));
    assert!(fresh.cli("timer cancel q a/b").failed().contains("--yes"));
    fresh.cli("timer cancel q a/b --yes").printed();
    assert!(fresh.cli("timer get q a/b").failed().contains("not pending"));
    assert_eq!(fresh.cli("timer set q k 1 --at 2001-01-01").code, Some(2));
    fresh.cli("timer set q k 2 --in 1ms").printed();
    assert_eq!(fresh.cli("pop q --wait 60 --json").json()["data"], 2);
}

#[test]
fn a_timer_takes_a_schedule_or_an_exact_time() {
    let fresh = Fresh::new(&[("QUEEN_TIMERS_MAX_HORIZON_S", "2000000000")]);
    fresh.cli("queue create q").printed();
    fresh
        .run(&["timer", "set", "q", "k", "1", "--cron", "0 9 1 1 *", "--timezone", "Asia/Tokyo"])
        .printed();
    assert!(fresh.cli("timer list q").printed().contains("0 9 1 1 * (Asia/Tokyo)"));
    let timer = fresh.cli("timer get q k --json").json();
    assert!(timer["txn"].as_str().unwrap().ends_with("-01-01T00:00:00Z"), "{timer}");
    let too_far = fresh.cli("timer set q far 1 --at 2199-01-01T00:00:00Z");
    assert!(too_far.failed().contains("QUEEN_TIMERS_MAX_HORIZON_S"));
    assert!(fresh.cli("timer set q k 1 --cron @never").failed().contains("invalid cron"));
    for flags in ["", " --in 1h --cron @daily", " --in 1h --timezone UTC"] {
        assert_eq!(fresh.cli(&format!("timer set q k 1{flags}")).code, Some(2), "{flags}");
    }
    let set = fresh.cli("timer set q k 1 --at 2080-01-31T09:00:00+01:00 --yes");
    assert!(set.printed().contains("2080-01-31T08:00:00.000000Z"));
}

#[test]
fn a_mistake_that_would_select_nothing_or_everything_is_reported() {
    let fresh = Fresh::new(&[]);
    fresh.push("orders", "p", &["1"]);
    fresh.cli("pop orders --group billing --from start --keep").printed();
    for (command, error) in [
        ("dlq redrive ordres --yes", "did you mean orders?"),
        ("dlq redrive orders --group biling --yes", "did you mean billing?"),
        ("group seek billing orders --to 2999-01-01 --yes", "in the future"),
        ("timer set orders k 1 --in 9000d", "rejected the request"),
    ] {
        assert!(fresh.cli(command).failed().contains(error), "{command}");
    }
    for command in ["lag orders", "dlq orders", "search absent --queue orders"] {
        fresh.cli(&format!("{command} --partition other")).warned("has no partition other");
        assert!(!fresh.cli(&format!("{command} --partition p")).said.contains("no partition"));
    }
    assert!(fresh.cli("groups --activity").printed().contains(" New "));
    assert!(fresh.cli("groups").printed().contains(" Dead "));
}

#[test]
fn a_one_time_timer_asks_before_it_ends_a_schedule() {
    let fresh = Fresh::new(&[]);
    fresh.cli("timer set q nightly 1 --cron @daily").printed();
    assert!(fresh.cli("timer set q nightly 1 --in 1h").failed().contains("--yes"));
    assert_eq!(fresh.cli("timer get q nightly --json").json()["cron"], "@daily");
    fresh.cli("timer set q nightly 1 --in 1h --yes").printed();
    fresh.cli("timer set q nightly 2 --in 2h").printed();
}
