//! `queen work --post`.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use queen_testkit::server::stub;

use super::super::{Done, Fresh, Running, run_with};
use super::remark_with;

const KEYS: [[u8; 32]; 2] = [[1; 32], [2; 32]];
const WORK: [&str; 6] = ["work", "q", "--group", "g", "--from", "start"];

fn secrets() -> String {
    KEYS.map(|key| format!("whsec_{}", STANDARD.encode(key))).join("\n")
}

/// The headers and the body of a request.
type Received = (BTreeMap<String, String>, String);

/// Sends these statuses, each with its headers, and then 204. It closes the connection for an empty one.
fn endpoint(responses: &'static [&str]) -> (String, Receiver<Received>) {
    let (sender, received) = channel();
    let mut responses = responses.iter().copied();
    let url = stub(move |request| {
        let headers = request.headers.lines().filter_map(|line| line.split_once(": "));
        let headers = headers.map(|(name, value)| (name.into(), value.into())).collect();
        sender.send((headers, String::from_utf8(request.body).unwrap())).unwrap();
        match responses.next().unwrap_or("204 X") {
            "" => String::new(),
            response => format!("HTTP/1.1 {response}\r\nConnection: close\r\n\r\n"),
        }
    });
    (url.unwrap() + "/hook?key=hidden", received)
}

fn drain(fresh: &Fresh, secret: &str, flags: &[&str]) -> Done {
    let variables =
        [("QUEEN_URL", &*fresh.url()), ("QUEEN_WEBHOOK_SECRET", secret), ("QUEEN_TOKEN", "t")];
    run_with(&variables, &[&WORK[..], &["--drain", "--post"], flags].concat(), b"")
}

