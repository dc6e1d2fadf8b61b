//! Cancelled messages and full backlogs.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use queen_client::{Client, ClientOptions, Event, Job, Push};
use serde_json::json;

use super::{lossy, payloads, soon};
use crate::program::Program;

#[tokio::test]
async fn a_cancel_stops_a_running_handler_and_skips_a_prefetched_message() {
    let node = Program::fresh(&[]);
    let (client, routes) = lossy(&node, ClientOptions::default(), 0);
    for id in ["running", "next", "prefetched", "last"] {
        client.push(Push::new("q", id).transaction_id(id)).await.unwrap();
    }
    assert_eq!(client.cancel("q", "Default", "absent").await.unwrap(), None);
    let canceller = client.clone();
    let handler = move |job: Job| {
        let (client, routes) = (canceller.clone(), Arc::clone(&routes));
        async move {
            job.push(Push::new("out", &job.data::<String>()?));
            if job.message().offset == 0 {
                client.cancel("q", "Default", "prefetched").await?.unwrap();
                // Only a renewal reports a message that has not started.
                routes.lock().unwrap().clear();
                while !routes.lock().unwrap().iter().any(|route| route.ends_with("/extend")) {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                assert_eq!(client.cancel("q", "Default", "running").await?.unwrap().held_by, ["g"]);
                job.cancelled().await;
            }
            Ok(())
        }
    };
    let worker = client.worker("q", "g", handler).prefetch(4).lease(Duration::from_secs(6)).drain();
    let control = worker.control();
    soon(worker.run()).await.unwrap();
    assert_eq!(
        (control.completed(), control.failed(), payloads(&node, "out")),
        (2, 0, json!(["next", "last"]))
    );
}

#[tokio::test]
async fn a_job_whose_push_meets_a_cap_is_retried_without_a_failure() {
    let node = Arc::new(Program::fresh(&[]));
    node.ask("PUT", "/api/v1/limits/out", r#"{"maxBacklog":0}"#);
    node.ask("POST", "/api/v1/configure", r#"{"queue":"q","options":{"maxDeliveries":1}}"#);
    let client = Client::new([node.url()]).unwrap();
    client.push(Push::new("q", &1)).await.unwrap();
    let handler = async |job: Job| {
        job.push(Push::new("out", &job.attempt()));
        Ok(())
    };
    let lifts = Mutex::new(Some(Arc::clone(&node)));
    let on_event = move |event: &Event<'_>| {
        if let Some(node) =
            lifts.lock().unwrap().take_if(|_| matches!(event, Event::WritesRefused { .. }))
        {
            node.ask("DELETE", "/api/v1/limits/out", "");
        }
    };
    let worker = client.worker("q", "g", handler).on_event(on_event).drain();
    let control = worker.control();
    soon(worker.run()).await.unwrap();
    assert_eq!((control.failed(), payloads(&node, "out")), (0, json!([2])));
}
