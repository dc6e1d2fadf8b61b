//! The operator under test, and the means to change its cluster and wait for the result.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use anyhow::{Context, Result, ensure};
use queen_testkit::ports::{Ports, free_address};
use queen_testkit::wait::until;
use serde_json::Value;

use super::control_plane::{Api, ControlPlane};
use super::kubelet::NETWORK;
use crate::json::text;
use crate::shell::Running;

const CLUSTER: &str = "/apis/queenmq.com/v1alpha1/namespaces/queen/queenclusters/queen";

/// What the threads of the test share.
#[derive(Default)]
pub(super) struct Shared {
    pub(super) confirmed: AtomicU64,
    pub(super) stop: AtomicBool,
}

pub(super) struct Rig<'a> {
    pub(super) plane: &'a ControlPlane,
    pub(super) api: Api,
    pub(super) shared: &'a Shared,
    /// The HTTP port of the pods.
    pub(super) port: u16,
    pub(super) raft_port: u16,
    pub(super) groups: u16,
    pub(super) metrics: SocketAddr,
    /// How often the operator has been killed.
    pub(super) kills: u32,
    /// The directory for the test's files.
    pub(super) base: PathBuf,
    program: PathBuf,
    kubeconfig: PathBuf,
    log: PathBuf,
    /// Bytes of the log that have been searched for steps.
    searched: usize,
    process: Option<Running>,
}

impl<'a> Rig<'a> {
    /// Starts the operator with a token of its service account, so that it has only the shipped role.
    pub(super) fn start(
        plane: &'a ControlPlane,
        shared: &'a Shared,
        program: &Path,
        base: &Path,
        (ports, groups): (&Ports, u16),
    ) -> Result<Self> {
        let token = plane.kubectl("-n queen-system create token queen-operator")?;
        let mut rig = Self {
            plane,
            api: Api::new(plane.proxy),
            shared,
            port: ports.http().port(),
            raft_port: ports.raft().port(),
            groups,
            metrics: free_address()?,
            kills: 0,
            base: base.into(),
            program: program.into(),
            kubeconfig: plane.kubeconfig("operator", token.trim())?,
            log: base.join("operator.log"),
            searched: 0,
            process: None,
        };
        rig.restart()?;
        Ok(rig)
    }

    /// The operator's program, configured for the test's API server.
    pub(super) fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.env_clear().env("KUBECONFIG", &self.kubeconfig);
        command
    }

    /// Starts an instance.
    pub(super) fn instance(&self, identity: &str, metrics: SocketAddr) -> Result<Running> {
        let mut command = self.command();
        command.args(["run", "--identity", identity, "--listen", &metrics.to_string()]);
        Running::logged(command.arg(format!("--pod-host={NETWORK}{{node}}")), &self.log)
    }

    fn restart(&mut self) -> Result<()> {
        self.kills += u32::from(self.process.take().is_some());
        self.metrics = free_address()?;
        self.process = Some(self.instance("first", self.metrics)?);
        Ok(())
    }

    pub(super) fn process(&mut self) -> Result<&mut Running> {
        self.process.as_mut().context("the operator is not running")
    }

    /// Merges `spec`, which is JSON without spaces, into the cluster's spec.
    pub(super) fn patch(&self, spec: &str) -> Result<()> {
        self.plane.kubectl(&patch_line(spec)).map(drop)
    }

    pub(super) fn annotate(&self, annotation: &str) -> Result<()> {
        self.plane.kubectl(&format!("-n queen annotate queencluster queen {annotation}")).map(drop)
    }

    /// Waits until the status describes the current spec and `holds` for the object. Kills the operator after each new step.
    pub(super) fn wait(&mut self, what: &str, holds: impl Fn(&Value) -> bool) -> Result<Value> {
        let (mut cluster, mut steps) = (Value::Null, BTreeSet::new());
        let waited = until(what, || {
            ensure!(!self.shared.stop.load(Ordering::Relaxed), "a thread failed");
            ensure!(self.process()?.ended()?.is_none(), "the operator exited");
            let log = fs::read_to_string(&self.log)?;
            let new =
                log.get(std::mem::replace(&mut self.searched, log.len())..).unwrap_or_default();
            let events =
                new.lines().filter(|line| line.contains(" reason=") && !line.contains("\"Ready\""));
            let known = steps.len();
            steps.extend(events.filter_map(|line| Some(line.split_once(": ")?.1.to_owned())));
            if steps.len() > known {
                self.restart()?;
            }
            cluster = self.api.get(CLUSTER)?;
            let seen = cluster.pointer("/status/observedGeneration");
            Ok(seen == cluster.pointer("/metadata/generation") && holds(&cluster))
        });
        waited.with_context(|| {
            format!("status: {}", cluster.get("status").unwrap_or(&Value::Null))
        })?;
        Ok(cluster)
    }

    /// Waits for a phase with a message that contains `words`.
    pub(super) fn wait_phase(&mut self, phase: &str, words: &str) -> Result<Value> {
        self.wait(&format!("{phase} with {words:?}"), |cluster| {
            text(cluster, "/status/phase") == phase
                && text(cluster, "/status/message").contains(words)
        })
    }

    /// The UIDs of a collection, ordered by name.
    pub(super) fn uids(&mut self, collection: &str) -> Result<Vec<String>> {
        Ok(self.api.list(collection)?.iter().map(|it| text(it, "/metadata/uid").into()).collect())
    }
}

/// The arguments of `kubectl` that merge `spec` into the cluster's spec.
pub(super) fn patch_line(spec: &str) -> String {
    format!(r#"-n queen patch queencluster queen --type=merge -p {{"spec":{spec}}}"#)
}