#[test]
fn requests_are_signed_and_retried_in_order_under_one_id() {
    let fresh = Fresh::new(&[]);
    fresh.cli("queue create q --retry-limit 3").printed();
    fresh.push("q", "é\n", &[r#"{"a":1}"#, "2"]);
    let (url, received) = endpoint(&[
        "429 X\r\nRetry-After: 0",
        "503 X\r\nRetry-After: Wed, 21 Oct 2015 07:28:00 GMT",
        "307 X\r\nLocation: /elsewhere",
        "503 X",
        "",
    ]);
    let done = drain(&fresh, &secrets(), &[&url, "--concurrency", "2"]);
    done.warned("completed 2, failed 3, postponed 2");
    assert!(!done.said.contains("hidden"), "{done:?}");
    let requests: Vec<Received> = received.try_iter().collect();
    assert_eq!(requests.len(), 7);
    for (index, (headers, body)) in requests.iter().enumerate() {
        let (id, time) = (&headers["webhook-id"], &headers["webhook-timestamp"]);
        assert_eq!(*id == requests[0].0["webhook-id"], index < 6);
        assert_eq!(body, if index < 6 { r#"{"a":1}"# } else { "2" });
        let signatures = KEYS.map(|key| {
            let mac = Hmac::<sha2::Sha256>::new_from_slice(&key).unwrap();
            let mac = mac.chain_update(format!("{id}.{time}.{body}")).finalize();
            format!("v1,{}", STANDARD.encode(mac.into_bytes()))
        });
        assert_eq!(headers["webhook-signature"], signatures.join(" "));
        assert_eq!(headers["queen-partition"], "%C3%A9%0A");
        assert!(!headers.contains_key("authorization"));
    }
}

#[test]
fn the_stop_timeout_ends_a_request() {
    let fresh = Fresh::new(&[]);
    fresh.cli("queue create q --max-deliveries 1").printed();
    fresh.push("q", "p", &["1"]);
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, secrets()).unwrap();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    let post = ["--post", &url, "--secret-file", secret.path().to_str().unwrap()];
    let limits = ["--timeout", "1h", "--stop-timeout", "1s", "--lease", "1h"];
    let work = Running::start(&fresh.url(), &[&WORK[..], &post, &limits].concat());
    let _request = silent.accept().unwrap();
    work.child.signal(rustix::process::Signal::TERM).unwrap();
    remark_with(&work, "the stop timeout");
    remark_with(&work, "completed 0, failed 0");
    // The endpoint may have acted on the request.
    let is_dead = || fresh.cli("dlq q").printed().contains("maxDeliveries");
    crate::cluster::trio::wait_or("no dead letter", is_dead);
}

#[test]
fn only_a_valid_traceparent_is_sent_under_its_own_name() {
    const VALID: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let fresh = Fresh::new(&[]);
    for parent in [VALID, "00-é"] {
        fresh.cli(&format!("push q 1 --header traceparent={parent}")).printed();
    }
    let (url, received) = endpoint(&[]);
    drain(&fresh, &secrets(), &[&url]).warned("completed 2");
    let sent = received.try_iter().map(|(mut headers, _)| headers.remove("traceparent"));
    assert_eq!(sent.collect::<Vec<_>>(), [Some(VALID.to_owned()), None]);
}

#[test]
fn retry_after_delays_only_its_partition() {
    let (fresh, secret) = (Fresh::new(&[]), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&secret, secrets()).unwrap();
    fresh.push("q", "a", &["1"]);
    let (url, received) = endpoint(&["429 X\r\nRetry-After: 3600"]);
    let flags = ["--post", &url, "--secret-file", secret.path().to_str().unwrap()];
    let work = Running::start(&fresh.url(), &[&WORK[..], &flags].concat());
    remark_with(&work, "postponed for 3600");
    let lag = fresh.cli("lag q --json").printed().to_owned();
    assert!(lag.contains("the endpoint responded 429"), "{lag}");
    fresh.push("q", "b", &["2"]);
    assert_eq!(received.iter().take(2).map(|(_, body)| body).collect::<String>(), "12");
}

#[test]
fn a_short_retry_after_does_not_shorten_the_backoff() {
    let (fresh, secret) = (Fresh::new(&[]), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&secret, secrets()).unwrap();
    let options = serde_json::json!({"retryDelay": 7_200_000, "retryDelayMax": 7_200_000});
    fresh.node.post("/api/v1/configure", &serde_json::json!({"queue": "q", "options": options}));
    fresh.push("q", "p", &["1"]);
    let (url, _received) = endpoint(&["429 X\r\nRetry-After: 1"]);
    let flags = ["--post", &url, "--secret-file", secret.path().to_str().unwrap()];
    remark_with(&Running::start(&fresh.url(), &[&WORK[..], &flags].concat()), "postponed for");
    let lag = fresh.node.get("/api/v1/resources/partition-lag?queue=q")["partitions"][0].take();
    let time = |text: &serde_json::Value| queen_time::parse(text.as_str().unwrap()).unwrap().0;
    assert!(time(&lag["until"]) - time(&lag["lastError"]["at"]) > 3_600_000_000, "{lag}");
}

#[test]
fn a_silent_or_unreachable_endpoint_follows_the_retry_policy() {
    let (fresh, silent) = (Fresh::new(&[]), TcpListener::bind("127.0.0.1:0").unwrap());
    fresh.cli("queue create q --retry-limit 0").printed();
    // The local port of a connection is taken, and nothing listens on it.
    let connection = std::net::TcpStream::connect(silent.local_addr().unwrap()).unwrap();
    for (address, timeout, error) in [
        (silent.local_addr(), "1s", "dead letter: the endpoint timed out"),
        (connection.local_addr(), "1m", "dead letter: no response from the endpoint"),
    ] {
        fresh.push("q", "p", &["1"]);
        let url = format!("http://{}", address.unwrap());
        drain(&fresh, &secrets(), &[&url, "--timeout", timeout]).warned(error);
    }
}

#[test]
fn a_bad_url_or_secret_is_refused_at_the_start() {
    let fresh = Fresh::new(&[]);
    let (good, url) = (secrets(), fresh.url());
    let with_user = url.replace("//", "//user:hidden@");
    for (secret, url, error) in [
        ("", &*url, "needs a signing secret"),
        ("hidden", &url, "is not whsec_"),
        ("whsec_aGlkZGVu", &url, "at least 24 bytes"),
        (&good, fresh.node.address(), "http or https"),
        (&good, &with_user, "without a user name"),
    ] {
        let done = drain(&fresh, secret, &[url]);
        assert!(done.failed().contains(error) && !done.said.contains("hidden"), "{done:?}");
    }
    assert_eq!(drain(&fresh, &good, &[&url, "--", "cat"]).code, Some(2));
    assert_eq!(fresh.run(&WORK).code, Some(2));
}
