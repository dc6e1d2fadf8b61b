//! What depends on the process: signals and environment variables. Each test runs itself again as a child.

use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Stdio};

use queen_client::{Client, Job, JobError, Push, testing};
use rustix::process::{Signal, getpid, kill_process};
use serde_json::json;

use super::soon;
use crate::program::Program;

const CHILD: &str = "LIBRARY_TEST_CHILD";
const QUEEN: &str = env!("CARGO_BIN_EXE_queen");

/// Runs a test of this module in a new process, and requires it to pass.
fn run_child(test: &str, variables: &[(&str, &OsStr)]) {
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", &format!("library::process::{test}")])
        .env_remove("QUEEN_BIN")
        .envs(variables.iter().copied())
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = crate::text(&output.stdout);
    assert!(output.status.success() && text.contains("1 passed"), "{}: {text}", output.status);
}

/// Sends the signals in its payload to the process. It ends after one, and hangs after two.
async fn signal_self(job: Job) -> Result<(), JobError> {
    let signals: Vec<i32> = job.data()?;
    for &signal in &signals {
        kill_process(getpid(), Signal::from_named_raw(signal).unwrap())?;
        while !job.control().is_stopping() {
            tokio::task::yield_now().await;
        }
    }
    if signals.len() > 1 { std::future::pending().await } else { Ok(()) }
}

#[tokio::test]
async fn a_signal_stops_a_worker_and_a_second_cancels_its_job() {
    if let Ok(url) = std::env::var(CHILD) {
        let worker = Client::new([url]).unwrap().worker("q", "g", signal_self).prefetch(2);
        return soon(worker.serve()).await.unwrap();
    }
    let node = Program::fresh(&[]);
    let client = Client::new([node.url()]).unwrap();
    let [term, int] = [Signal::TERM, Signal::INT].map(Signal::as_raw);
    for signals in [&[term][..], &[int], &[term, int]] {
        client.push(Push::new("q", signals)).await.unwrap();
    }
    for _ in 0..3 {
        run_child(
            "a_signal_stops_a_worker_and_a_second_cancels_its_job",
            &[(CHILD, node.url().as_ref())],
        );
    }
    let next = &node.get("/api/v1/pop/queue/q?consumerGroup=g")["messages"][0];
    assert_eq!((&next["data"], &next["deliveryAttempt"]), (&json!([term, int]), &json!(1)));
}

#[tokio::test]
async fn the_fixture_finds_the_broker_and_deletes_its_data() -> anyhow::Result<()> {
    if std::env::var_os(CHILD).is_some() {
        let broker = testing::Broker::start()?;
        let client = Client::new([broker.url()])?;
        assert_eq!(client.push(Push::new("q", &1)).await?.offset, 0);
        return Ok(());
    }
    let directory = tempfile::tempdir()?;
    for location in [("QUEEN_BIN", Path::new(QUEEN)), ("PATH", Path::new(QUEEN).parent().unwrap())]
    {
        let variables = [
            (location.0, location.1.as_os_str()),
            (CHILD, "1".as_ref()),
            ("TMPDIR", directory.path().as_os_str()),
            ("JWT_ENABLED", "not for the node".as_ref()),
        ];
        run_child("the_fixture_finds_the_broker_and_deletes_its_data", &variables);
        assert_eq!(std::fs::read_dir(&directory)?.count(), 0);
    }
    let missing = testing::Broker::start_with(directory.path().join("missing"), &[]).unwrap_err();
    assert!(missing.to_string().contains("QUEEN_BIN"), "{missing}");
    let refused = testing::Broker::start_with(QUEEN, &[("PORT", "x")]).unwrap_err();
    assert!(refused.to_string().contains("PORT"), "{refused}");
    Ok(())
}
