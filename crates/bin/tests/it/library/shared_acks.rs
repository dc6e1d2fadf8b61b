//! Rule W30: the workers of a client share requests for their acks.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::try_join_all;
use queen_client::{
    Attempt, BoxFuture, Client, ClientOptions, Control, Error, HttpTransport, Job, Push, Transport,
};
use serde_json::{Value, json};
use tokio::sync::{Barrier, Semaphore};
use tokio::task::JoinHandle;

use super::{Routes, http, soon};
use crate::program::Program;

const QUEUES: [&str; 3] = ["a", "b", "c"];
/// A part's query must encode it.
const GROUP: &str = "mail & post";
const SHARED: &str = "ack/parts";

#[derive(Clone)]
enum Fault {
    None,
    /// The shared route responds with this status, in the broker's format or as a proxy.
    RefusedRoute {
        status: u16,
        is_from_broker: bool,
    },
    /// The node refuses the first part of each shared request.
    RefusedPart,
    /// The acks of the first two queues wait until the semaphore is closed.
    Stalled(Arc<Semaphore>),
}

/// Records the routes of acks.
struct Faulty {
    http: HttpTransport,
    fault: Fault,
    routes: Routes,
}

impl Faulty {
    async fn exchange(&self, attempt: Attempt<'_>) -> Result<Vec<u8>, Error> {
        let path = attempt.request.path.join("/");
        let route = path.trim_start_matches("api/v1/");
        if route.starts_with("ack/") {
            self.routes.lock().unwrap().push(route.to_owned());
        }
        match (&self.fault, route) {
            (&Fault::RefusedRoute { status, is_from_broker }, SHARED) => {
                Err(Error::from_status(status, None, is_from_broker, "refused"))
            }
            (Fault::RefusedPart, SHARED) => {
                let mut body: Value =
                    serde_json::from_slice(attempt.request.body.as_ref().unwrap()).unwrap();
                body["parts"][0]["body"] = json!("invalid");
                let request = attempt.request.clone().json(&body);
                let mut changed = attempt;
                changed.request = &request;
                self.http.send(changed).await
            }
            (Fault::Stalled(stall), "ack/pop/a" | "ack/pop/b") => {
                stall.acquire().await.unwrap_err();
                self.http.send(attempt).await
            }
            _ => self.http.send(attempt).await,
        }
    }
}

impl Transport for Faulty {
    fn send<'a>(&'a self, attempt: Attempt<'a>) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        Box::pin(self.exchange(attempt))
    }
}

/// A client with a worker for each queue.
struct Rig {
    _node: Program,
    client: Client,
    routes: Routes,
    controls: Vec<Control>,
    workers: Vec<JoinHandle<Result<(), Error>>>,
    /// The attempt of each job that has started.
    attempts: Arc<Mutex<Vec<u64>>>,
}

async fn until(is_met: impl Fn() -> bool) {
    soon(async {
        while !is_met() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}

impl Rig {
    /// So many handlers wait for each other, and end together.
    fn new(fault: Fault, together: usize) -> Self {
        let (node, routes) = (Program::fresh(&[]), Routes::default());
        let transport = Faulty { http: http(), fault, routes: Arc::clone(&routes) };
        let client = Client::with_transport([node.url()], ClientOptions::default(), transport);
        let client = client.unwrap();
        let (barrier, attempts) =
            (Arc::new(Barrier::new(together)), Arc::<Mutex<Vec<_>>>::default());
        let workers = QUEUES.map(|queue| {
            let (barrier, attempts) = (Arc::clone(&barrier), Arc::clone(&attempts));
            let handler = move |job: Job| {
                attempts.lock().unwrap().push(job.attempt());
                let barrier = Arc::clone(&barrier);
                async move {
                    barrier.wait().await;
                    Ok(())
                }
            };
            client.worker(queue, GROUP, handler).lease(Duration::from_mins(10))
        });
        let controls = workers.iter().map(queen_client::Worker::control).collect();
        let workers = workers.map(|worker| tokio::spawn(worker.run())).into();
        Self { _node: node, client, routes, controls, workers, attempts }
    }

    fn requests(&self, route: &str) -> usize {
        self.routes.lock().unwrap().iter().filter(|it| *it == route).count()
    }

    fn completed(&self) -> u64 {
        self.controls.iter().map(Control::completed).sum()
    }

    /// Runs five jobs of each queue, so that most acks pop the next one.
    async fn round(&self) {
        let pushes = QUEUES.repeat(5).into_iter().map(|it| self.client.push(Push::new(it, &0)));
        let before = self.completed();
        let pushed = try_join_all(pushes).await.unwrap().len() as u64;
        until(|| self.completed() == before + pushed).await;
    }

    async fn run_until_shared(&self) {
        soon(async {
            while self.requests(SHARED) == 0 {
                self.round().await;
            }
        })
        .await;
    }

    /// Checks that no worker has failed, and that each job has run once.
    async fn finish(mut self) {
        self.controls.iter().for_each(Control::stop);
        for worker in self.workers.drain(..) {
            soon(worker).await.unwrap().unwrap();
        }
        let once: Vec<u64> = (0..self.completed()).map(|_| 1).collect();
        assert_eq!(*self.attempts.lock().unwrap(), once);
    }
}

#[tokio::test]
async fn acks_of_several_workers_share_a_request() {
    let rig = Rig::new(Fault::None, QUEUES.len());
    rig.run_until_shared().await;
    assert_eq!(rig.requests("ack/batch"), 0, "a part was refused, or did not pop");
    rig.finish().await;
}

#[tokio::test]
async fn a_refused_part_is_sent_again_by_its_own_route_without_a_pop() {
    let rig = Rig::new(Fault::RefusedPart, QUEUES.len());
    rig.run_until_shared().await;
    assert_eq!(rig.requests("ack/batch"), rig.requests(SHARED));
    rig.finish().await;
}

#[tokio::test]
async fn a_refused_route_is_not_used_again() {
    for (status, is_from_broker) in [(403, true), (404, false)] {
        let rig = Rig::new(Fault::RefusedRoute { status, is_from_broker }, QUEUES.len());
        rig.run_until_shared().await;
        let refused = rig.requests(SHARED);
        for _ in 0..3 {
            rig.round().await;
        }
        assert_eq!(rig.requests(SHARED), refused, "{status}");
        rig.finish().await;
    }
}

#[tokio::test]
async fn stalled_acks_do_not_stop_another_worker() {
    let stall = Arc::new(Semaphore::new(0));
    let rig = Rig::new(Fault::Stalled(Arc::clone(&stall)), 1);
    for queue in QUEUES {
        rig.client.push(Push::new(queue, &0)).await.unwrap();
        until(|| rig.requests(&format!("ack/pop/{queue}")) == 1).await;
    }
    until(|| rig.completed() == 1).await;
    stall.close();
    until(|| rig.completed() == 3).await;
    rig.finish().await;
}
