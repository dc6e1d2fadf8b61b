//! Pushes that fail, are cancelled, are spread or are delayed.

use std::time::Duration;

use futures_util::FutureExt;
use queen_client::{
    Attempt, BoxFuture, Client, ClientOptions, Error, ErrorKind, HttpTransport, Push, Transaction,
    Transport, When,
};
use serde_json::json;
use tokio::sync::watch;

use super::{Log, PATIENCE, http, payloads, soon};
use crate::cluster::trio::Trio;
use crate::program::Program;

const LATER: When = When::After(Duration::from_hours(1));

/// Decides the attempts whose body has the text `held`. They wait until there is a verdict.
#[derive(Clone, Default)]
struct Hold {
    verdict: watch::Sender<Option<Result<(), Error>>>,
    has_attempt: watch::Sender<bool>,
}

struct Holding(Hold, HttpTransport);

impl Transport for Holding {
    fn send<'a>(&'a self, attempt: Attempt<'a>) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        Box::pin(async move {
            if attempt.request.body.as_ref().is_some_and(|it| crate::text(it).contains("held")) {
                self.0.has_attempt.send_replace(true);
                let mut verdict = self.0.verdict.subscribe();
                verdict.wait_for(Option::is_some).await.unwrap().clone().unwrap()?;
            }
            self.1.send(attempt).await
        })
    }
}

impl Hold {
    fn client(node: &Program, options: ClientOptions) -> (Client, Self) {
        let hold = Self::default();
        let transport = Holding(hold.clone(), http());
        (Client::with_transport([node.url()], options, transport).unwrap(), hold)
    }

    async fn attempted(&self) {
        soon(self.has_attempt.subscribe().wait_for(|&it| it)).await.unwrap();
    }

    fn refuse(&self, kind: ErrorKind) {
        self.verdict.send_replace(Some(Err(Error::new(kind, "refused by the test"))));
    }

    fn pass(&self) {
        self.verdict.send_replace(Some(Ok(())));
    }
}

#[tokio::test]
async fn a_push_that_gives_up_unsent_fails_those_behind_it() {
    let node = Program::fresh(&[]);
    let options = ClientOptions::default().deadline(Duration::from_secs(1));
    let (client, hold) = Hold::client(&node, options);
    hold.refuse(ErrorKind::Unavailable);
    let created = client.enqueue(Push::new("q", "held")).await.unwrap();
    hold.attempted().await;
    let paid = client.enqueue(Push::new("q", "paid")).await.unwrap();
    let [created, paid] = [created.await, paid.await].map(Result::unwrap_err);
    assert!(!created.may_have_taken_effect && !paid.may_have_taken_effect);
    assert!(paid.message.contains("an earlier push"), "{paid}");

    let client = Client::new([node.url()]).unwrap();
    for (data, error) in [("created", created), ("paid", paid)] {
        let id = error.transaction_id.unwrap();
        client.push(Push::new("q", data).transaction_id(id)).await.unwrap();
    }
    assert_eq!(payloads(&node, "q"), json!(["created", "paid"]));
}

#[tokio::test]
async fn only_an_invalid_or_forbidden_push_lets_those_behind_it_pass() {
    let node = Program::fresh(&[]);
    for (queue, kind, expected) in [
        ("a", ErrorKind::Unauthorized, json!([])),
        ("b", ErrorKind::Conflict, json!([])),
        ("c", ErrorKind::Forbidden, json!(["buffered", "waiting"])),
        ("d", ErrorKind::Invalid, json!(["buffered", "waiting"])),
    ] {
        let (client, hold) = Hold::client(&node, ClientOptions::default().buffer(2, 1000));
        let first = client.enqueue(Push::new(queue, "held")).await.unwrap();
        hold.attempted().await;
        let (buffered, waiting, ()) = tokio::join!(
            biased;
            client.push(Push::new(queue, "buffered")),
            client.push(Push::new(queue, "waiting")),
            async { hold.refuse(kind) },
        );
        assert_eq!(first.await.unwrap_err().kind, kind);
        assert_eq!(payloads(&node, queue), expected, "{kind:?}");
        for error in [buffered, waiting].into_iter().filter_map(Result::err) {
            assert!(error.kind == ErrorKind::Unavailable && error.transaction_id.is_some());
        }
    }
}

#[tokio::test]
async fn a_cancelled_push_leaves_the_buffer() {
    let node = Program::fresh(&[]);
    let (client, hold) = Hold::client(&node, ClientOptions::default().buffer(2, 1000));
    // The first is withdrawn before any sender has run, and the second behind a request.
    assert!(client.push(Push::new("q", "cancelled").partition("p")).now_or_never().is_none());
    drop(client.enqueue(Push::new("q", "held")).await.unwrap());
    hold.attempted().await;
    assert!(client.push(Push::new("q", "cancelled")).now_or_never().is_none());
    drop(client.enqueue(Push::new("q", "kept")).now_or_never().unwrap().unwrap());
    hold.pass();
    client.close().await.unwrap();
    assert_eq!(payloads(&node, "q"), json!(["held", "kept"]));
}

