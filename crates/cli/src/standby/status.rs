//! `queen standby status`.

use super::link::{Group, Link, Role, status_call};
use crate::failure::Failure;
use crate::node::Node;
use crate::output::Output;
use crate::table::{Column, Table};

const COLUMNS: &[Column] = &[Column::Text("PROPERTY"), Column::Text("VALUE")];

/// A standby that is following reports far more often.
const SILENT_MS: u64 = 30_000;

pub(super) fn print(node: &Node, json: bool) -> Result<(), Failure> {
    let (reply, no_leader) = match node.call(&status_call().query("leader", true)) {
        Ok(reply) => (reply, None),
        Err(error) if matches!(error.status, Some(503 | 504)) => {
            let text = format!(
                "this is the view of one node, because no leader responded ({})",
                error.reason
            );
            (node.call(&status_call())?, Some(text))
        }
        Err(error) => return Err(error.into()),
    };
    let link: Link = reply.read()?;
    let mut output = Output::new();
    if json {
        output.json(reply.read()?)?;
    } else {
        let mut table = Table::new(COLUMNS);
        if let Some(role) = &link.role {
            table.row(&[&"cluster role", role]);
        }
        for (name, value) in link.groups.iter().flat_map(properties) {
            table.row(&[&name, &value]);
        }
        output.table(&table, "no link")?;
    }
    output.flush()?;
    let of_group = |group: &Group| problem(group).map(|text| group.labelled(&text));
    let is_mixed = !link.is(Role::accepts_writes) && !link.is(|role| !role.accepts_writes());
    let mixed = "only some Raft groups accept writes: repeat the promotion or demotion";
    no_leader
        .or_else(|| is_mixed.then(|| mixed.to_owned()))
        .or_else(|| link.groups.iter().find_map(of_group))
        .map_or(Ok(()), |text| Err(Failure::said(text)))
}

fn properties(group: &Group) -> Vec<(&'static str, String)> {
    let follower = group.follower.as_ref();
    let answered = follower.and_then(|follower| Some((follower, follower.last_answer_ms?)));
    let digest = follower.and_then(|follower| follower.digest.as_ref()).map(|digest| {
        format!("{} at entry {}", if digest.equal { "equal" } else { "different" }, digest.index)
    });
    let known = [
        ("Raft group", group.number.map(|number| number.to_string())),
        ("role", Some(group.role.name().to_owned())),
        ("name", follower.and(group.name.clone())),
        ("state", follower.map(|follower| follower.state.clone())),
        ("source node", follower.and_then(|follower| follower.source.clone())),
        ("last source entry", group.position.as_ref().map(|position| position.index.to_string())),
        ("lag", answered.map(|(follower, _)| follower.lag())),
        ("last response", answered.map(|(_, age_ms)| format!("{age_ms} ms ago"))),
        ("state comparison", digest),
        ("failback error", group.failback_error.clone()),
        (
            "log held for standbys",
            group.holding.map(|is_held| if is_held { "yes" } else { "no" }.to_owned()),
        ),
    ];
    let readers = group.readers.iter().map(|reader| {
        let text = format!(
            "{}: {} entries behind, reported {} ms ago",
            reader.name, reader.behind_entries, reader.idle_ms
        );
        ("standby", text)
    });
    known.into_iter().filter_map(|(name, value)| Some((name, value?))).chain(readers).collect()
}

fn problem(group: &Group) -> Option<String> {
    if let Some(follower) = &group.follower {
        return follower.problem();
    }
    if group.holding == Some(false) {
        return Some(
            "the log is no longer held for standbys, so one that is behind may need a new seed"
                .to_owned(),
        );
    }
    let silent = group.readers.iter().find(|reader| reader.idle_ms > SILENT_MS)?;
    Some(format!("standby {} has not reported for {} seconds", silent.name, silent.idle_ms / 1000))
}
