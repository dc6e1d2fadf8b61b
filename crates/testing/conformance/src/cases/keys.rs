//! Rules P8 and K1 to K3: the partitions of one customer.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::requests::push;
use super::{Case, Check, has, same, table, with};
use crate::driver::Driver;
use crate::relay::{Action, EVERY};

pub(super) const CASES: &[(&str, Check)] = &[
    ("spread key", spread_key),
    ("key calls", key_calls),
    ("key settings", key_settings),
    ("key usage", key_usage),
    ("other separator", other_separator),
];

/// It needs escaping in a query.
const KEY: &str = "a&b é+";

fn spread_key(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({}))?;
    for mut row in table("spread-keys")? {
        let partition = row.as_object_mut().and_then(|it| it.remove("partition"));
        let partition = partition.as_ref().and_then(Value::as_str).context("no partition")?;
        let pushed = driver.call(with(row.clone(), json!({"op": "push", "spread": true})))?;
        same(case.stored("", partition)?, [&pushed["n"]])?;
        let timer = driver.call(with(row, json!({"op": "later", "spread": true})))?;
        same(timer["key"].as_str().and_then(|it| Some(it.rsplit_once('/')?.0)), partition)?;
    }
    for options in [
        json!({"key": "acme"}),
        json!({"partitions": 4}),
        json!({"key": "acme", "partition": "p"}),
        json!({"key": "acme/eu", "spread": true}),
    ] {
        for op in ["push", "later"] {
            let refused = driver.call(with(options.clone(), json!({"op": op})))?;
            has(&refused, &json!({"type": "invalid"})).with_context(|| options.to_string())?;
        }
    }
    Ok(())
}

fn call(driver: &mut Driver, command: Value) -> Result<Value> {
    let done = driver.call(with(json!({"key": KEY}), command))?;
    has(&done, &json!({"event": "done"})).map(|()| done)
}

fn key_calls(case: &mut Case<'_>) -> Result<()> {
    let path = format!("/api/v1/limits/{}", case.queue);
    let before = json!({"perKey": {"separator": "/"}, "keys": {"other": {"weight": 2}}});
    let answer = case.broker.call("PUT", &path, before.to_string().as_bytes())?;
    ensure!(answer.status == 200, "{}", answer.text());
    for route in ["/limits", "/pause", "/resume", "/purge"] {
        case.relay.on(route, 1..=1, Action::Drop);
    }
    let driver = &mut case.producer(json!({}))?;
    let backlog = |driver: &mut Driver, key| call(driver, json!({"op": "keyBacklog", "key": key}));
    driver.call(push("other/1"))?;
    has(&backlog(driver, KEY)?, &json!({"backlog": 0, "paused": false}))?;
    for _ in 0..3 {
        call(driver, json!({"op": "push", "spread": true}))?;
    }
    call(driver, json!({"op": "limitKey", "maxInFlight": 2}))?;
    call(driver, json!({"op": "limitKey", "ratePerSecond": 0.5, "maxBacklog": 9}))?;
    let limits = json!({"maxInFlight": 2, "ratePerSecond": 0.5, "maxBacklog": 9});
    same(&case.broker.get(&path)?.json()["keys"][KEY], limits)?;
    call(driver, json!({"op": "pauseKey"}))?;
    has(&backlog(driver, KEY)?, &json!({"backlog": 3, "paused": true, "maxInFlight": 2}))?;
    for op in ["pauseKey", "resumeKey", "purgeKey", "unlimitKey", "keyBacklog"] {
        has(&driver.call(json!({"op": op, "key": ""}))?, &json!({"type": "invalid"}))?;
    }
    call(driver, json!({"op": "later", "data": 1, "spread": true}))?;
    let kept = json!({"messages": 3, "timers": 0, "timersLeft": 1});
    has(&call(driver, json!({"op": "purgeKey"}))?, &kept)?;
    let cancelled = json!({"messages": 0, "timers": 1, "timersLeft": 0});
    has(&call(driver, json!({"op": "purgeKey", "timers": true}))?, &cancelled)?;
    has(&backlog(driver, "other")?, &json!({"backlog": 1, "paused": false}))?;
    call(driver, json!({"op": "resumeKey"}))?;
    call(driver, json!({"op": "unlimitKey"}))?;
    has(&backlog(driver, KEY)?, &json!({"backlog": 0, "paused": false, "maxInFlight": null}))?;
    same(case.broker.get(&path)?.json(), before)
}

