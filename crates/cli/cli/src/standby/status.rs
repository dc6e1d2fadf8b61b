//! `queen standby status`.

use super::link::{Fenced, Follower, Group, Link, Role, status_call};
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
        ("fenced", group.fenced.as_ref().map(Fenced::text)),
        ("other cluster", group.other_cluster.clone()),
        ("name", follower.and(group.name.clone())),
        ("state", follower.map(|follower| follower.state.clone())),
        ("source node", follower.and_then(|follower| follower.source.clone())),
        ("last source entry", group.position.as_ref().map(|position| position.index.to_string())),
        ("lag", answered.map(|(follower, _)| follower.lag())),
        (
            "purged at the source",
            follower.and_then(|it| it.missing_entries).map(|count| format!("{count} entries")),
        ),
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
        (
            "standby",
            reader.breakage().map_or(text.clone(), |cause| format!("{text}; broken: {cause}")),
        )
    });
    known.into_iter().filter_map(|(name, value)| Some((name, value?))).chain(readers).collect()
}

fn problem(group: &Group) -> Option<String> {
    if let Some(fenced) = &group.fenced {
        return Some(format!(
            "this cluster is fenced {}: back it up and seed it from the other cluster, or run `queen standby unfence`",
            fenced.text()
        ));
    }
    if let Some(other) = &group.other_cluster {
        return Some(if other == "fenced" {
            "the other cluster is fenced: check it with `queen standby status`, and seed it again if it stays fenced"
                .to_owned()
        } else {
            "the other cluster accepts writes too: stop one of them, or run `queen standby fence` on it".to_owned()
        });
    }
    if let Some(problem) = group.follower.as_ref().and_then(Follower::problem) {
        return Some(problem);
    }
    if let Some((reader, cause)) = group.readers.iter().find_map(|it| Some((it, it.breakage()?))) {
        return Some(format!(
            "the link to standby {} is broken: {cause}, and it is {} entries behind; seed it again, or remove it with `queen standby forget`",
            reader.name, reader.behind_entries
        ));
    }
    if group.follower.is_some() {
        return None;
    }
    if group.holding == Some(false) {
        return Some(
            "the log is no longer held for standbys, so one that is behind may need a new seed; remove one that is gone with `queen standby forget`"
                .to_owned(),
        );
    }
    let silent = group.readers.iter().find(|reader| reader.idle_ms > SILENT_MS)?;
    Some(format!("standby {} has not reported for {} seconds", silent.name, silent.idle_ms / 1000))
}
