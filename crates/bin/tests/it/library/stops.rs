//! A stop timeout with a blocked handler, and a lock whose call has run out of time.

use std::sync::{Arc, Barrier};
use std::time::Duration;

use queen_client::{ClientOptions, Event, Job, Push};

use super::{lossy, soon};
use crate::program::Program;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_that_blocks_beyond_the_stop_timeout_keeps_its_lease() {
    let node = Program::fresh(&[]);
    let (client, routes) = lossy(&node, ClientOptions::default(), 0);
    client.push(Push::new("q", &1)).await.unwrap();
    let end = Arc::new(Barrier::new(2));
    let blocked = Arc::clone(&end);
    let handler = move |job: Job| {
        job.control().stop();
        tokio::task::block_in_place(|| blocked.wait());
        std::future::ready(Ok(()))
    };
    let (sender, events) = std::sync::mpsc::channel();
    let worker =
        client.worker("q", "g", handler).stop_timeout(Duration::ZERO).on_event(move |event| {
            sender.send(matches!(event, Event::StillRunning { .. })).unwrap();
        });
    let ended = tokio::time::timeout(super::PATIENCE, worker.run()).await;
    end.wait();
    ended.unwrap().unwrap();
    assert!(events.try_iter().any(|is_still_running| is_still_running));
    let routes = routes.lock().unwrap();
    assert!(
        !routes.iter().any(|it| it.ends_with("release") || it.starts_with("ack")),
        "{routes:?}"
    );
}

#[tokio::test]
async fn a_lock_whose_grant_is_lost_until_the_deadline_is_released() {
    let node = Program::fresh(&[]);
    let (options, ttl) =
        (ClientOptions::default().deadline(Duration::from_secs(1)), Duration::from_hours(1));
    let (other, _) = lossy(&node, ClientOptions::default(), 0);
    // The release has the same short deadline, so a round on a stalled host is repeated.
    soon(async {
        for name in (0..u32::MAX).map(|round| round.to_string()) {
            let (client, routes) = lossy(&node, options.clone(), 1000);
            client.locks().acquire(&name, ttl).await.unwrap_err();
            // This ends the losses.
            routes.lock().unwrap().resize(1000, String::new());
            for _ in 0..50 {
                if other.locks().acquire(&name, ttl).await.unwrap().is_some() {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    })
    .await;
}
