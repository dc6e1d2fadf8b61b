//! The stages of the operator's test for IPv6, TLS and the Kafka listener.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use queen_testkit::ports::free_address;
use queen_testkit::tls::{self, KeyPair};
use queen_testkit::wait::until;
use serde_json::json;

use super::kubelet::{PODS, address};
use super::rig::Rig;
use super::stages::{SET, ready};
use crate::http::Client;
use crate::json::{items, text};
use crate::shell;

const LIMIT: Duration = Duration::from_mins(1);
const SERVICE: &str = "/api/v1/namespaces/queen/services/queen";
/// The pod annotation with the value of `QUEEN_RAFT_TLS`.
const STAGE: &str = "/metadata/annotations/queenmq.com~1tls";

/// The pods share one network, so this checks only the template. The broker's tests form a cluster on IPv6.
pub(super) fn ipv6(rig: &mut Rig<'_>) -> anyhow::Result<()> {
    let before = rig.uids(PODS)?;
    for (spec, count) in [
        (r#"{"ipFamilyPolicy":"RequireDualStack"}"#, 2),
        (r#"{"ipFamilyPolicy":"SingleStack","ipFamilies":["IPv4"],"clusterIPs":["None"]}"#, 0),
    ] {
        let patch = "-n queen patch service queen-headless --type=merge -p";
        rig.plane.kubectl(&format!(r#"{patch} {{"spec":{spec}}}"#))?;
        until("the listen addresses", || {
            let set = rig.api.get(SET)?;
            let env = items(&set, "/spec/template/spec/containers/0/env").iter();
            Ok(env.filter(|variable| text(variable, "/value").starts_with("[::]")).count() == count)
        })?;
    }
    ensure!(rig.uids(PODS)? == before, "a pod was restarted");
    Ok(())
}

/// Waits for each stage on its own, because together they can take longer than one wait allows.
fn pass_through(rig: &mut Rig<'_>, stages: [&str; 2]) -> anyhow::Result<()> {
    for stage in stages {
        until(&format!("a pod with TLS at {stage:?}"), || {
            Ok(rig.api.list(PODS)?.iter().any(|pod| text(pod, STAGE) == stage))
        })?;
    }
    ready(rig, 3).map(drop)
}

pub(super) fn add(rig: &mut Rig<'_>) -> anyhow::Result<()> {
    let kafka = free_address()?.port();
    let spec = json!({
        "tls": {"secretName": "certificates", "allowPlaintext": true},
        "kafka": {"enabled": true, "port": kafka},
    });
    rig.patch(&spec.to_string())?;
    rig.wait_phase("Blocked", "Secret certificates does not exist")?;
    let ips = (1..=3).map(|node| Ok(address(node, 0)?.ip())).collect::<anyhow::Result<Vec<_>>>()?;
    let ca = KeyPair::authority(&rig.base, "ca")?;
    let pair = ca.issue_for(&rig.base, "nodes", &ips)?;
    let [certificate, key, authority] =
        [&pair.certificate, &pair.key, &ca.certificate].map(|it| it.display());
    rig.plane.kubectl(&format!(
        "-n queen create secret generic certificates --from-file=tls.crt={certificate} --from-file=tls.key={key} \
         --from-file=ca.crt={authority}"
    ))?;
    pass_through(rig, ["prefer", "require"])?;
    ensure!(
        rig.api.get(SERVICE)?.pointer("/spec/ports/1/port") == Some(&json!(kafka)),
        "no Kafka port"
    );
    for node in 1..=3 {
        check_kafka_brokers(node, kafka)?;
    }

    rig.patch(r#"{"tls":{"allowPlaintext":false}}"#)?;
    rig.wait_phase("Ready", "")?;
    for node in 1..=3 {
        let http = address(node, rig.port)?;
        let refused = Client::new(http, LIMIT).get("/health")?.json();
        ensure!(
            text(&refused, "/code") == "tls_required",
            "node {node} serves plain HTTP: {refused}"
        );
        let (url, body) =
            (format!("https://{http}/api/v1/kv/n/k"), r#"{"value":1,"ttlSeconds":1}"#);
        let response = tls::call(&ca.certificate, ("PUT", &url, body), LIMIT)?;
        ensure!(response.status == 200, "node {node}: {}", response.json());
        let mut openssl = Command::new("openssl");
        openssl.args(["s_client", "-verify_return_error", "-CAfile"]).arg(&ca.certificate);
        shell::must(openssl.args(["-connect", &address(node, kafka)?.to_string()]), LIMIT)?;
    }
    Ok(())
}

/// Requires that a node's Kafka metadata lists the address of every pod.
#[expect(clippy::big_endian_bytes, reason = "the byte order of the Kafka protocol")]
fn check_kafka_brokers(node: u64, port: u16) -> anyhow::Result<()> {
    // Metadata version 1, without a client ID and with no topics.
    const REQUEST: [u8; 18] = [0, 0, 0, 14, 0, 3, 0, 1, 0, 0, 0, 1, 0xff, 0xff, 0, 0, 0, 0];
    let mut stream = TcpStream::connect(address(node, port)?)?;
    stream.set_read_timeout(Some(LIMIT))?;
    stream.write_all(&REQUEST)?;
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut response = Vec::new();
    stream.take(u32::from_be_bytes(length).into()).read_to_end(&mut response)?;
    for broker in 1..=3 {
        let host = address(broker, port)?.ip().to_string();
        let entry = [host.as_bytes(), &u32::from(port).to_be_bytes()].concat();
        let is_listed = response.windows(entry.len()).any(|bytes| bytes == entry);
        ensure!(is_listed, "node {node} does not list the Kafka broker {host}:{port}");
    }
    Ok(())
}

pub(super) fn remove(rig: &mut Rig<'_>) -> anyhow::Result<()> {
    rig.patch(r#"{"tls":null,"kafka":null}"#)?;
    pass_through(rig, ["accept", ""])?;
    ensure!(items(&rig.api.get(SERVICE)?, "/spec/ports").len() == 1, "the Kafka port remains");
    ensure!(!rig.api.get(SET)?.to_string().contains("certificates"), "the Secret is still mounted");
    Ok(())
}
