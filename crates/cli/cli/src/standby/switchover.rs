//! `queen standby switchover`: checks both clusters, demotes the source, and promotes the standby with the token.
//!
//! It keeps no state of its own. A repeated demotion returns the same token, so an interrupted run continues when it is run again.

use std::time::{Duration, Instant};

use queen_input::durations;

use super::Change;
use super::link::{self, Failed, Group, Link, Role};
use crate::failure::Failure;
use crate::node::{Connection, Node, Token};
use crate::output::print_line;
use crate::{note, retry};

/// The source refuses a demotion unless a standby reported this recently.
const READER_IDLE_MS_MAX: u64 = 10_000;
/// How long the checks are repeated while the standby lags or reconnects, and how long the failback link gets to start.
const SETTLE_TIME: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// URL of any node of the standby.
    #[arg(long, value_name = "URL")]
    to: String,
    /// Bearer token for the standby; defaults to --token. Prefer the environment variable to the flag.
    #[arg(long, env = "QUEEN_TO_TOKEN", value_name = "TOKEN", hide_env_values = true)]
    to_token: Option<Token>,
    /// Do not start if the standby is further behind.
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = durations::millis)]
    max_lag: u64,
    /// Start even if the source could not follow the standby afterwards.
    #[arg(long)]
    no_failback: bool,
    #[command(flatten)]
    change: Change,
}

/// Why a switchover cannot start.
#[derive(Debug, PartialEq, Eq)]
enum Obstacle {
    Lasting(String),
    Temporary(String),
}

pub(super) fn run(source: &Node, connection: &Connection, args: &Args) -> Result<(), Failure> {
    let target = Node::other(connection, "--to", &args.to, args.to_token.as_ref())?;
    super::require_one_cluster(&target)?;
    let (from, to) = (source.url(), target.url());
    let started = Instant::now();
    let (groups, is_resumed) = loop {
        let (old, new) = (Link::fetch(source)?, Link::fetch(&target)?);
        if old.is(|role| !role.accepts_writes()) && new.is(|role| role == Role::Promoted) {
            return print_line(&format!(
                "{to} accepts writes and {from} does not: nothing was changed"
            ));
        }
        match check(&old, &new, args) {
            Ok(()) => break (old.groups.len(), old.has(Role::Demoted)),
            Err(Obstacle::Temporary(_))
                if started.elapsed() < SETTLE_TIME.min(args.change.timeout()) =>
            {
                retry::pause(POLL_INTERVAL);
            }
            Err(Obstacle::Lasting(text) | Obstacle::Temporary(text)) => {
                return Err(Failure::said(format!(
                    "cannot switch from {from} to {to}: {text}; nothing was changed"
                )));
            }
        }
    };
    args.change
        .confirmation
        .ask(&format!("{from} will reject writes, and {to} will accept them"))?;

    let abort = format!("abort with `queen standby promote --url {from}`");
    let paused = Instant::now();
    let link::Demoted { token, .. } =
        link::demote(source, args.change.timeout())?.map_err(|Failed { text, is_uncertain }| {
            Failure::said(if is_uncertain || is_resumed || groups > 1 {
                format!("{text}; {from} may be demoted: run this command again, or {abort}")
            } else {
                text
            })
        })?;
    link::promote(&target, Some(&token), args.change.timeout())?.map_err(|Failed { text, is_uncertain }| {
        let resume = format!("resume with `queen standby promote --url {to} --demotion-token {token}`");
        // With several groups, a refusal in one says nothing about the others.
        Failure::said(if is_uncertain || groups > 1 {
            format!("{text}; {from} is demoted and {to} may be promoted: {resume}, and do not promote {from} while that is unknown")
        } else {
            format!("{text}; {from} is demoted and no cluster accepts writes: {resume}, or {abort}")
        })
    })?;
    let pause_ms = paused.elapsed().as_millis();
    print_line(&if is_resumed {
        format!("{to} is promoted and accepts writes; they were paused since the earlier demotion")
    } else {
        format!("{to} is promoted and accepts writes; they were paused for at most {pause_ms} ms")
    })?;
    if !args.no_failback {
        report_failback(source);
    }
    Ok(())
}

fn check(old: &Link, new: &Link, args: &Args) -> Result<(), Obstacle> {
    let (ours, theirs) = (old.groups.len(), new.groups.len());
    if ours != theirs {
        return Err(Obstacle::Lasting(format!(
            "the source has {ours} Raft groups and the standby has {theirs}"
        )));
    }
    old.groups.iter().zip(&new.groups).try_for_each(|(old, new)| check_group(old, new, args))
}

