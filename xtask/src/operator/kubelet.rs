//! Stands in for the scheduler, the kubelet and a storage driver. A pod is a `queen` process on a loopback address of its own,
//! and a volume is a directory named after its claim's UID.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::control_plane::Api;
use crate::json::{items, text};
use crate::node::{Node, NodeOptions};
use crate::shell;

pub(super) const PODS: &str = "/api/v1/namespaces/queen/pods";
pub(super) const CLAIMS: &str = "/api/v1/namespaces/queen/persistentvolumeclaims";
const SECRETS: &str = "/api/v1/namespaces/queen/secrets";
/// The address of a pod is this prefix and its node id.
pub(super) const NETWORK: &str = "127.0.33.";
/// The only key of the test's Secret has this value.
pub(super) const RAFT_TOKEN: &str = "test-token";
/// An image with this tag cannot be pulled.
pub(super) const BAD_TAG: &str = "missing";
/// With this label, only the first pod can be scheduled.
pub(super) const ONE_HOST: &str = "one-host";
/// The host of a pod with this label is dead: its process is gone, and its deletion never completes.
pub(super) const DEAD_HOST: &str = "dead-host";
/// No volume can grow to this size.
pub(super) const TOO_LARGE: &str = "20Ti";

/// A pod stays ready for this long after its last successful readiness probe.
const READY_FOR: Duration = Duration::from_secs(2);

pub(super) fn address(node: u64, port: u16) -> Result<SocketAddr> {
    Ok(format!("{NETWORK}{node}:{port}").parse()?)
}

struct Container {
    options: NodeOptions,
    node: Node,
    healthy_at: Option<Instant>,
    is_stopping: bool,
}

pub(super) struct Kubelet {
    api: Api,
    base: PathBuf,
    binary: PathBuf,
    /// By the pod's UID.
    containers: BTreeMap<String, Container>,
}

impl Kubelet {
    pub(super) fn new(api: Api, base: &Path, binary: &Path) -> Self {
        Self { api, base: base.into(), binary: binary.into(), containers: BTreeMap::new() }
    }

    /// Brings every claim and pod one step further.
    pub(super) fn sync(&mut self) -> Result<()> {
        let (pods, claims) = (self.api.list(PODS)?, self.api.list(CLAIMS)?);
        self.containers.retain(|uid, _| pods.iter().any(|pod| text(pod, "/metadata/uid") == uid));
        for pod in &pods {
            let name = format!("data-{}", text(pod, "/metadata/name"));
            let claim = claims.iter().find(|claim| text(claim, "/metadata/name") == name);
            let has_label = |label| pod.pointer(&format!("/metadata/labels/{label}")).is_some();
            let has_no_host = has_label(ONE_HOST) && name != "data-queen-0";
            // As with `WaitForFirstConsumer`, a claim is bound only for a pod that has a host.
            if let Some(claim) = claim.filter(|_| !has_no_host) {
                self.provision(claim)?;
            }
            if has_label(DEAD_HOST) {
                self.containers.remove(text(pod, "/metadata/uid"));
            } else if is_terminating(pod) {
                self.stop(pod)?;
            } else if has_no_host {
                let refused = json!({"type": "PodScheduled", "status": "False", "message": "0/1 nodes are available"});
                self.set_status(PODS, pod, json!({"phase": "Pending", "conditions": [refused]}))?;
            } else if self.containers.contains_key(text(pod, "/metadata/uid")) {
                self.supervise(pod)?;
            } else if let Some(claim) = claim.filter(|claim| !is_terminating(claim)) {
                self.start(pod, claim)?;
            }
        }
        Ok(())
    }

    fn set_status(&mut self, collection: &str, object: &Value, status: Value) -> Result<bool> {
        let path = format!("{collection}/{}/status", text(object, "/metadata/name"));
        let mut object = object.clone();
        *object.get_mut("status").context("an object without a status")? = status;
        self.api.send("PUT", &path, &object)
    }

    /// Binds a new claim. A volume grows at once, but its file system only at the next mount.
    fn provision(&mut self, claim: &Value) -> Result<()> {
        let capacity = text(claim, "/status/capacity/storage");
        if capacity.is_empty() {
            self.set_status(CLAIMS, claim, bound(requested(claim), &[]))?;
        } else if requested(claim) == TOO_LARGE {
            let status = json!({
                "phase": "Bound",
                "capacity": {"storage": capacity},
                "allocatedResourceStatuses": {"storage": "ControllerResizeInfeasible"},
            });
            self.set_status(CLAIMS, claim, status)?;
        } else if capacity != requested(claim) && items(claim, "/status/conditions").is_empty() {
            let pending = condition("FileSystemResizePending", true)?;
            self.set_status(CLAIMS, claim, bound(capacity, &[pending]))?;
        }
        Ok(())
    }

