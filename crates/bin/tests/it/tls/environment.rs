//! The library and the commands, configured by an environment file that Windows has saved.

use queen_client::{Client, ClientOptions, Push};

use super::{Secured, name};
use crate::{queen, text};

const TEST: &str = "tls::environment::quotes_and_carriage_returns_are_dropped";
/// In the child: a part of the error that it must get, or nothing.
const EXPECTED: &str = "ENVIRONMENT_TEST_EXPECTED";
const JWT: [(&str, &str); 2] =
    [("JWT_ENABLED", "true"), ("JWT_SECRET", "a secret that only this test uses")];

fn run_child(variables: &[(&str, &str)], expected: &str) {
    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    child.args(["--exact", TEST]).envs(variables.iter().copied()).env(EXPECTED, expected);
    let output = text(&child.output().unwrap().stdout);
    assert!(output.contains("1 passed"), "{output}");
}

#[tokio::test]
async fn quotes_and_carriage_returns_are_dropped() {
    match std::env::var(EXPECTED).as_deref() {
        Ok("") => {
            Client::from_env().unwrap().push(Push::new("q", &41)).await.unwrap();
            let own = ClientOptions::default().token(async || Ok::<_, String>("wrong".to_owned()));
            let refused = Client::from_env_with(own).unwrap().push(Push::new("q", &0)).await;
            return assert_eq!(refused.unwrap_err().status, Some(401));
        }
        Ok(expected) => return assert!(Client::from_env().unwrap_err().message.contains(expected)),
        Err(_) => {}
    }
    let secured = Secured::start(&JWT);
    let token = queen(&["token", "create", "--subject", "app", "--role", "read-write"], &JWT);
    let token = format!("'{}'\r", text(&token.stdout).trim());
    let urls = format!("\"https://{0}, https://{0}/\"\r", secured.node.address());
    let ca = format!("{}\r", name(&secured.paths.ca));
    let pem = std::fs::read_to_string(&secured.paths.ca).unwrap();
    std::fs::write(&secured.paths.ca, format!("\u{feff}{}", pem.replace('\n', "\r\n"))).unwrap();
    let variables = [("QUEEN_URL", &*urls), ("QUEEN_TOKEN", &token), ("QUEEN_CA_FILE", &ca)];

    run_child(&variables, "");
    let popped = queen(&["pop", "q"], &variables);
    assert!(text(&popped.stdout).ends_with("\t41\n"), "{popped:?}");
    let key = name(&secured.paths.key);
    for wrong in [("QUEEN_URL", "host:1"), ("QUEEN_TOKEN", "a\nb"), ("QUEEN_CA_FILE", key)] {
        run_child(&[&variables[..], &[wrong]].concat(), wrong.0);
    }
}
