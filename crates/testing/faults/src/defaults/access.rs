//! What a node that has started refuses to its clients.

use std::io::{Read, Write};
use std::net::TcpStream;

use anyhow::{Context, Result, ensure};
use queen_testkit::node::{Node, NodeOptions};
use queen_testkit::process::must;
use serde_json::{Value, json};

use super::{Application, LIMIT, Settings, Site, must_refuse};

const KAFKA_PORT: u16 = 9092;

pub(super) fn without_settings(site: &Site<'_>) -> Result<()> {
    let kafka = format!("10.77.1.2:{KAFKA_PORT}");
    let listeners = [("QUEEN_KAFKA_EMBEDDED", "true"), ("QUEEN_KAFKA_ADVERTISED_ADDR", &*kafka)];
    let old = site.single(&listeners)?;
    let (node, mut application) = (Node::start(&old)?, Application::of(&old)?);
    application.push(&old)?;
    ensure!(speaks_kafka(&old)?, "the previous release has no Kafka port");
    node.stop()?;

    let options = site.upgraded(&old);
    let node = Node::start(&options)?;
    for (method, path) in [
        ("POST", "/api/v1/backup"),
        ("DELETE", "/api/v1/resources/queues/q"),
        ("GET", "/metrics/prometheus"),
        ("GET", "/"),
    ] {
        let answer = application.call(&options, method, path, &Value::Null)?;
        let is_refused = answer.status == 403 && answer.text().contains("JWT_ENABLED");
        ensure!(is_refused, "{method} {path} from another machine got {}", answer.status);
    }
    ensure!(!speaks_kafka(&options)?, "the Kafka port serves another machine");
    for url in ["http://localhost:6632", &options.url()] {
        let listed = must(options.command().args(["queues", "--json", "--url", url]), LIMIT)?;
        ensure!(listed.contains(r#""q""#), "its own machine is not served: {listed}");
    }
    node.stop()?;

    for choice in [("JWT_ENABLED", "false"), ("QUEEN_BIND_ADDR", "0.0.0.0")] {
        let options = options.clone().with(&[choice]);
        let node = Node::start(&options)?;
        application.push(&options)?;
        ensure!(speaks_kafka(&options)?, "the Kafka port stays closed with {choice:?}");
        if choice.0 == "QUEEN_BIND_ADDR" {
            application.check(&options)?;
        }
        node.stop()?;
    }
    Ok(())
}

/// Whether the Kafka port responds to `ApiVersions`.
fn speaks_kafka(node: &NodeOptions) -> Result<bool> {
    let mut stream = TcpStream::connect((node.address.ip(), KAFKA_PORT))?;
    stream.set_read_timeout(Some(LIMIT))?;
    let request = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0, 0];
    Ok(stream.write_all(&request).and_then(|()| stream.read_exact(&mut [0; 8])).is_ok())
}

pub(super) fn queue_without_key(site: &Site<'_>) -> Result<()> {
    let mut cluster = site.cluster(&[("JWT_ENABLED", "false")])?;
    cluster.start_all()?;
    let first = cluster.options(0)?.clone();
    let mut application = Application::of(&first)?;
    let encrypted = json!({"queue": "q", "options": {"encryptionEnabled": true}});
    application.call(&first, "POST", "/api/v1/configure", &encrypted)?;
    application.push(&first)?;

    for member in cluster.members() {
        member.binary = site.new.into();
    }
    for at in cluster.all() {
        cluster.stop(at)?;
        cluster.start_all()?;
    }
    for at in cluster.all() {
        let answer = application.try_push(cluster.options(at)?)?;
        let is_refused = answer.status == 503 && answer.text().contains("QUEEN_ENCRYPTION_KEY");
        ensure!(is_refused, "a push got {} {}", answer.status, answer.text());
    }
    must_refuse(&site.upgraded(&first), &["check"], "queue q is encrypted")?;
    let popped = application.call(&first, "GET", "/api/v1/pop/queue/q", &Value::Null)?.json();
    let mut ack = popped.pointer("/messages/0").context("the message is not delivered")?.clone();
    ack.as_object_mut()
        .context("no message")?
        .retain(|name, _| ["transactionId", "partitionId", "leaseId"].contains(&name.as_str()));
    let acked = application.call(&first, "POST", "/api/v1/ack", &ack)?.text();
    ensure!(acked.contains(r#""success":true"#), "the ack is refused: {acked}");

    cluster.set("QUEEN_ENCRYPTION_KEY", &"5a".repeat(32));
    for at in cluster.all() {
        cluster.stop(at)?;
        cluster.start_all()?;
    }
    cluster.all().try_for_each(|at| application.push(cluster.options(at)?))?;
    application.check(&first)
}

/// A request that the previous release served, and the step after which it is served again.
struct Change<'a> {
    settings: Settings<'a>,
    /// A request line and its headers.
    request: &'a str,
    refusal: u16,
    added_settings: Settings<'a>,
    /// `TOKEN` stands for an operator's token.
    new_request: &'a str,
}

impl Change<'_> {
    fn run(&self, site: &Site<'_>) -> Result<()> {
        let old = site.single(self.settings)?;
        let (node, mut application) = (Node::start(&old)?, Application::of(&old)?);
        application.push(&old)?;
        expect_status(&old, self.request, 200)?;
        node.stop()?;
        let options = site.upgraded(&old);
        let node = Node::start(&options)?;
        expect_status(&options, self.request, self.refusal)?;
        node.stop()?;
        let options = options.with(self.added_settings);
        let _node = Node::start(&options)?;
        let token = application.token.as_deref().unwrap_or_default();
        expect_status(&options, &self.new_request.replace("TOKEN", token), 200)?;
        application.check(&options)
    }
}

fn expect_status(node: &NodeOptions, request: &str, status: u16) -> Result<()> {
    let (mut stream, mut line) = (TcpStream::connect(node.address)?, [0; 12]);
    stream.set_read_timeout(Some(LIMIT))?;
    stream.write_all(format!("{request}\r\n\r\n").as_bytes())?;
    stream.read_exact(&mut line)?;
    let line = String::from_utf8_lossy(&line);
    ensure!(line == format!("HTTP/1.1 {status}"), "{request:?} got {line}, not {status}");
    Ok(())
}

pub(super) fn browser(site: &Site<'_>) -> Result<()> {
    let request = "GET /api/v1/resources/queues HTTP/1.1\r\nHost: queen.example\r\n\
                   User-Agent: Mozilla/5.0 AppleWebKit/537.36";
    let change = Change {
        settings: &[("JWT_ENABLED", "false")],
        request,
        refusal: 421,
        added_settings: &[("QUEEN_ALLOWED_HOSTS", "queen.example")],
        new_request: request,
    };
    change.run(site)
}

pub(super) fn metrics(site: &Site<'_>) -> Result<()> {
    let secret = ("JWT_SECRET", "a secret that is long enough to sign");
    let change = Change {
        settings: &[("JWT_ENABLED", "true"), secret, ("JWT_TENANT_CLAIM", "org")],
        request: "GET /metrics/prometheus HTTP/1.1\r\nHost: localhost",
        refusal: 401,
        added_settings: &[],
        new_request: "GET /metrics/prometheus HTTP/1.1\r\nHost: localhost\r\nAuthorization: TOKEN",
    };
    change.run(site)
}

pub(super) fn quota(site: &Site<'_>) -> Result<()> {
    let tenant = "7f1c0f6e-2d1b-4c7e-9a53-0b6f3e5d8c21";
    let change = Change {
        settings: &[
            ("JWT_ENABLED", "false"),
            ("QUEEN_TENANCY_HEADER", "true"),
            ("QUEEN_KV_TRUSTED_PROXY", "true"),
        ],
        request: &format!("DELETE /api/v1/quota HTTP/1.1\r\nHost: a\r\nX-Queen-Tenant: {tenant}"),
        refusal: 403,
        added_settings: &[],
        new_request: &format!("DELETE /api/v1/quota?tenant={tenant} HTTP/1.1\r\nHost: a"),
    };
    change.run(site)
}
