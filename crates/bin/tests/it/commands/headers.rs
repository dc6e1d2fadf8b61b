//! Message headers in the commands that create and show messages.

use super::run;
use crate::client::parse;
use crate::program::Program;

const HEADERS: &str = r#"{"note":"a=b\t\u001b","type":"refund"}"#;

#[test]
fn headers_go_from_push_and_timer_set_to_pop_tail_and_work() {
    let node = Program::fresh(&[]);
    let queen = |arguments: &[&str]| run(&node.url(), arguments, b"");
    let flags = ["--header", "type=refund", "--header", "note=a=b\t\u{1b}"];
    queen(&[&["push", "q", "1", "--id", "a"][..], &flags].concat()).printed();
    queen(&["push", "q", "2", "--id", "b"]).printed();

    let tail = ["tail", "q", "--from", "start", "--count", "2"];
    let lines = format!("Default\t0\ta\t{HEADERS}\t1\nDefault\t1\tb\t{{}}\t2\n");
    assert_eq!(queen(&[&tail[..], &["--headers"]].concat()).warned(""), lines);
    assert_eq!(queen(&tail).warned(""), "Default\t0\ta\t1\nDefault\t1\tb\t2\n");
    let json = queen(&[&tail[..], &["--json"]].concat());
    assert_eq!(parse(json.warned("").lines().next().unwrap())["headers"], parse(HEADERS));
    assert_eq!(queen(&["pop", "q", "--batch", "2", "--headers"]).printed(), lines);
    let work = [
        "work",
        "q",
        "--group",
        "g",
        "--from",
        "start",
        "--drain",
        "--",
        "printenv",
        "QUEEN_MESSAGE_HEADERS",
    ];
    assert_eq!(queen(&work).warned(""), format!("{HEADERS}\n{{}}\n"));

    queen(&[&["timer", "set", "q", "k", "1", "--in", "1h"][..], &flags].concat()).printed();
    assert_eq!(
        parse(queen(&["timer", "get", "q", "k", "--json"]).printed())["headers"],
        parse(HEADERS)
    );

    let refused =
        |flags: &[&str]| queen(&[&["push", "q", "3"][..], flags].concat()).failed().to_owned();
    assert!(refused(&["--header", "a=1", "--header", "a=2"]).contains("--header a is repeated"));
    assert!(refused(&["--header", "Type=1"]).contains("invalid headers"));
}
