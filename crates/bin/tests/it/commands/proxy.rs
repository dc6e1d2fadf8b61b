//! The commands that send batches, behind a proxy that limits the size of a body.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

use serde_json::{Value, json};

use super::{Fresh, run};

const LIMIT_BYTES: u64 = 20_000;
const COUNT: usize = 150;

/// What the proxy does with a body above its limit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Refusal {
    Responds,
    Closes,
    /// The node carries out the request, which a client cannot tell from `Closes`.
    ForwardsAndCloses,
}

/// Returns the proxy's URL. It also refuses `PATCH`.
pub(super) fn proxy(fresh: &Fresh, refusal: Refusal) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let node = fresh.node.address().to_owned();
    std::thread::spawn(move || {
        for client in listener.incoming() {
            // The command reports a broken exchange.
            drop(exchange(&client.unwrap(), &node, refusal));
        }
    });
    url
}

fn exchange(mut client: &TcpStream, node: &str, refusal: Refusal) -> io::Result<()> {
    let mut reader = BufReader::new(client);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
    let mut body = reader.take(length.unwrap_or(0));
    if head.first().is_some_and(|line| line.starts_with("PATCH ")) {
        io::copy(&mut body, &mut io::sink())?;
        return client.write_all(b"HTTP/1.1 405 Not Allowed\r\nconnection: close\r\n\r\n");
    }
    let is_large = body.limit() > LIMIT_BYTES;
    if is_large && refusal == Refusal::Responds {
        io::copy(&mut body, &mut io::sink())?;
        return client.write_all(b"HTTP/1.1 413 Too Large\r\nconnection: close\r\n\r\n<html>");
    }
    if head.is_empty() || is_large && refusal == Refusal::Closes {
        return Ok(());
    }
    let mut node = TcpStream::connect(node)?;
    write!(node, "{}\r\nconnection: close\r\n\r\n", head.join("\r\n"))?;
    io::copy(&mut body, &mut node)?;
    let response = io::read_to_string(node)?;
    if is_large { Ok(()) } else { client.write_all(response.as_bytes()) }
}

fn succeeds(url: &str, line: &str, input: &str) -> String {
    run(url, &line.split(' ').collect::<Vec<_>>(), input.as_bytes()).warned("").to_owned()
}

/// Lines whose `id` is so long that acks and fetches exceed the limit too.
fn input() -> String {
    (0..COUNT).map(|n| json!({"id": format!("{n:0150}")}).to_string() + "\n").collect()
}

#[test]
fn pushes_and_imports_are_split_in_order_with_their_ids() {
    for refusal in [Refusal::Responds, Refusal::Closes, Refusal::ForwardsAndCloses] {
        let fresh = Fresh::new(&[]);
        let url = proxy(&fresh, refusal);
        succeeds(&fresh.url(), "push q", &input());
        let export = succeeds(&url, "export q --partition Default", "");
        let import = || succeeds(&url, "import - --queue copy --yes", &export);
        assert!(import().starts_with("imported 150 messages"), "{refusal:?}");
        assert!(import().contains("150 lines had been imported before"), "{refusal:?}");
        let pop = |queue| succeeds(&fresh.url(), &format!("pop {queue} --batch 1000"), "");
        assert_eq!(pop("copy"), pop("q"), "{refusal:?}");

        succeeds(&url, "push pushed", &input());
        let popped = pop("pushed");
        let payloads = popped.lines().map(|line| line.rsplit('\t').next().unwrap());
        assert!(payloads.eq(input().lines()), "{refusal:?}: {popped}");
    }
}

#[test]
fn acks_and_fetches_are_split() {
    for refusal in [Refusal::Responds, Refusal::Closes] {
        let fresh = Fresh::new(&[]);
        let url = proxy(&fresh, refusal);
        succeeds(&fresh.url(), "push q --id-field id", &input());
        succeeds(&url, "pop q --group a --from start --batch 1000", "");
        let kept = succeeds(&url, "pop q --group b --from start --batch 1000 --keep --json", "");
        assert_eq!(succeeds(&url, "ack", &kept), "acknowledged 150 (0 dead-lettered)\n");
        let totals: &Value = &fresh.node.get("/api/v1/resources/queues/q")["totals"];
        assert_eq!(totals["completed"], COUNT);

        succeeds(&fresh.url(), "push wide --partition-field id", &input());
        let tail = succeeds(&url, "tail wide --from 1h --count 150", "");
        assert_eq!(tail.lines().count(), COUNT);
    }
}

#[test]
fn what_cannot_be_split_names_the_proxy_and_where_to_continue() {
    let fresh = Fresh::new(&[]);
    let url = proxy(&fresh, Refusal::Responds);
    let done = run(&url, &["push", "q"], format!("1\n{}\n3\n", "2".repeat(30_000)).as_bytes());
    assert_eq!(done.out, "pushed 1, duplicates 0\n");
    assert!(done.failed().starts_with("a proxy") && done.said.contains("lines from 2 on"));

    // Each line fits alone, but the dead letter would lose its place.
    fresh.kill_message("dead", "id", &super::q(&"x".repeat(12_000)));
    let export = succeeds(&url, "export dead --partition Default", "");
    let done = run(&url, &["import", "-", "--queue", "copy", "--yes"], export.as_bytes());
    assert!(done.code == Some(1) && done.said.contains("client_max_body_size"), "{done:?}");
}
