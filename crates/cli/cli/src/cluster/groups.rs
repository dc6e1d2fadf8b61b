//! The Raft groups in `queen cluster`: their table, and the group of a tenant.

use serde::{Deserialize, Serialize};

use super::view::View;
use crate::failure::Failure;
use crate::node::{Call, Node};
use crate::output::{Output, print_line};
use crate::table::Column::{Number, Text};
use crate::table::{Table, or_dash};

/// One group's own view of the members.
#[derive(Debug, Serialize)]
pub(super) struct Group {
    pub(super) group: usize,
    #[serde(flatten)]
    pub(super) view: View,
}

pub(super) fn print(groups: &[Group], output: &mut Output) -> Result<(), Failure> {
    let table = Table::of(groups, |Group { group, view }| {
        let leader = view.leader.filter(|_| view.has_leader());
        let lag = view.members.iter().filter_map(|member| member.lag).max();
        [
            Number("GROUP").with(group),
            Number("LEADER").with(or_dash(leader)),
            Number("TERM").with(view.term),
            Text("VOTERS").with(view.voter_list()),
            Number("MAX LAG").with(or_dash(lag)),
        ]
    });
    output.line("")?;
    output.table(&table, "")
}

/// Prints the number of the group that holds a tenant.
pub(super) fn locate(node: &Node, tenant: &str) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Response {
        tenant: Option<Tenant>,
    }
    #[derive(Deserialize)]
    struct Tenant {
        group: usize,
    }
    let call = Call::get(&["api", "v1", "system", "raft", "membership"]).query("tenant", tenant);
    // With one group, a cluster does not name it, and a single node has no membership.
    let found = match node.call(&call) {
        Ok(reply) => reply.read::<Response>()?.tenant,
        Err(error) if error.code.as_deref() == Some("unsupported") => None,
        Err(error) => return Err(error.into()),
    };
    print_line(&found.map_or(0, |tenant| tenant.group).to_string())
}
