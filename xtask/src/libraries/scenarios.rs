//! The failures that every library must survive. Each scenario runs all libraries at once, on the same nodes.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use queen_conformance::broker::{ok, steps};
use queen_conformance::driver::{Driver, Library, number};
use queen_conformance::relay::{Action, Relay};
use queen_testkit::wait::{LIMIT, pause, until};
use serde_json::{Value, json};

use super::team::Team;
use crate::cluster::{Cluster, MEMBERS};
use crate::http::Client;
use crate::node::{Node, NodeOptions};
use crate::shell::{self, Scratch};
use crate::standby;
use crate::test::Tally;

pub(crate) type Scenario = fn(&Stage<'_>) -> Result<()>;

pub(crate) const SCENARIOS: [(&str, Scenario); 9] = [
    ("rolling restart", rolling_restart),
    ("leader kill", leader_kill),
    ("lost lease", lost_lease),
    ("faulty proxy", faulty_proxy),
    ("expired token", expired_token),
    ("switchover", switchover),
    ("moved leader", moved_leader),
    ("checkpoint failover", checkpoint_failover),
    ("shared acks", shared_acks),
];

/// The messages that each library must handle between two faults.
const PROGRESS: usize = 60;
/// The pause between two bursts of the load.
const PACE: Duration = Duration::from_millis(100);

/// What a scenario runs with.
pub(crate) struct Stage<'a> {
    base: &'a Path,
    binary: &'a Path,
    libraries: &'a [Library],
}

/// Counts one test for each library. After a failure, the logs and events are kept.
pub(crate) fn run(scenario: Scenario, binary: &Path, libraries: &[Library]) -> Result<Tally> {
    Scratch::keep_on_error("libraries", |base| scenario(&Stage { base, binary, libraries }))?;
    Ok(Tally { passed: libraries.len() as u64, failed: 0 })
}

impl<'a> Stage<'a> {
    /// A team for each library, with two drivers that have these options.
    fn teams(&self, broker: &mut Client, options: &Value) -> Result<Vec<Team<'a>>> {
        let mut teams = self.empty_teams(broker)?;
        teams.iter_mut().try_for_each(|team| team.add(options).and_then(|()| team.add(options)))?;
        Ok(teams)
    }

    fn empty_teams(&self, broker: &mut Client) -> Result<Vec<Team<'a>>> {
        self.libraries.iter().map(|library| Team::new(library, self.base, broker)).collect()
    }

    /// Three nodes, and teams that know all of them.
    fn cluster(&self) -> Result<(Cluster, Vec<Team<'a>>)> {
        let mut cluster = Cluster::new(self.base, self.binary)?;
        cluster.start_all()?;
        let teams = self.teams(&mut leader(&mut cluster)?, &urls(&cluster.addresses()))?;
        Ok((cluster, teams))
    }

    fn queen(&self) -> Command {
        Command::new(self.binary)
    }
}

pub(super) fn urls(addresses: &[SocketAddr]) -> Value {
    json!({"urls": addresses.iter().map(|it| format!("http://{it}")).collect::<Vec<_>>()})
}

pub(super) fn leader(cluster: &mut Cluster) -> Result<Client> {
    let at = cluster.leader()?;
    Ok(Client::new(cluster.options(at)?.address, LIMIT))
}