fn key_settings(case: &mut Case<'_>) -> Result<()> {
    let path = format!("/api/v1/limits/{}", case.queue);
    case.relay.on("/limits", 1..=1, Action::Drop);
    let driver = &mut case.producer(json!({}))?;
    let change = |settings: Value| json!({"op": "configureKeys", "settings": settings});
    let sharing = json!({"separator": "/", "share": "time"});
    let limits = json!({"ratePerSecond": 0.5, "burst": 3, "maxInFlight": 2, "maxBacklog": 9});
    call(driver, change(sharing.clone()))?;
    call(driver, json!({"op": "limitKey", "maxInFlight": 5}))?;
    call(driver, change(limits.clone()))?;
    let expected = json!({"perKey": with(sharing, limits), "keys": {KEY: {"maxInFlight": 5}}});
    same(case.broker.get(&path)?.json(), expected.clone())?;

    call(driver, change(json!({"group": "g", "maxInFlight": 7})))?;
    let of_group = case.broker.get(&format!("{path}?consumerGroup=g"))?.json();
    has(&of_group["perKey"], &json!({"maxInFlight": 7}))?;
    for wrong in [json!({"separator": ""}), json!({"maxInFlight": 0})] {
        has(&driver.call(change(wrong))?, &json!({"type": "invalid"}))?;
    }
    same(case.broker.get(&path)?.json(), expected)?;

    call(driver, change(json!({"share": "messages", "ratePerSecond": null, "burst": null})))?;
    call(driver, change(json!({"separator": null, "maxBacklog": null})))?;
    same(&case.broker.get(&path)?.json()["perKey"], json!({"maxInFlight": 2}))
}

fn key_usage(case: &mut Case<'_>) -> Result<()> {
    let measured = Action::Reshape(|page| {
        page["keys"][0]["workerShare"] = json!(0.25);
        page["keys"][0]["jobSeconds"] = json!(1.5);
    });
    let of_an_old_node = Action::Reshape(|page| {
        if let Some(row) = page["keys"][0].as_object_mut() {
            row.retain(|name, _| name != "workerShare" && name != "jobSeconds");
        }
    });
    case.relay.on("/resources/keys", 1..=1, measured);
    case.relay.on("/resources/keys", 2..=2, of_an_old_node);
    let driver = &mut case.producer(json!({}))?;
    call(driver, json!({"op": "configureKeys", "settings": {"separator": "/"}}))?;
    call(driver, json!({"op": "push", "spread": true}))?;
    let mut backlog = || call(driver, json!({"op": "keyBacklog"}));
    has(&backlog()?, &json!({"workerShare": 0.25, "jobSeconds": 1.5}))?;
    has(&backlog()?, &json!({"backlog": 1, "workerShare": null, "jobSeconds": null}))
}

fn other_separator(case: &mut Case<'_>) -> Result<()> {
    const WARNING: &str = "do not cover the jobs";
    let path = format!("/api/v1/limits/{}", case.queue);
    let answer = case.broker.call("PUT", &path, br#"{"perKey": {"separator": ":"}}"#)?;
    ensure!(answer.status == 200, "{}", answer.text());
    let driver = &mut case.producer(json!({}))?;
    // The separator is no mistake until a job is spread with a key.
    driver.call(push("other:1"))?;
    call(driver, json!({"op": "pauseKey"}))?;
    call(driver, json!({"op": "push", "spread": true}))?;
    call(driver, json!({"op": "limitKey", "maxInFlight": 2}))?;
    for op in ["pauseKey", "purgeKey", "keyBacklog"] {
        call(driver, json!({"op": op}))?;
    }
    // A check that fails does not fail the call.
    case.relay.on("/resources/keys", EVERY, Action::BadGateway);
    call(driver, json!({"op": "pauseKey"}))?;
    driver.stop()?;
    same(driver.log().matches(WARNING).count(), 4)
}
