//! The Raft groups in `queen cluster`: their table, and the group of a tenant.

use serde::{Deserialize, Serialize};

use super::view::View;
use crate::failure::Failure;
use crate::node::{Call, Node};
use crate::output::{Output, print_line};
use crate::table::{Column, Table, or_dash};

const COLUMNS: &[Column] = &[
    Column::Number("GROUP"),
    Column::Number("LEADER"),
    Column::Number("TERM"),
    Column::Text("VOTERS"),
    Column::Number("MAX LAG"),
];

/// One group's own view of the members.
#[derive(Debug, Serialize)]
pub(super) struct Group {
    pub(super) group: usize,
    #[serde(flatten)]
    pub(super) view: View,
}

pub(super) fn print(groups: &[Group], output: &mut Output) -> Result<(), Failure> {
    let mut table = Table::new(COLUMNS);
    for Group { group, view } in groups {
        let leader = view.leader.filter(|_| view.has_leader());
        let lag = view.members.iter().filter_map(|member| member.lag).max();
        table.row(&[group, &or_dash(leader), &view.term, &view.voter_list(), &or_dash(lag)]);
    }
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
