//! Setups that the previous release accepted and this one refuses. Each scenario starts on the
//! previous release, meets the refusal, takes the step that the changelog gives, and must lose
//! nothing. Other machines are network namespaces.

mod access;
mod settings;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use queen_testkit::cluster::Cluster;
use queen_testkit::http::{Answer, Client};
use queen_testkit::network::Network;
use queen_testkit::node::NodeOptions;
use queen_testkit::process::{capture, must};
use queen_testkit::scratch::Scratch;
use queen_testkit::tally::Tally;
use queen_testkit::wait::retry;
use serde_json::{Value, json};

const LIMIT: Duration = Duration::from_secs(20);

type Settings<'a> = &'a [(&'a str, &'a str)];
type Scenario<'a> = &'a (dyn Fn(&Site<'_>) -> Result<()> + Sync);

/// Where a scenario runs. Its own thread is on another machine than the nodes.
struct Site<'a> {
    network: &'a Network,
    base: &'a Path,
    old: &'a Path,
    new: &'a Path,
}

/// Runs the scenarios whose names contain `only`. It needs the right to create network namespaces.
pub fn run(old: &Path, new: &Path, only: &str) -> Result<Tally> {
    let mut tally = Tally::default();
    let mut run = |name: &str, scenario: Scenario<'_>| -> Result<()> {
        if name.contains(only) {
            let (network, scratch) = (Network::new(3)?, Scratch::new("defaults")?);
            let site = Site { network: &network, base: scratch.path(), old, new };
            let result = network.hub().run(|| scenario(&site))?;
            let result = result.inspect_err(|error| println!("{name}: {error:#}"));
            tally.add(Tally::one(result.is_ok()));
        }
        Ok(())
    };
    run("a node without settings", &access::without_settings)?;
    run("an encrypted queue without a key", &access::queue_without_key)?;
    run("a browser under a host name", &access::browser)?;
    run("the metrics of tenants", &access::metrics)?;
    run("a quota behind a proxy", &access::quota)?;
    for refusal in settings::REFUSALS {
        if refusal.is_of_single_node {
            run(&format!("{}, one node", refusal.name), &|site| refusal.upgrade_node(site))?;
        }
        run(&format!("{}, three nodes", refusal.name), &|site| refusal.upgrade_cluster(site))?;
    }
    Ok(tally)
}

impl Site<'_> {
    /// Three members of the previous release, each on its own machine and on every interface.
    fn cluster(&self, settings: Settings<'_>) -> Result<Cluster> {
        let mut cluster = self.network.cluster(self.base, self.old)?;
        cluster.set("QUEEN_BIND_ADDR", "");
        cluster.set_all(settings);
        Ok(cluster)
    }

    /// A single node of the previous release, with no other settings than these.
    fn single(&self, settings: Settings<'_>) -> Result<NodeOptions> {
        let member = self.cluster(&[])?.options(0)?.clone();
        Ok(NodeOptions { settings: Vec::new(), ..member }.set("QUEEN_BIND_ADDR", "").with(settings))
    }

    fn upgraded(&self, options: &NodeOptions) -> NodeOptions {
        NodeOptions { binary: self.new.into(), ..options.clone() }
    }
}

/// Requires that the program, with these arguments, fails and names `cause`.
fn must_refuse(options: &NodeOptions, arguments: &[&str], cause: &str) -> Result<()> {
    let done = capture(options.command().args(arguments), LIMIT)?;
    let is_refused = !done.status.success() && done.text.contains(cause);
    ensure!(is_refused, "`queen {}` did not refuse: {}", arguments.join(" "), done.text);
    Ok(())
}

/// An application on another machine. It remembers what the broker has confirmed.
struct Application {
    token: Option<String>,
    confirmed: u64,
}

impl Application {
    /// It gets a token if the node requires one.
    fn of(node: &NodeOptions) -> Result<Self> {
        let needs_token = node.settings.contains(&("JWT_ENABLED".into(), "true".into()));
        let token = || -> Result<String> {
            let mut command = node.clone().set("JWT_ALGORITHM", "HS256").command();
            command.args("token create --subject app --role admin --expires-in 1h".split(' '));
            if node.settings.iter().any(|(name, _)| name == "JWT_TENANT_CLAIM") {
                command.args(["--tenant", "*"]);
            }
            let printed = must(&mut command, LIMIT)?;
            Ok(printed.lines().find(|it| it.starts_with("eyJ")).context("no token")?.to_owned())
        };
        Ok(Self { token: needs_token.then(token).transpose()?, confirmed: 0 })
    }

    fn call(&self, node: &NodeOptions, method: &str, path: &str, body: &Value) -> Result<Answer> {
        let client = Client::new(node.address, LIMIT);
        let mut client =
            self.token.iter().fold(client, |it, token| it.with_header("authorization", token));
        let body = if body.is_null() { String::new() } else { body.to_string() };
        Ok(client.call(method, path, body.as_bytes())?)
    }

    fn try_push(&self, node: &NodeOptions) -> Result<Answer> {
        let number = self.confirmed;
        let item = json!({"queue": "q", "transactionId": number.to_string(), "payload": number});
        self.call(node, "POST", "/api/v1/push", &json!({"items": [item]}))
    }

    fn push(&mut self, node: &NodeOptions) -> Result<()> {
        retry(|| {
            let answer = self.try_push(node)?;
            ensure!(answer.status == 201, "a push got {} {}", answer.status, answer.text());
            Ok(())
        })?;
        self.confirmed += 1;
        Ok(())
    }

    /// Requires that a new group receives every confirmed message, in order.
    fn check(&self, node: &NodeOptions) -> Result<()> {
        let path = "/api/v1/pop/queue/q?consumerGroup=audit&subscriptionMode=all&batch=1000";
        let answer = self.call(node, "GET", path, &Value::Null)?.json();
        let messages = answer.get("messages").and_then(Value::as_array).into_iter().flatten();
        let numbers = messages.map(|message| message.get("data").and_then(Value::as_u64));
        ensure!(numbers.eq((0..self.confirmed).map(Some)), "messages are missing: {answer}");
        Ok(())
    }
}