/// Keeps the load going until `holds`.
fn load(
    teams: &mut [Team<'_>],
    what: &str,
    mut holds: impl FnMut(&mut [Team<'_>]) -> Result<bool>,
) -> Result<()> {
    until(what, || {
        teams.iter_mut().try_for_each(Team::feed)?;
        pause(PACE);
        holds(teams)
    })
}

fn progress(teams: &mut [Team<'_>]) -> Result<()> {
    let handled = |teams: &mut [Team<'_>]| -> Result<Vec<usize>> {
        teams.iter_mut().map(Team::handled).collect()
    };
    let before = handled(teams)?;
    load(teams, "progress", |teams| {
        Ok(handled(teams)?.iter().zip(&before).all(|(now, before)| *now >= before + PROGRESS))
    })
    .with_context(|| teams.iter().map(Team::logs).collect::<Vec<_>>().join("\n"))
}

/// Runs `fault` under load.
fn during(teams: &mut [Team<'_>], fault: impl FnOnce() -> Result<()> + Send) -> Result<()> {
    thread::scope(|scope| {
        let fault = scope.spawn(fault);
        while !fault.is_finished() {
            load(teams, "one burst", |_| Ok(true))?;
        }
        fault.join().map_err(|_| anyhow!("the fault panicked"))?
    })
}

fn finish(teams: &mut [Team<'_>], broker: &mut Client) -> Result<()> {
    progress(teams)?;
    for team in teams {
        let done = until("the end of the work", || {
            pause(PACE);
            team.is_done(broker)
        });
        let checked = done.and_then(|()| team.finish(broker));
        checked.with_context(|| format!("{}\n{}", team.queue, team.logs()))?;
    }
    Ok(())
}

fn rolling_restart(stage: &Stage<'_>) -> Result<()> {
    let (mut cluster, mut teams) = stage.cluster()?;
    progress(&mut teams)?;
    let mut wait = stage.queen();
    wait.args(["cluster", "wait"]);
    during(&mut teams, || {
        (0..MEMBERS).try_for_each(|at| {
            cluster.stop(at)?;
            cluster.launch(at)?;
            shell::must(wait.env("QUEEN_URL", cluster.options(at)?.url()), LIMIT).map(drop)
        })
    })?;
    finish(&mut teams, &mut leader(&mut cluster)?)
}

fn leader_kill(stage: &Stage<'_>) -> Result<()> {
    let (mut cluster, mut teams) = stage.cluster()?;
    for _ in 0..2 {
        progress(&mut teams)?;
        let at = cluster.leader()?;
        // The requests of this burst are in flight at the kill.
        teams.iter_mut().try_for_each(Team::feed)?;
        cluster.kill(at);
        progress(&mut teams)?;
        cluster.launch(at)?;
        cluster.node(at)?.wait_serving()?;
    }
    finish(&mut teams, &mut leader(&mut cluster)?)
}

/// No request fails when the leadership is transferred, so a library learns of it only from forwarded responses.
fn moved_leader(stage: &Stage<'_>) -> Result<()> {
    let (mut cluster, mut teams) = stage.cluster()?;
    let forwarded = |cluster: &Cluster| -> Result<f64> {
        let series = r#"queen_raft_forward_total{kind="sent"}"#;
        cluster.all().map(|at| cluster.options(at)?.metric(series)).sum()
    };
    for _ in 0..2 {
        progress(&mut teams)?;
        let next = (cluster.leader()? + 1) % MEMBERS;
        cluster.transfer_leader(next)?;
        until("the libraries to use the leader", || {
            let before = forwarded(&cluster)?;
            progress(&mut teams)?;
            Ok(forwarded(&cluster)? <= before)
        })?;
    }
    finish(&mut teams, &mut leader(&mut cluster)?)
}

/// A worker crashes with a push that has no checkpoint yet. The leader is killed before the next
/// worker starts, and again while that one takes its steps.
fn checkpoint_failover(stage: &Stage<'_>) -> Result<()> {
    const STEPS: i64 = 200;
    let mut cluster = Cluster::new(stage.base, stage.binary)?;
    cluster.start_all()?;
    let mut teams = stage.empty_teams(&mut leader(&mut cluster)?)?;
    let addresses = urls(&cluster.addresses());
    let replace_leader = |cluster: &mut Cluster| {
        let at = cluster.leader()?;
        cluster.kill(at);
        cluster.leader()?;
        cluster.launch(at)?;
        cluster.node(at)?.wait_serving().map(drop)
    };
    for team in &mut teams {
        team.add(&addresses)?;
        let data = json!({"n": 0, "steps": STEPS, "pauseAt": 3});
        team.producer()?.call(json!({"op": "push", "partition": "p", "data": data}))?;
        team.producer()?.wait_for("paused")?;
        drop(team.drivers.remove(0));
    }
    replace_leader(&mut cluster)?;
    teams.iter_mut().try_for_each(|team| team.add(&addresses))?;
    until("a resumed job", || {
        teams.iter_mut().try_for_each(|team| team.producer()?.read())?;
        Ok(teams.iter().flat_map(|team| &team.drivers).any(|it| it.of("step").next().is_some()))
    })?;
    replace_leader(&mut cluster)?;
    for team in &mut teams {
        let driver = team.producer()?;
        driver.find("the last step", |it| it.get("step") == Some(&json!(STEPS - 1)))?;
        driver.stop()?;
        let first = driver.of("step").find_map(|it| it.get("step")?.as_i64());
        let stored = steps(&mut leader(&mut cluster)?, &team.queue, "p")?;
        ensure!(
            first >= Some(3) && stored.iter().copied().eq(0..STEPS),
            "{} resumed at {first:?}, and has stored {stored:?}",
            team.queue
        );
    }
    Ok(())
}

fn switchover(stage: &Stage<'_>) -> Result<()> {
    let [mut source, standby] = standby::linked(stage.base, stage.binary, &[])?;
    let both = urls(&[source.addresses(), standby.addresses()].concat());
    let mut teams = stage.teams(&mut leader(&mut source)?, &both)?;
    let (first, second) = (source.options(0)?.url(), standby.options(0)?.url());
    for (from, to) in [(&first, &second), (&second, &first)] {
        progress(&mut teams)?;
        let mut command = stage.queen();
        command.args(["standby", "switchover", "--yes", "--url", from, "--to", to]);
        during(&mut teams, || shell::must(&mut command, LIMIT).map(drop))?;
    }
    finish(&mut teams, &mut leader(&mut source)?)
}

/// Each library has a proxy of its own, which fails each kind of request in each way.
fn faulty_proxy(stage: &Stage<'_>) -> Result<()> {
    let options = NodeOptions::below(stage.base, stage.binary)?;
    let (node, mut broker) = (Node::start(&options)?, Client::new(options.address, LIMIT));
    let (mut teams, mut proxies) = (stage.empty_teams(&mut broker)?, Vec::new());
    for team in &mut teams {
        let proxy = Relay::start(options.address)?;
        for _ in 0..2 {
            team.add(&json!({"urls": [proxy.url()], "leaseSeconds": 4}))?;
        }
        proxies.push(proxy);
    }
    progress(&mut teams)?;
    for proxy in &proxies {
        for path in ["/api/v1/push", "/api/v1/pop", "/api/v1/ack", "/api/v1/transaction"] {
            let faults =
                [Action::Drop, Action::BadGateway, Action::Respond(502, json!("<h1>502</h1>"))];
            for (number, fault) in (1..=6).zip(faults.into_iter().cycle()) {
                proxy.on(path, number..=number, fault);
            }
        }
    }
    load(&mut teams, "every fault", |_| Ok(proxies.iter().all(Relay::has_played_script)))?;
    finish(&mut teams, &mut broker)?;
    node.stop()
}

/// The token file is replaced while the old token is valid, so a library learns of it from a 401.
fn expired_token(stage: &Stage<'_>) -> Result<()> {
    let settings = [
        ("JWT_ENABLED", "true"),
        ("JWT_SECRET", "a secret of the tests, long enough for every HMAC"),
        ("JWT_CLOCK_SKEW", "0"),
    ];
    let options = NodeOptions::below(stage.base, stage.binary)?.with(&settings);
    let token = |lifetime: &str, access: &[String]| -> Result<String> {
        let mut command = stage.queen();
        command.envs(settings).args(["token", "create", "--subject", "tests"]).args(access);
        let text = shell::must(command.args(["--expires-in", lifetime]), LIMIT)?;
        Ok(text.lines().find(|line| line.starts_with("ey")).context("no token")?.to_owned())
    };
    let client = |token: &str| {
        Client::new(options.address, LIMIT).with_headers(&format!("Authorization: {token}\r\n"))
    };
    let node = Node::start(&options)?;
    let mut broker = client(&token("1h", &["--role=admin".to_owned()])?);
    let mut teams = stage.empty_teams(&mut broker)?;
    let grants = teams.iter().map(|team| format!("--grant=produce,consume queue={}*", team.queue));
    let grants: Vec<_> = grants.chain(["--grant=write kv=scenarios".to_owned()]).collect();
    let (file, fresh) = (stage.base.join("token"), stage.base.join("fresh-token"));
    let short = token("25s", &grants)?;
    fs::write(&fresh, token("1h", &grants)?)?;
    fs::write(&file, &short)?;
    for team in &mut teams {
        for _ in 0..2 {
            team.add(&json!({"urls": [options.url()], "tokenFile": file}))?;
        }
        team.push_forbidden()?;
    }
    teams.iter_mut().try_for_each(|team| team.producer()?.wait_for("done").map(drop))?;
    fs::rename(fresh, file)?;
    let mut old = client(&short);
    until("the expiry", || {
        pause(PACE * 5);
        teams.iter_mut().try_for_each(Team::feed)?;
        Ok(old.get("/api/v1/kv/scenarios/none")?.status == 401)
    })?;
    teams.iter_mut().try_for_each(Team::push_forbidden)?;
    finish(&mut teams, &mut broker)?;
    node.stop()
}

/// A handler runs for longer than its lease, and then its worker's network goes silent. It must be cancelled before
/// another worker gets the message.
fn lost_lease(stage: &Stage<'_>) -> Result<()> {
    let options = NodeOptions::below(stage.base, stage.binary)?;
    let (node, mut broker) = (Node::start(&options)?, Client::new(options.address, LIMIT));
    let (mut teams, mut proxies) = (stage.empty_teams(&mut broker)?, Vec::new());
    for team in &mut teams {
        let proxy = Relay::start(options.address)?;
        team.add(&json!({"urls": [proxy.url()], "leaseSeconds": 9}))?;
        team.push("p0", 600_000, "")?;
        proxies.push(proxy);
    }
    for team in &mut teams {
        team.producer()?.wait_for("start")?;
        team.add(&urls(&[options.address]))?;
    }
    for (team, proxy) in teams.iter_mut().zip(&proxies) {
        proxy.wait_for("/extend", 4).with_context(|| team.logs())?;
        team.handled()?;
        ensure!(
            team.producer()?.of("end").count() == 0,
            "{}: a renewed lease was lost",
            team.queue
        );
        proxy.set_silent(true);
    }
    for (team, proxy) in teams.iter_mut().zip(&proxies) {
        let end = team.producer()?.wait_for("end")?;
        let start = team.drivers.last_mut().context("no driver")?.wait_for("start")?;
        let is_in_time = number(&end, "at") < number(&start, "at");
        ensure!(end.get("cancelled") == Some(&json!(true)) && is_in_time, "{end} and {start}");
        proxy.set_silent(false);
    }
    finish(&mut teams, &mut broker)?;
    node.stop()
}

/// Runs the libraries in turn, because each needs a leader kill at its own time.
fn shared_acks(stage: &Stage<'_>) -> Result<()> {
    for library in stage.libraries {
        let base = stage.base.join(library.name);
        fs::create_dir_all(&base)?;
        shared_acks_of(library, &base, stage.binary).context(library.name)?;
    }
    Ok(())
}

/// One client works on several queues through a follower. Some responses to its shared acks are
/// lost, and then the leader is killed. No lease expires, so each lost pop must be released.
fn shared_acks_of(library: &Library, base: &Path, binary: &Path) -> Result<()> {
    const ROUTE: &str = "/ack/parts";
    const JOBS: usize = 6 * 200;
    let mut cluster = Cluster::new(base, binary)?;
    cluster.start_all()?;
    let (at, mut broker) = (cluster.leader()?, leader(&mut cluster)?);
    let queues: Vec<_> = (0..6).map(|n| format!("q{n}")).collect();
    let item = |(n, queue): (usize, &String)| {
        let partition = format!("{queue}-{}", n / queues.len() % 4);
        json!({"queue": queue, "partition": partition, "payload": {"n": n, "sleepMs": 60}})
    };
    let items: Vec<_> = (0..JOBS).zip(queues.iter().cycle()).map(item).collect();
    ok(&mut broker, "push", Some(json!({"items": items})))?;
    let relay = Relay::start(cluster.options((at + 1) % MEMBERS)?.address)?;
    relay.on(ROUTE, 1..=1, Action::Drop);
    let options = json!({"urls": [relay.url()], "queue": queues.first(), "moreQueues": queues.get(1..),
        "concurrency": 4, "leaseSeconds": 600});
    let mut driver = Driver::start(library, &options, &base.join("driver"))?;
    // After the loss, the workers use their own routes for a second.
    relay.wait_for(ROUTE, 3)?;
    cluster.kill(at);
    until("the end of all jobs", || driver.read().map(|()| driver.of("end").count() >= JOBS))
        .with_context(|| driver.log_tail())?;
    driver.stop()?;
    let mut last = BTreeMap::new();
    for start in driver.of("start") {
        let (n, partition) = (number(start, "n"), start.get("partition").map(Value::to_string));
        let is_in_order = last.insert(partition, n).is_none_or(|before| before < n);
        ensure!(is_in_order && number(start, "attempt") < 2.0, "{start} is early or repeated");
    }
    Ok(())
}
