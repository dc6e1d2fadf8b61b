//! Runs the setup in docs/security.md as it is written, on a loopback address of its own.

use std::path::Path;
use std::process::Command;

use crate::text;

#[test]
fn the_documented_setup_works_as_pasted() {
    let page = include_str!("../../../../../docs/security.md");
    let blocks = page.split("```sh\n").skip(1).map(|block| block.split("```").next().unwrap());
    let ports = queen_testkit::ports::Ports::reserve().unwrap();
    let commands = blocks.collect::<String>().replace("127.0.0.1", &ports.host(1).to_string());
    let script = format!(
        "trap 'kill -9 $(cat pids) || :' EXIT\n{commands}wait; trap - EXIT; cat node?.log >&2"
    );
    let (dir, programs) = (tempfile::tempdir().unwrap(), Path::new(env!("CARGO_BIN_EXE_queen")));
    let path =
        format!("{}:{}", programs.parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut shell = Command::new("sh");
    shell.args(["-ec", &script]).env_clear().env("PATH", path).current_dir(&dir);
    let output = shell.envs(queen_testkit::node::DISK_MARKS).output().unwrap();
    let (printed, log) = (text(&output.stdout), text(&output.stderr));
    assert!(output.status.success(), "{printed}\n{log}");
    assert!(printed.contains("refused") && printed.contains(r#"{"celsius":21}"#), "{printed}");
    assert!(log.contains("no produce grant") && !printed.contains("99}"), "{log}");
    assert!(!log.contains("unknown"), "{log}");
}