#[tokio::test]
async fn a_push_that_is_cancelled_in_an_outage_is_not_repeated() {
    let node = Program::fresh(&[]);
    let (client, hold) = Hold::client(&node, ClientOptions::default());
    hold.refuse(ErrorKind::Unavailable);
    let kept = client.enqueue(Push::new("q", "kept")).await.unwrap();
    tokio::select! {
        result = client.push(Push::new("q", "held")) => panic!("{result:?}"),
        () = hold.attempted() => hold.pass(),
    }
    kept.await.unwrap();
    client.close().await.unwrap();
    assert_eq!(payloads(&node, "q"), json!(["kept"]));
}

#[tokio::test]
async fn a_failure_that_nobody_reads_is_logged() {
    let (node, (log, _capturing)) = (Program::fresh(&[]), Log::capture());
    let client = Client::new([node.url()]).unwrap();
    let invalid = |id| Push::new("q", &1).header("Not Valid", "").transaction_id(id);
    drop(client.enqueue(invalid("dropped-before")).await.unwrap());
    let receipt = client.enqueue(invalid("dropped-after")).await.unwrap();
    client.push(invalid("was-read")).await.unwrap_err();
    client.close().await.unwrap_err();
    drop(receipt);
    assert_eq!(["dropped-before", "dropped-after", "was-read"].map(|id| log.count(id)), [1, 1, 0]);
}

#[test]
fn a_client_reports_what_a_runtime_took_with_it_and_works_on_the_next() {
    let (node, (log, _capturing)) = (Program::fresh(&[]), Log::capture());
    let (client, hold) = Hold::client(&node, ClientOptions::default().batch_size(10));
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime().block_on(async {
        for n in 0..100 {
            let message = Push::new("q", "held").partition((n % 5).to_string());
            drop(client.enqueue(message).await.unwrap());
        }
        hold.attempted().await;
    });
    assert_eq!(log.count("the runtime has shut down"), 100);
    runtime().block_on(soon(client.push(Push::new("q", "next").partition("0")))).unwrap();
}

#[tokio::test]
async fn a_debounced_push_replaces_the_pending_one_of_its_partition() {
    let node = Program::fresh(&[]);
    let client = Client::new([node.url()]).unwrap();
    let (now, message) = (When::After(Duration::ZERO), |n: u8| Push::new("q", &n));
    let other = client.debounce("né", &LATER, message(0).partition("b")).await.unwrap();
    let key = client.debounce("né", &LATER, message(1).partition("a")).await.unwrap();
    assert_eq!(key, "a/debounce:né");
    let replace = Transaction::new().debounce("né", &now, message(2).partition("a"));
    client.commit(replace.push_later(&now, Push::new("later", &3).spread())).await.unwrap();
    for (queue, data) in [("q", 2), ("later", 3)] {
        let wait = format!("wait=true&timeout={}", PATIENCE.as_millis() / 2);
        assert_eq!(
            node.get(&format!("/api/v1/pop/queue/{queue}?{wait}"))["messages"][0]["data"],
            data
        );
    }
    assert!(!client.timers().cancel("q", &key).await.unwrap());
    assert!(client.timers().cancel("q", &other).await.unwrap());

    let spread = client.debounce("order-é1", &LATER, message(4).spread()).await.unwrap();
    assert_eq!(spread, "spread-773/debounce:order-é1");
    let cron = When::Cron { cron: "@yearly".into(), timezone: "UTC".into() };
    for result in
        [client.push_later(&cron, message(5)).await, client.debounce("", &now, message(6)).await]
    {
        assert_eq!(result.unwrap_err().kind, ErrorKind::Invalid);
    }
}

/// Records the URL of the last push.
struct LastUrl(watch::Sender<String>, HttpTransport);

impl Transport for LastUrl {
    fn send<'a>(&'a self, attempt: Attempt<'a>) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        if attempt.request.method == "POST" {
            self.0.send_replace(attempt.url.to_owned());
        }
        self.1.send(attempt)
    }
}

#[tokio::test]
async fn a_client_that_only_pushes_moves_to_the_leader() {
    let trio = Trio::with_message(&[]);
    let [leader, first, second] = trio.leader_first().map(|node| trio.url(node));
    let last = watch::Sender::default();
    let transport = LastUrl(last.clone(), http());
    let options = ClientOptions::default().timeout(PATIENCE);
    let client = Client::with_transport([first, second, leader], options, transport).unwrap();
    soon(async {
        while *last.borrow() != trio.url(trio.leader()) {
            client.push(Push::new("q", &0)).await.unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await;
}