    fn start(&mut self, pod: &Value, claim: &Value) -> Result<()> {
        let name = text(pod, "/metadata/name");
        if text(pod, "/spec/nodeName").is_empty() {
            let binding = json!({"metadata": {"name": name}, "target": {"name": "host"}});
            return self.api.send("POST", &format!("{PODS}/{name}/binding"), &binding).map(drop);
        }
        if text(pod, "/spec/containers/0/image").ends_with(BAD_TAG) {
            return Ok(());
        }
        if !items(claim, "/status/conditions").is_empty() && requested(claim) != TOO_LARGE {
            return self.set_status(CLAIMS, claim, bound(requested(claim), &[])).map(drop);
        }
        let id = name.rsplit('-').next().unwrap_or_default().parse::<u64>()? + 1;
        let secrets = self.base.join("secrets").join(name);
        let tls_path = self.mount_secret(pod, &secrets)?;
        let mut env = BTreeMap::from([("HOSTNAME", name.to_owned())]);
        for variable in items(pod, "/spec/containers/0/env") {
            let value = match text(variable, "/valueFrom/secretKeyRef/key") {
                "" => text(variable, "/value"),
                "QUEEN_RAFT_TOKEN" => RAFT_TOKEN,
                _ => continue,
            };
            // A pod has neither a network nor a file system of its own.
            let mut value = value
                .replace("{node}", &id.to_string())
                .replace("0.0.0.0", &format!("{NETWORK}{id}"));
            if let Some(path) = tls_path {
                value = value.replace(path, &secrets.to_string_lossy());
            }
            env.insert(text(variable, "/name"), value);
        }
        env.remove("QUEEN_RAFT_DIR").context("the pod has no QUEEN_RAFT_DIR")?;
        let port = env.get("PORT").context("the pod has no PORT")?.parse()?;
        let mut options = NodeOptions::at(address(id, port)?, &self.base, &self.binary);
        options.directory = self.base.join("volumes").join(text(claim, "/metadata/uid"));
        options.log = self.base.join(format!("{name}.log"));
        let is_https = text(pod, "/spec/containers/0/readinessProbe/httpGet/scheme") == "HTTPS";
        options.ca = is_https.then(|| secrets.join("ca.crt"));
        let options =
            env.into_iter().fold(options, |options, (name, value)| options.set(name, &value));
        let node = Node::launch(&options)?;
        let container = Container { options, node, healthy_at: None, is_stopping: false };
        self.containers.insert(text(pod, "/metadata/uid").into(), container);
        Ok(())
    }

    /// Writes the keys of the pod's Secret volume into `directory`, and returns the path at which the pod expects them.
    fn mount_secret<'p>(&mut self, pod: &'p Value, directory: &Path) -> Result<Option<&'p str>> {
        let mut volumes = items(pod, "/spec/volumes").iter();
        let Some(volume) = volumes.find(|volume| volume.get("secret").is_some()) else {
            return Ok(None);
        };
        let secret = self.api.get(&format!("{SECRETS}/{}", text(volume, "/secret/secretName")))?;
        fs::create_dir_all(directory)?;
        for (key, value) in secret.get("data").and_then(Value::as_object).into_iter().flatten() {
            let encoded = directory.join("encoded");
            fs::write(&encoded, value.as_str().unwrap_or_default())?;
            let pem =
                shell::must(Command::new("base64").arg("-d").arg(encoded), Duration::from_mins(1))?;
            fs::write(directory.join(key), pem)?;
        }
        let mut mounts = items(pod, "/spec/containers/0/volumeMounts").iter();
        let mount = mounts.find(|mount| mount.get("name") == volume.get("name"));
        Ok(Some(text(mount.context("the Secret is not mounted")?, "/mountPath")))
    }

    /// Restarts a process that has ended, and reports its readiness.
    fn supervise(&mut self, pod: &Value) -> Result<()> {
        let container =
            self.containers.get_mut(text(pod, "/metadata/uid")).context("no container")?;
        if container.node.ended()?.is_some() {
            (container.node, container.healthy_at) = (Node::launch(&container.options)?, None);
        }
        let address = container.options.address;
        let health = container.options.ask("GET", "/health", &Value::Null, READY_FOR);
        if health.is_ok_and(|it| it.status == 200) {
            container.healthy_at = Some(Instant::now());
        }
        let is_ready = container.healthy_at.is_some_and(|time| time.elapsed() < READY_FOR);
        if pod.pointer("/status/containerStatuses/0/ready") != Some(&json!(is_ready)) {
            let status = json!({
                "phase": "Running",
                "podIP": address.ip().to_string(),
                "conditions": [condition("Ready", is_ready)?],
                "containerStatuses": [{"name": "queen", "ready": is_ready, "state": {"running": {}}}],
            });
            self.set_status(PODS, pod, status)?;
        }
        Ok(())
    }

    /// Sends SIGTERM, and completes the pod's deletion once its process has ended.
    fn stop(&mut self, pod: &Value) -> Result<()> {
        let uid = text(pod, "/metadata/uid");
        if let Some(container) = self.containers.get_mut(uid)
            && container.node.ended()?.is_none()
        {
            if !std::mem::replace(&mut container.is_stopping, true) {
                container.node.signal(Signal::TERM)?;
            }
            return Ok(());
        }
        let options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": uid}});
        self.api
            .send("DELETE", &format!("{PODS}/{}", text(pod, "/metadata/name")), &options)
            .map(drop)
    }
}

fn is_terminating(object: &Value) -> bool {
    !text(object, "/metadata/deletionTimestamp").is_empty()
}

fn requested(claim: &Value) -> &str {
    text(claim, "/spec/resources/requests/storage")
}

fn bound(capacity: &str, conditions: &[Value]) -> Value {
    json!({"phase": "Bound", "capacity": {"storage": capacity}, "conditions": conditions})
}

pub(super) fn condition(kind: &str, holds: bool) -> Result<Value> {
    let now = shell::must(Command::new("date").args(["-u", "+%FT%TZ"]), Duration::from_mins(1))?;
    let status = if holds { "True" } else { "False" };
    Ok(json!({"type": kind, "status": status, "lastTransitionTime": now.trim()}))
}
