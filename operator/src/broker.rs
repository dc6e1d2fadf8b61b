//! HTTP requests to the nodes of one cluster: the membership, its changes, and the probe.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE};
use hyper::http::request::Builder;
use hyper::{Method, Request, StatusCode};
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use queen_rollout::Node;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, TrustAnchor};
use rustls::{ClientConfig, RootCertStore};
use serde::Deserialize;
use serde_json::{Value, json};

const VIEW_TIMEOUT: Duration = Duration::from_secs(3);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than the timeout that a change passes to the node.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long members get to reach a commit index, and how often they are checked.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(100);
const LIST_TIMEOUT: Duration = Duration::from_secs(20);
/// A list of queues takes about a kilobyte for each.
const BODY_MAX: usize = 32 << 20;

const RAFT: &str = "/api/v1/system/raft";

/// One group's membership as a node reports it.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct View {
    source: String,
    pub(crate) leader: Option<Node>,
    pub(crate) term: u64,
    pub(crate) joint: Option<Vec<Vec<Node>>>,
    pub(crate) change_in_flight: bool,
    promote_max_lag: u64,
    /// After [`Nodes::views`], the commit index at the start of that call.
    #[serde(default)]
    committed_index: u64,
    pub(crate) members: Vec<MemberView>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberView {
    pub(crate) node_id: Node,
    pub(crate) voter: bool,
    pub(crate) live: bool,
    pub(crate) matched: Option<u64>,
    pub(crate) lag: Option<u64>,
    #[serde(default)]
    pub(crate) report: Report,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Report {
    /// The space that the member lacks to send a snapshot.
    pub(crate) copy_missing_bytes: u64,
}

impl View {
    /// A small lag is not enough, because a few entries can be gigabytes.
    pub(crate) fn is_current(&self, member: &MemberView) -> bool {
        self.is_near(member) && member.matched >= Some(self.committed_index)
    }

    fn is_near(&self, member: &MemberView) -> bool {
        member.live && member.lag.is_some_and(|lag| lag <= self.promote_max_lag)
    }

    fn has_member_catching_up(&self) -> bool {
        self.members.iter().any(|member| self.is_near(member) && !self.is_current(member))
    }
}

/// The running pods of a cluster. It has no `Debug`, which would print the token.
#[derive(Default)]
pub(crate) struct Nodes {
    pub(crate) addresses: BTreeMap<Node, SocketAddr>,
    /// The bearer token from the Secret.
    pub(crate) token: Option<String>,
    /// The pods that are called over HTTPS, with the host name that the certificate must list.
    pub(crate) tls_names: BTreeMap<Node, String>,
    roots: Vec<TrustAnchor<'static>>,
}

impl Nodes {
    /// Adds the CAs of a PEM file to those that may sign the nodes' certificates.
    pub(crate) fn trust(&mut self, pem: &[u8]) -> anyhow::Result<()> {
        let mut store = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(pem) {
            store.add(certificate?)?;
        }
        ensure!(!store.is_empty(), "it contains no PEM certificate");
        self.roots.extend(store.roots);
        Ok(())
    }

    /// The connector for a node. A pod is called at its IP address, and verified by its host name.
    fn connector(&self, node: Node) -> anyhow::Result<HttpsConnector<HttpConnector>> {
        #[expect(deprecated, reason = "the broker and the Kubernetes client use ring too")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(RootCertStore { roots: self.roots.clone() })
            .with_no_client_auth();
        let builder = HttpsConnectorBuilder::new().with_tls_config(config).https_or_http();
        let Some(name) = self.tls_names.get(&node) else {
            return Ok(builder.enable_http1().build());
        };
        let name = FixedServerNameResolver::new(name.clone().try_into()?);
        Ok(builder.with_server_name_resolver(name).enable_http1().build())
    }

    /// The leaders' views of all groups, through the first of `order` that has them, and that node.
    ///
    /// Under load some member always lacks the newest entries, so the members get a moment to
    /// reach the commit indexes of the first response.
    pub(crate) async fn views(&self, order: &[Node]) -> anyhow::Result<(Node, Vec<View>)> {
        let (mut contact, mut views) = self.read_views(order).await?;
        let indexes: Vec<u64> = views.iter().map(|view| view.committed_index).collect();
        let started = Instant::now();
        while views.iter().any(View::has_member_catching_up) && started.elapsed() < CATCH_UP_TIMEOUT
        {
            tokio::time::sleep(CATCH_UP_INTERVAL).await;
            (contact, views) = self.read_views(order).await?;
            for (view, index) in views.iter_mut().zip(&indexes) {
                view.committed_index = *index;
            }
        }
        Ok((contact, views))
    }

    async fn read_views(&self, order: &[Node]) -> anyhow::Result<(Node, Vec<View>)> {
        let mut first_error = None;
        for &node in order {
            let path = format!("{RAFT}/membership");
            let response = self.send(node, Method::GET, &path, None, VIEW_TIMEOUT).await;
            match response.and_then(success).and_then(|body| views_of(&body)) {
                Ok(views) => return Ok((node, views)),
                Err(error) => first_error.get_or_insert(error.context(format!("node {node}"))),
            };
        }
        Err(first_error.unwrap_or_else(|| anyhow!("no pod is running")))
    }

    /// Sends a request below `/api/v1/system/raft`, which applies to every group.
    pub(crate) async fn change(
        &self,
        through: Node,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> anyhow::Result<()> {
        let path = format!("{RAFT}/{path}?timeoutMs=10000");
        success(self.send(through, method, &path, body, CHANGE_TIMEOUT).await?).map(drop)
    }

    /// The nodes that rule out a rolling upgrade to this release. One that does not respond is not
    /// among them.
    pub(crate) async fn below_floor(&self) -> Vec<Node> {
        let mut found = Vec::new();
        for &node in self.addresses.keys() {
            let health = self.send(node, Method::GET, "/health", None, VIEW_TIMEOUT).await;
            if health.is_ok_and(|(_, health)| queen_rollout::is_below_floor(&health)) {
                found.push(node);
            }
        }
        found
    }

    /// The queues of all tenants that have `encryptionEnabled`.
    pub(crate) async fn encrypted_queues(&self, through: Node) -> anyhow::Result<Vec<String>> {
        let list = async |path: &str, tenant: Option<&str>| -> anyhow::Result<Vec<Value>> {
            let request =
                self.request(through, Method::GET, &format!("/api/v1/resources/{path}"))?;
            let request = tenant.iter().fold(request, |it, id| it.header("x-queen-tenant", *id));
            let body = success(self.exchange(through, request, None, LIST_TIMEOUT).await?)?;
            body.get("queues").and_then(Value::as_array).cloned().context("no list of queues")
        };
        let used = list("usage?limit=10000", None).await?;
        let others = used.iter().map(|row| row.get("tenant").and_then(Value::as_str));
        let mut found = Vec::new();
        for tenant in others.chain([None]).collect::<BTreeSet<_>>() {
            let mut queues = list("queues", tenant).await?;
            queues.retain(|it| it.pointer("/options/encryptionEnabled") == Some(&true.into()));
            found.extend(queues.iter().filter_map(|it| it.get("name")).map(Value::to_string));
        }
        Ok(found)
    }

    /// Checks that a write commits. Where writes are refused by design, a read that needs a quorum takes its place.
    pub(crate) async fn probe(&self, through: Node) -> anyhow::Result<()> {
        let (path, value) =
            ("/api/v1/kv/queen-operator/probe", json!({"value": 1, "ttlSeconds": 300}));
        let mut response =
            self.send(through, Method::PUT, path, Some(value), PROBE_TIMEOUT).await?;
        if refuses_writes(&response) {
            let path = "/api/v1/system/kv-timers";
            response = self.send(through, Method::GET, path, None, PROBE_TIMEOUT).await?;
        }
        success(response).map(drop)
    }

    async fn send(
        &self,
        node: Node,
        method: Method,
        path: &str,
        body: Option<Value>,
        timeout: Duration,
    ) -> anyhow::Result<(StatusCode, Value)> {
        self.exchange(node, self.request(node, method, path)?, body, timeout).await
    }

    fn request(&self, node: Node, method: Method, path: &str) -> anyhow::Result<Builder> {
        let address = self.addresses.get(&node).context("the pod is not running")?;
        let scheme = if self.tls_names.contains_key(&node) { "https" } else { "http" };
        let mut request =
            Request::builder().method(method).uri(format!("{scheme}://{address}{path}"));
        if let Some(token) = &self.token {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        Ok(request)
    }

    async fn exchange(
        &self,
        node: Node,
        request: Builder,
        body: Option<Value>,
        timeout: Duration,
    ) -> anyhow::Result<(StatusCode, Value)> {
        let connector = self.connector(node)?;
        let body = body.map_or_else(Bytes::new, |body| body.to_string().into());
        let request = request.header(CONTENT_TYPE, "application/json").body(Full::new(body));
        let request = request.context("QUEEN_TOKEN in the Secret is not a valid header value")?;
        let exchange = async {
            // Pod addresses change, so connections are not reused.
            let client = Client::builder(TokioExecutor::new()).build(connector);
            let (head, body) = client.request(request).await?.into_parts();
            let body =
                Limited::new(body, BODY_MAX).collect().await.map_err(|error| anyhow!(error))?;
            let body = serde_json::from_slice(&body.to_bytes());
            Ok((head.status, body.with_context(|| format!("{} without JSON", head.status))?))
        };
        let timed_out = |_| anyhow!("no response within {} s", timeout.as_secs());
        tokio::time::timeout(timeout, exchange).await.map_err(timed_out)?
    }
}

/// Whether a node declined the write because of its role, a switch or a limit. That says nothing about the quorum, and a rollout
/// may be the cure, so it must not hold one back.
fn refuses_writes((status, body): &(StatusCode, Value)) -> bool {
    const CODES: [&str; 4] = ["standby", "kv_disabled", "memory_pressure", "busy"];
    let has =
        |code: &str| ["code", "error"].iter().any(|key| body.get(key).is_some_and(|it| it == code));
    matches!(*status, StatusCode::INSUFFICIENT_STORAGE | StatusCode::TOO_MANY_REQUESTS)
        || *status == StatusCode::SERVICE_UNAVAILABLE && CODES.into_iter().any(has)
}

fn success((status, body): (StatusCode, Value)) -> anyhow::Result<Value> {
    if status.is_success() {
        return Ok(body);
    }
    if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
        bail!("{status}: set QUEEN_TOKEN in the Secret to a token with the admin role");
    }
    let reason = ["code", "error"].iter().filter_map(|key| body.get(key)?.as_str());
    bail!("{status}: {}", reason.collect::<Vec<_>>().join(": "))
}

/// Reads a membership response with one group or several. Fails unless every group's view is its leader's.
fn views_of(body: &Value) -> anyhow::Result<Vec<View>> {
    let bodies = match body.get("groups").and_then(Value::as_array) {
        Some(groups) => groups.iter().map(|group| group.get("body")).collect(),
        None => vec![Some(body)],
    };
    let view = |(group, body): (usize, Option<&Value>)| {
        let view = body.and_then(|body| body.get("membership"));
        let view = view.with_context(|| format!("group {group} reports no membership"))?;
        let view = View::deserialize(view).context("invalid membership response")?;
        ensure!(view.source == "leader" && view.leader.is_some(), "group {group} has no leader");
        Ok(view)
    };
    bodies.into_iter().enumerate().map(view).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use axum::Router;
    use axum::http::HeaderMap;
    use axum::routing::{get, put};

    use super::*;

    fn membership(source: &str) -> Value {
        json!({"membership": {
            "source": source, "leader": 1, "term": 2, "joint": null, "changeInFlight": false, "promoteMaxLag": 1000,
            "members": [{"nodeId": 1, "voter": true, "live": true, "matched": 4, "lag": 0}],
        }})
    }

    #[test]
    fn every_group_needs_a_leader() {
        assert_eq!(views_of(&membership("leader")).unwrap().len(), 1);
        let with = |second: Value| {
            let mut body = membership("leader");
            body["groups"] = json!([{"body": membership("leader")}, {"body": second}]);
            views_of(&body).map(|views| views.len()).map_err(|error| error.to_string())
        };
        assert_eq!(with(membership("leader")), Ok(2));
        assert_eq!(with(membership("follower")), Err("group 1 has no leader".into()));
        assert_eq!(with(json!({"code": "retry"})), Err("group 1 reports no membership".into()));
    }

    /// Whether a member is current that stays `lag` entries behind in the second of two groups.
    /// That group commits five entries between two requests.
    async fn is_current(lag: u64) -> bool {
        let committed = Arc::new(AtomicU64::new(1000));
        let respond = async move || {
            let committed = committed.fetch_add(5, Ordering::Relaxed);
            let mut second = membership("leader");
            second["membership"]["committedIndex"] = committed.into();
            second["membership"]["members"][0]["matched"] = (committed - lag).into();
            second["membership"]["members"][0]["lag"] = lag.into();
            json!({"groups": [{"body": membership("leader")}, {"body": second}]}).to_string()
        };
        let routes = Router::new().route("/api/v1/system/raft/membership", get(respond));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addresses = [(1, listener.local_addr().unwrap())].into();
        tokio::spawn(axum::serve(listener, routes).into_future());
        let (_, views) = Nodes { addresses, ..Nodes::default() }.views(&[1]).await.unwrap();
        views.iter().all(|view| view.is_current(&view.members[0]))
    }

    #[tokio::test]
    async fn a_member_is_current_once_it_has_the_first_commit_index_of_every_group() {
        assert!(is_current(3).await);
        assert!(!is_current(600).await);
    }

    #[tokio::test]
    async fn an_unhealthy_old_node_is_below_the_floor() {
        let mut addresses = BTreeMap::new();
        for (node, kinds) in [(1, 15), (2, 14)] {
            let health = json!({"status": "unhealthy", "raft": {"kinds": kinds}}).to_string();
            let respond = async move || (StatusCode::SERVICE_UNAVAILABLE, health.clone());
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            addresses.insert(node, listener.local_addr().unwrap());
            let routes = Router::new().route("/health", get(respond));
            tokio::spawn(axum::serve(listener, routes).into_future());
        }
        assert_eq!(Nodes { addresses, ..Nodes::default() }.below_floor().await, [2]);
    }

    /// Probes a node that refuses the write in this way, and serves the read to the bearer of `secret`.
    async fn probe(status: u16, refusal: Value, token: &str) -> anyhow::Result<()> {
        let write = async move || (StatusCode::from_u16(status).unwrap(), refusal.to_string());
        let read = async |headers: HeaderMap| {
            let is_known = headers[AUTHORIZATION] == "Bearer secret";
            (if is_known { StatusCode::OK } else { StatusCode::UNAUTHORIZED }, "{}")
        };
        let routes = Router::new()
            .route("/api/v1/kv/queen-operator/probe", put(write))
            .route("/api/v1/system/kv-timers", get(read));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addresses = [(1, listener.local_addr().unwrap())].into();
        tokio::spawn(axum::serve(listener, routes).into_future());
        Nodes { addresses, token: Some(token.into()), ..Nodes::default() }.probe(1).await
    }

    #[tokio::test]
    async fn the_probe_reads_only_where_writes_are_refused_by_design() {
        probe(503, json!({"code": "standby"}), "secret").await.unwrap();
        probe(503, json!({"error": "kv_disabled"}), "secret").await.unwrap();
        probe(503, json!({"error": "memory_pressure"}), "secret").await.unwrap();
        probe(429, json!({}), "secret").await.unwrap();
        probe(507, json!({}), "secret").await.unwrap();
        let error = probe(503, json!({"error": "kv_unavailable"}), "secret").await.unwrap_err();
        assert!(error.to_string().contains("kv_unavailable"), "{error}");
        let error = probe(503, json!({"code": "standby"}), "other").await.unwrap_err();
        assert!(error.to_string().contains("QUEEN_TOKEN"), "{error}");
    }
}
