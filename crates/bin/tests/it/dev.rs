//! `queen dev`.

use std::io::{Read, Write};
use std::net::TcpStream;

use queen_testkit::node::{DISK_MARKS, Node, NodeOptions};

use crate::program::QUEEN;
use crate::{assert_fails, command, succeeds};

#[test]
fn it_serves_only_this_machine_and_says_what_to_do_next() {
    let dir = tempfile::tempdir().unwrap();
    let options = NodeOptions::below(dir.path(), QUEEN.as_ref()).unwrap();
    let (url, port) = (options.url(), options.address.port());
    let mut dev = command(&["dev", "--port", &port.to_string()], &DISK_MARKS);
    let mut node = Node::launch_command(&options, dev.current_dir(&dir)).unwrap();
    let greeting = |node: &Node| Some(node.log()).filter(|log| log.contains("queen init"));
    let log = node.wait("the greeting", greeting).unwrap();
    assert!(log.lines().filter(|line| !line.contains("WARN")).count() <= 7, "{log}");
    assert!(log.contains(&format!("dashboard is at {url}/")), "{log}");
    assert!(log.contains(&format!("export QUEEN_URL={url}\n")), "{log}");

    succeeds(&["push", "orders", "1", "--url", &url]);
    let queue = succeeds(&["queue", "info", "orders", "--json", "--url", &url]);
    assert!(queue.replace(' ', "").contains(r#""maxDeliveries":20"#), "{queue}");
    succeeds(&["timer", "set", "orders", "renewal", "1", "--in", "365d", "--url", &url]);
    assert!(dir.path().join("queen-data/store").is_dir());

    assert!(TcpStream::connect(("127.0.0.2", port)).is_err());
    let (mut stream, mut status) = (TcpStream::connect(options.address).unwrap(), [0; 12]);
    stream.write_all(b"GET /api/v1/status HTTP/1.1\r\nHost: rebound.example\r\n\r\n").unwrap();
    stream.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 421");
    node.stop().unwrap();
}

#[test]
fn it_refuses_settings_that_would_expose_it() {
    let dir = tempfile::tempdir().unwrap();
    let kafka = [("QUEEN_KAFKA_EMBEDDED", "true"), ("QUEEN_KAFKA_ADVERTISED_ADDR", "localhost:1")];
    for (name, value) in [
        ("QUEEN_BIND_ADDR", "0.0.0.0"),
        ("QUEEN_KAFKA_ADDR", "0.0.0.0:9092"),
        ("QUEEN_ALLOWED_HOSTS", "queen.example"),
    ] {
        let output = command(&["dev"], &kafka).env(name, value).current_dir(&dir).output();
        assert_fails(&output.unwrap(), &format!("unset {name}"));
    }
}
