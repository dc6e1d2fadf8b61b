//! A real etcd, API server and controller manager on loopback.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use queen_testkit::ports::free_address;
use queen_testkit::wait::until;
use serde_json::{Value, json};

use crate::http::Client;
use crate::json::items;
use crate::shell::{self, Done, Running};

const PACKAGES: [&str; 3] = ["kubernetes-server=1.34", "kubernetes-client=1.34", "etcd"];
const PROGRAMS: [&str; 4] = ["etcd", "kube-apiserver", "kube-controller-manager", "kubectl"];
const LIMIT: Duration = Duration::from_mins(1);

pub(super) struct ControlPlane {
    programs: PathBuf,
    base: PathBuf,
    server: SocketAddr,
    /// `kubectl proxy`, which offers the API over plain HTTP.
    pub(super) proxy: SocketAddr,
    processes: Vec<Running>,
}

impl ControlPlane {
    /// Starts the programs with their files in `base`, and waits until the API is ready.
    pub(super) fn start(base: &Path) -> anyhow::Result<Self> {
        let (programs, server, proxy) = (
            shell::from_conda("kubernetes", &PACKAGES, &PROGRAMS)?,
            free_address()?,
            free_address()?,
        );
        let mut plane = Self { programs, base: base.into(), server, proxy, processes: Vec::new() };
        let openssl = |line: &str| {
            shell::must(Command::new("openssl").args(line.split(' ')).current_dir(base), LIMIT)
        };
        openssl("genrsa -out sa.key 2048")?;
        let token = openssl("rand -hex 16")?.trim().to_owned();
        fs::write(base.join("tokens.csv"), format!("{token},admin,1,system:masters\n"))?;
        plane.kubeconfig("admin", &token)?;
        let (client, peer, port) = (free_address()?, free_address()?, server.port());
        plane.launch(&format!(
            "etcd --data-dir etcd --listen-client-urls http://{client} --advertise-client-urls http://{client} \
             --listen-peer-urls http://{peer} --initial-advertise-peer-urls http://{peer} \
             --initial-cluster default=http://{peer}"
        ))?;
        plane.launch(&format!(
            "kube-apiserver --etcd-servers=http://{client} --bind-address=127.0.0.1 --advertise-address=127.0.0.1 \
             --secure-port={port} --endpoint-reconciler-type=none --cert-dir=certs --token-auth-file=tokens.csv \
             --authorization-mode=RBAC --service-cluster-ip-range=10.96.0.0/24,fd00:96::/112 \
             --service-account-issuer=https://127.0.0.1 --service-account-key-file=sa.key \
             --service-account-signing-key-file=sa.key"
        ))?;
        until("the API server", || Ok(plane.try_kubectl("get --raw /readyz")?.status.success()))?;
        plane.launch(&format!("kubectl --kubeconfig=admin proxy --port={}", proxy.port()))?;
        until("kubectl proxy", || Ok(Api::new(proxy).get("/version").is_ok()))?;
        Ok(plane)
    }

    /// Starts the controllers. The garbage collector is slow to discover resources that are defined later.
    pub(super) fn start_controllers(&mut self) -> anyhow::Result<()> {
        self.launch(
            "kube-controller-manager --kubeconfig=admin --secure-port=0 --leader-elect=false \
             --controllers=statefulset,serviceaccount,garbagecollector,pvc-protection,disruption,namespace",
        )
    }

    fn launch(&mut self, line: &str) -> anyhow::Result<()> {
        let mut words = line.split(' ');
        let program = words.next().context("empty command")?;
        let mut command = Command::new(self.programs.join(program));
        command.args(words).current_dir(&self.base).env_clear().env("HOME", &self.base);
        self.processes
            .push(Running::logged(&mut command, &self.base.join(format!("{program}.log")))?);
        Ok(())
    }

    /// Writes a kubeconfig for a token, and returns its path.
    pub(super) fn kubeconfig(&self, name: &str, token: &str) -> anyhow::Result<PathBuf> {
        let cluster = json!({
            "server": format!("https://{}", self.server),
            "certificate-authority": self.base.join("certs/apiserver.crt"),
        });
        let config = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        });
        let path = self.base.join(name);
        fs::write(&path, config.to_string())?;
        Ok(path)
    }

    /// A command that finds `kubectl`, and runs in the repository as the administrator.
    pub(super) fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.current_dir(shell::root()).env_clear();
        command.env("PATH", format!("{}:/usr/bin:/bin", self.programs.display()));
        command.env("HOME", &self.base).env("KUBECONFIG", self.base.join("admin"));
        command
    }

    /// Runs `kubectl`. Spaces separate the arguments.
    pub(super) fn try_kubectl(&self, line: &str) -> anyhow::Result<Done> {
        shell::capture(self.command(&self.programs.join("kubectl")).args(line.split(' ')), LIMIT)
    }

    /// Like [`Self::try_kubectl`], for a command that must succeed.
    pub(super) fn kubectl(&self, line: &str) -> anyhow::Result<String> {
        let done = self.try_kubectl(line)?;
        ensure!(done.status.success(), "kubectl {line}: {}", done.text);
        Ok(done.text)
    }
}

/// A client of the API through the proxy.
pub(super) struct Api(Client);

impl Api {
    pub(super) fn new(proxy: SocketAddr) -> Self {
        Self(Client::new(proxy, LIMIT))
    }

    pub(super) fn get(&mut self, path: &str) -> anyhow::Result<Value> {
        let response = self.0.get(path)?;
        ensure!(response.status == 200, "GET {path}: {}", response.json());
        Ok(response.json())
    }

    pub(super) fn list(&mut self, path: &str) -> anyhow::Result<Vec<Value>> {
        Ok(items(&self.get(path)?, "/items").to_vec())
    }

    /// Sends a change. Returns false if the object was changed or deleted meanwhile.
    pub(super) fn send(&mut self, method: &str, path: &str, body: &Value) -> anyhow::Result<bool> {
        let response = self.0.call(method, path, body.to_string().as_bytes())?;
        let is_stale = [404, 409].contains(&response.status);
        ensure!(response.status < 300 || is_stale, "{method} {path}: {}", response.json());
        Ok(!is_stale)
    }
}
