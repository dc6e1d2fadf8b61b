//! The client commands over TLS.

use super::{Secured, name};
use crate::program::Program;
use crate::{queen, text};

/// Pushes a message, which is retried after a temporary failure, and asserts that this failure is final.
fn assert_fails(variables: &[(&str, &str)], expected: &str) {
    let output = queen(&["push", "q", "1"], variables);
    let error = text(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert!(error.contains(expected) && !error.contains("retrying"), "{expected}: {error}");
}

#[test]
fn commands_use_the_ca_and_the_client_certificate_and_explain_failures() {
    let secured = Secured::start(&[("QUEEN_TLS_CLIENT_CA_FILE", "CA")]);
    let (address, paths) = (secured.node.address(), &secured.paths);
    let https = format!("https://{address}");
    let (url, ca) = (("QUEEN_URL", &*https), ("QUEEN_CA_FILE", name(&paths.ca)));
    let certificate = ("QUEEN_CERT_FILE", name(&paths.certificate));
    let key = ("QUEEN_KEY_FILE", name(&paths.key));

    let pushed = queen(&["push", "q", "41"], &[url, ca, certificate, key]);
    assert!(pushed.status.success(), "{pushed:?}");
    let flags = ["--ca-file", ca.1, "--cert-file", certificate.1, "--key-file", key.1];
    let popped = queen(&[&["pop", "q"], &flags[..]].concat(), &[url]);
    assert!(text(&popped.stdout).contains("41"), "{popped:?}");

    let other = queen_tls::testing::Authority::new("other").unwrap().issue(&["a"]).unwrap();
    let other = other.write(secured.home.path(), "other").unwrap();
    assert_fails(&[url, ("QUEEN_CA_FILE", name(&other.ca))], "is not trusted; set --ca-file");
    assert_fails(&[url, ca], "requires a client certificate");
    let foreign = [(certificate.0, name(&other.certificate)), (key.0, name(&other.key))];
    assert_fails(&[url, ca, foreign[0], foreign[1]], "rejected the client certificate");
    assert_fails(&[url, ca, certificate], "needs both --cert-file");
    assert_fails(&[url, ca, certificate, foreign[1]], "does not match");
    assert_fails(&[url, ("QUEEN_CA_FILE", key.1)], &format!("--ca-file={}", key.1));
    let by_name = https.replace("127.0.0.1", "localhost");
    assert_fails(&[("QUEEN_URL", &by_name), ca], "that the node's certificate covers");
    assert_fails(&[("QUEEN_URL", &format!("http://{address}"))], "requires TLS: use https://");

    let plain = Program::start(&secured.home.path().join("plain"), &[]).unwrap();
    let https = format!("https://{}", plain.address());
    assert_fails(&[("QUEEN_URL", &https), ca], "does not serve TLS; use http://");
}
