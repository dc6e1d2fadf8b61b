//! Exports as other programs save them, and commands that are interrupted.

use std::fs;
use std::io::Write;
use std::net::TcpListener;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;

use queen_testkit::process;
use rustix::process::Signal;

use crate::client::rows;
use crate::cluster::trio::eventually;
use crate::commands::{Fresh, LIMIT, Running, piped, run};

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

fn entries(directory: &Path) -> usize {
    fs::read_dir(directory).unwrap().count()
}

#[test]
fn an_export_is_read_in_every_encoding_and_a_refusal_names_its_cause() {
    let rig = Fresh::new(&[]);
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("q.jsonl");
    rig.push("q", "é", &[r#""😀""#, "{\r\n}"]);
    let export = rig.cli("export q --all").out;
    let import = |bytes: &[u8], queue: &str| {
        fs::write(&path, bytes).unwrap();
        rig.run(&["import", path.to_str().unwrap(), "-y", "--queue", queue])
    };
    let marked = format!("\u{feff}{export}");
    let variants = [
        marked.clone().into_bytes(),
        export.replace('\n', "\r").into_bytes(),
        utf16(&marked.replace('\n', "\r\n"), u16::to_le_bytes),
        utf16(&marked, |unit| unit.swap_bytes().to_le_bytes()),
        format!("{export}{}", "\n".repeat(5000)).into_bytes(),
    ];
    let items = rig.items("q");
    for (number, bytes) in variants.iter().enumerate() {
        let queue = format!("copy{number}");
        assert!(import(bytes, &queue).printed().starts_with("imported 2 messages"));
        assert_eq!(rig.items(&queue), items);
        // The position does not depend on the encoding.
        let piped = run(&rig.url(), &["import", "-", "-y", "--queue", "copy0"], bytes);
        assert!(piped.printed().starts_with("imported 0 messages"));
    }
    let latin1: Vec<u8> = export.chars().map(|it| u8::try_from(it).unwrap_or(b'?')).collect();
    for (bytes, cause) in [
        (Vec::new(), "is empty"),
        (utf16(&export, u16::to_le_bytes), "UTF-16 without a byte-order mark"),
        (latin1, "line 2 is not UTF-8"),
        (export.replace("{\"", "{\n\"").into_bytes(), "line 1: the JSON does not end"),
        (format!("{export}exported 2 messages\n").into_bytes(), "line 5: this follows the last"),
        (export[..export.len() - 9].into(), "line 4: the export has no last line"),
        (b"a,b\n1,2\n".to_vec(), "line 1: this is not an export"),
    ] {
        let refused = import(&bytes, "refused");
        assert!(refused.failed().contains(cause), "{refused:?}");
    }
}

#[test]
fn the_advice_of_an_interrupted_second_import_stores_each_line_once() {
    let rig = Fresh::new(&[]);
    rig.push("q", "a", &vec!["0"; 3000]);
    let export = rig.cli("export q --all").out;
    let cut = export.split_inclusive('\n').take(1500).collect::<String>();
    let follow = |advice: &str| {
        let flags = if advice.contains("without --again") { "" } else { "--again" };
        rig.import(flags, &export).printed();
        assert_eq!(rows(&rig.drain("q", "g")["a"]).count(), 3000);
    };
    rig.cli("purge q --all -y").printed();
    follow(rig.import("--again", &cut).failed());

    rig.cli("purge q --all -y").printed();
    let mut import = Running::start(&rig.url(), &["import", "-", "-y", "--again"]);
    import.write(&cut);
    eventually(|| rows(&rig.node.get("/api/v1/messages?queue=q&limit=1")["messages"]).count() > 0);
    import.child.signal(Signal::TERM).unwrap();
    follow(&import.remark());
}

#[test]
fn a_signal_removes_the_unpacked_backup() {
    let rig = Fresh::new(&[]);
    let directory = tempfile::tempdir().unwrap();
    let (backup, scratch) = (directory.path().join("b.tar"), directory.path().join("tmp"));
    fs::create_dir(&scratch).unwrap();
    rig.push_ids("a", &["1"]);
    assert_eq!(rig.run(&["backup", "--to", backup.to_str().unwrap()]).code, Some(0));
    let backup = fs::read(backup).unwrap();
    for signal in [Signal::TERM, Signal::INT, Signal::HUP] {
        let variables = [("TMPDIR", scratch.to_str().unwrap())];
        let mut command = piped(&variables, &["export", "q", "--all", "--backup", "-"]);
        let mut export = process::Running::start(&mut command).unwrap();
        let mut input = export.child().stdin.take().unwrap();
        input.write_all(&backup[..backup.len() / 2]).unwrap();
        eventually(|| entries(&scratch) > 0);
        export.signal(signal).unwrap();
        // The caller of the tests may ignore the other two, and the command then does so too.
        let input = Some(input).filter(|_| signal == Signal::TERM);
        let status = export.wait(LIMIT).unwrap();
        assert!(input.is_none() || status.signal() == Some(signal.as_raw()), "{status}");
        assert_eq!(entries(&scratch), 0, "{signal:?}");
    }
}

#[test]
fn a_signal_removes_an_unfinished_backup_or_export() {
    let page = "{}\n{\"type\":\"more\",\"messages\":0,\"deadLetters\":0,\"cursor\":\"c\"}\n";
    for (command, name) in [("backup", "b.tar"), ("backup", "b"), ("export q --all", "q.jsonl")] {
        // A node that stops answering.
        let node = TcpListener::bind("127.0.0.1:0").unwrap();
        let directory = tempfile::tempdir().unwrap();
        let to = directory.path().join(name);
        let arguments: Vec<_> = command.split(' ').chain(["--to", to.to_str().unwrap()]).collect();
        let running = Running::start(&format!("http://{}", node.local_addr().unwrap()), &arguments);
        if command != "backup" {
            // A connection that is closed lets the check of the release pass.
            node.accept().unwrap().0.peek(&mut [0]).unwrap();
        }
        let (mut connection, _) = node.accept().unwrap();
        connection.peek(&mut [0]).unwrap();
        if command != "backup" {
            write!(connection, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{page}", page.len())
                .unwrap();
        }
        eventually(|| entries(directory.path()) > 0);
        running.child.signal(Signal::TERM).unwrap();
        assert_eq!(running.end().0.signal(), Some(Signal::TERM.as_raw()));
        assert_eq!(entries(directory.path()), 0, "{name}");
    }
}
