//! Rule R13: a library obeys a queue option or refuses it.

use anyhow::Result;
use serde_json::{Value, json};

use super::lookups::mentions;
use super::{Case, Check, has, same};
use crate::broker::ok;
use crate::driver::Driver;

pub(super) const CASES: &[(&str, Check)] = &[
    ("every queue option", every_queue_option),
    ("misspelt queue option", misspelt_queue_option),
    ("retention option without its switch", retention_without_its_switch),
];

fn configure(driver: &mut Driver, options: &Value) -> Result<Value> {
    driver.call(json!({"op": "configure", "options": options}))
}

fn stored_options(case: &mut Case<'_>) -> Result<Value> {
    let path = format!("resources/queues/{}", case.queue);
    Ok(ok(&mut case.broker, &path, None)?["options"].clone())
}

/// This fails if the broker has an option that a library's list lacks.
fn every_queue_option(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({}))?;
    for options in [stored_options(case)?, json!({"namespace": "shop", "task": "mail"})] {
        has(&configure(&mut driver, &options)?, &json!({"event": "done"}))?;
    }
    Ok(())
}

fn misspelt_queue_option(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({}))?;
    for name in ["encryption_enabled", "retrylimit", "mode"] {
        let refused = configure(&mut driver, &json!({name: true, "retryLimit": 7}))?;
        has(&refused, &json!({"type": "invalid"}))?;
        mentions(&refused["message"], name)?;
    }
    same(case.relay.seen("/configure").len(), 0)
}

fn retention_without_its_switch(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({}))?;
    let mut of_new_queue = case.producer(json!({"queue": case.key("new")}))?;
    for name in ["retentionSeconds", "completedRetentionSeconds"] {
        for driver in [&mut driver, &mut of_new_queue] {
            let refused = configure(driver, &json!({name: 600}))?;
            has(&refused, &json!({"type": "invalid"}))?;
            mentions(&refused["message"], "retentionEnabled")?;
        }
    }
    same(case.relay.seen("/configure").len(), 0)?;
    for options in [
        json!({"retentionSeconds": 0}),
        json!({"retentionSeconds": 600, "retentionEnabled": false}),
        json!({"retentionSeconds": 600, "retentionEnabled": true}),
        // The queue has the switch now.
        json!({"retentionSeconds": 900}),
    ] {
        has(&configure(&mut driver, &options)?, &json!({"event": "done"}))?;
    }
    let reset = json!({"retentionSeconds": 600, "retentionEnabled": null});
    has(&configure(&mut driver, &reset)?, &json!({"type": "invalid"}))?;
    has(&stored_options(case)?, &json!({"retentionSeconds": 900, "retentionEnabled": true}))
}