fn check_group(old: &Group, new: &Group, args: &Args) -> Result<(), Obstacle> {
    let lasting = |text: &str| Err(Obstacle::Lasting(old.labelled(text)));
    let temporary = |text: &str| Err(Obstacle::Temporary(old.labelled(text)));
    if old.role == Role::Standby {
        return lasting(
            "the cluster at --url is a standby: set --url to the cluster that accepts writes",
        );
    }
    // A demoted cluster becomes a standby as soon as it sees the promotion.
    let refuse =
        if new.role == Role::Demoted { &temporary as &dyn Fn(&str) -> _ } else { &lasting };
    let Some(follower) = new.follower.as_ref().filter(|_| new.role == Role::Standby) else {
        return refuse(&format!(
            "the cluster at --to is not a standby: its role is {}",
            new.role.name()
        ));
    };
    if old.configured_source.is_empty() && !args.no_failback {
        return lasting(
            "the source could not follow the standby afterwards: set its QUEEN_LINK_SOURCE and QUEEN_LINK_SOURCE_TOKEN, or use --no-failback",
        );
    }
    if let Some(problem) = follower.problem() {
        return if follower.state == "halted" { lasting(&problem) } else { temporary(&problem) };
    }
    let reader = old.readers.iter().find(|reader| Some(&reader.name) == new.name.as_ref());
    if reader.is_none_or(|reader| reader.idle_ms > READER_IDLE_MS_MAX) {
        return temporary("the standby does not follow this source: check its QUEEN_LINK_SOURCE");
    }
    if let Some(error) = old.failback_error.as_ref().filter(|_| !args.no_failback) {
        return temporary(&format!(
            "the source could not follow the standby afterwards ({error}): correct that, or use --no-failback; the source reaches the standby through its QUEEN_LINK_SOURCE, and its QUEEN_LINK_SOURCE_TOKEN must be the standby's QUEEN_LINK_TOKEN"
        ));
    }
    if follower.lag_ms > args.max_lag {
        return temporary(&format!(
            "the standby is {} behind: wait, or raise --max-lag",
            follower.lag()
        ));
    }
    Ok(())
}

/// The link was checked before, but may have failed since. The switchover has succeeded either way.
fn report_failback(source: &Node) {
    let started = Instant::now();
    let problem = loop {
        let problem = match Link::fetch(source) {
            Ok(link) => link.groups.iter().find_map(|group| {
                let problem = group.follower.as_ref().and_then(link::Follower::problem);
                problem.or_else(|| {
                    (group.role != Role::Standby)
                        .then(|| format!("its role is {}", group.role.name()))
                })
            }),
            Err(_) => Some("its status is not available".to_owned()),
        };
        match problem {
            None => return note(&format!("{} now follows it as a standby", source.url())),
            Some(problem) if started.elapsed() >= SETTLE_TIME => break problem,
            Some(_) => retry::pause(POLL_INTERVAL),
        }
    };
    note(&format!(
        "warning: {} does not follow it yet ({problem}): check `queen standby status`",
        source.url()
    ));
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::confirm::Confirmation;

    /// Checks a healthy pair after one value of it was replaced.
    fn checked(pointer: &str, value: Value) -> Result<(), Obstacle> {
        let mut pair = json!([
            {"role": "primary", "configuredSource": ["b:7400"], "readers": [{"name": "b", "behindEntries": 0, "idleMs": 5}]},
            {"role": "standby", "name": "b", "follower": {"state": "following", "lagEntries": 1, "lagMs": 9, "digest": null}},
        ]);
        *pair.pointer_mut(pointer).unwrap() = value;
        let (old, new): (Link, Link) = serde_json::from_value(pair).unwrap();
        let change = Change { timeout: 1, confirmation: Confirmation { yes: true } };
        check(
            &old,
            &new,
            &Args { to: String::new(), to_token: None, max_lag: 5000, no_failback: false, change },
        )
    }

    #[test]
    fn a_switchover_starts_only_towards_a_current_standby_of_this_source() {
        for role in ["primary", "promoted", "demoted"] {
            assert_eq!(checked("/0/role", json!(role)), Ok(()));
        }
        for (pointer, value, expected) in [
            ("/0/role", json!("standby"), "Lasting(\"the cluster at --url is a standby"),
            ("/1/role", json!("promoted"), "Lasting(\"the cluster at --to is not a standby"),
            ("/0/configuredSource", json!([]), "--no-failback"),
            ("/1/name", json!("other"), "does not follow this source"),
            ("/0/readers/0/idleMs", json!(10_001), "does not follow this source"),
            ("/1/follower/state", json!("halted"), "Lasting(\"copying is halted"),
            (
                "/1/follower/lagMs",
                json!(5001),
                "Temporary(\"the standby is 1 entries and 5001 ms behind",
            ),
            ("/1/follower/digest", json!({"index": 7, "equal": false}), "differed"),
            ("/0", json!({"groups": [{"role": "primary"}, {"role": "primary"}]}), "2 Raft groups"),
        ] {
            let obstacle = format!("{:?}", checked(pointer, value));
            assert!(obstacle.contains(expected), "{pointer}: {obstacle}");
        }
    }
}
