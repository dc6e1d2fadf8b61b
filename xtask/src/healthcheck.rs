//! Runs the image's `HEALTHCHECK` script against real nodes, with and without TLS.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use queen_testkit::tls::KeyPair;

use crate::node::{Node, NodeOptions};
use crate::shell::{self, Scratch};
use crate::test::Tally;

type Variables<'a> = &'a [(&'a str, &'a Path)];

pub(crate) fn run(binary: &Path) -> Result<Tally> {
    shell::need(&[("curl", "curl"), ("openssl", "openssl")])?;
    let scratch = Scratch::new("healthcheck")?;
    let (dir, elsewhere) = (scratch.path(), [192, 0, 2, 1].into());
    let authority = KeyPair::authority(dir, "ca")?;
    let other = KeyPair::authority(dir, "other-ca")?;
    // Like most real certificates, it does not cover the local address.
    let server = authority.issue(dir, "server", elsewhere)?;
    let client = other.issue(dir, "client", elsewhere)?;
    let tls = [("QUEEN_TLS_CERT_FILE", &*server.certificate), ("QUEEN_TLS_KEY_FILE", &*server.key)];
    let identity = [("QUEEN_CERT_FILE", &*client.certificate), ("QUEEN_KEY_FILE", &*client.key)];
    let [same_ca, other_ca] = [&authority, &other]
        .map(|ca| [&tls[..], &[("QUEEN_TLS_CLIENT_CA_FILE", &*ca.certificate)]].concat());
    let [optional, both] =
        [("QUEEN_TLS_CLIENT_AUTH", "Optional"), ("QUEEN_TLS_ALLOW_PLAINTEXT", "true")]
            .map(|(name, value)| [&other_ca[..], &[(name, Path::new(value))]].concat());
    // The node's settings, and the variables that the check sees.
    let cases: [(&str, Variables<'_>, Variables<'_>); 7] = [
        ("an optional client certificate", &optional, &optional),
        ("plain HTTP beside TLS", &both, &both),
        ("plain", &[], &[]),
        ("TLS", &tls, &tls),
        ("TLS from a file", &tls, &[]),
        ("the node's own client certificate", &same_ca, &same_ca),
        ("a separate client certificate", &other_ca, &[&other_ca[..], &identity].concat()),
    ];
    for (name, settings, variables) in cases {
        let mut options = NodeOptions::below(dir, binary)?;
        for (name, path) in settings {
            options = options.set(name, &path.to_string_lossy());
        }
        let mut check = Command::new(shell::root().join("deploy/healthcheck.sh"));
        check.env("PORT", options.address.port().to_string()).envs(variables.iter().copied());
        check.env("QUEEN_BIND_ADDR", options.address.ip().to_string());
        let mut code =
            || Some(shell::capture(&mut check, Duration::from_mins(1)).ok()?.status.code());
        let mut node = Node::launch(&options)?;
        node.wait(&format!("a passing check ({name})"), |_| code().filter(|it| *it == Some(0)))?;
        node.kill();
        ensure!(code() == Some(Some(1)), "{name}: the check of a dead node does not exit with 1");
    }
    Ok(Tally { passed: cases.len() as u64, failed: 0 })
}
