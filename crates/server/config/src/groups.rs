//! The settings of Raft groups: the placement, the ports, and the lists whose items can name a group.

use anyhow::{anyhow, bail};
use queen_cluster_types::Skip;
use queen_groups::{Placement, raft_address, split_group};

use crate::{Environment, Replicator, Settings};

const SKIP: &str = "QUEEN_RAFT_APPLY_SKIP";

impl Settings {
    /// The number of Raft groups, and the group of each tenant.
    ///
    /// # Errors
    /// A pin is malformed or out of range.
    pub fn placement(&self) -> anyhow::Result<Placement> {
        Placement::new(usize::try_from(self.raft_groups)?, &self.tenant_groups.to_string())
            .map_err(|error| anyhow!("QUEEN_TENANT_GROUPS {error}"))
    }

    /// The log files of one group whose damage is accepted, without their `gN/` prefix.
    pub fn damage_accepted_in(&self, group: usize) -> Vec<String> {
        let files = self.damage_accepted.0.iter().map(|file| split_group(file));
        files.filter(|(of, _)| *of == group).map(|(_, file)| file.to_owned()).collect()
    }
}

impl Environment {
    /// The entries that one group skips. [`Settings::apply_skip`] has only those of group 0.
    ///
    /// # Errors
    /// An item is malformed.
    pub fn skips_in(&self, group: usize) -> anyhow::Result<Vec<Skip>> {
        parse_skips(&self.text(SKIP), group).map_err(|reason| anyhow!("{SKIP} {reason}"))
    }

    /// Refuses skips in groups that do not exist, which would have no effect.
    ///
    /// # Errors
    /// An item names a group at or above `count`.
    pub fn check_skips(&self, count: usize) -> anyhow::Result<()> {
        let text = self.text(SKIP);
        match text.split(',').map(str::trim).find(|item| split_group(item).0 >= count) {
            Some(item) => bail!("{SKIP} contains {item:?}, but the last group is {}", count - 1),
            None => Ok(()),
        }
    }
}

/// Checks every `[gN/]index[:digest]` of a list, and returns those of one group.
pub(crate) fn parse_skips(text: &str, group: usize) -> Result<Vec<Skip>, String> {
    let mut skips = Vec::new();
    for (of, item) in text.split(',').map(str::trim).filter(|it| !it.is_empty()).map(split_group) {
        skips.extend(Some(item.parse::<Skip>()?).filter(|_| of == group));
    }
    Ok(skips)
}

/// Checks the pins, and that every group has a port of its own on every node.
pub(crate) fn check(settings: &Settings) -> anyhow::Result<()> {
    let count = settings.placement()?.count();
    if count == 1 || settings.replicator == Replicator::Local {
        return Ok(());
    }
    let (peers, last) = (&settings.peers.0, count - 1);
    let needs = format!("QUEEN_RAFT_GROUPS={count} needs {count} consecutive Raft ports");
    let listen = settings.raft_address()?.map(|address| address.to_string());
    for base in peers.values().map(|peer| &peer.raft).chain(&listen) {
        if raft_address(base, last).is_none() {
            bail!("{needs}, but {base} plus {last} is above 65535: use a lower port");
        }
    }
    for (node, peer) in peers {
        for (group, address) in
            (1..count).filter_map(|it| Some((it, raft_address(&peer.raft, it)?)))
        {
            if let Some((other, _)) =
                peers.iter().find(|(_, it)| it.raft == address || it.http == address)
            {
                bail!(
                    "{needs}, but group {group} of node {node} would use {address}, which QUEEN_RAFT_PEERS gives to \
                     node {other}: leave more room between the ports"
                );
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn environment(pairs: &[(&str, &str)]) -> Environment {
        crate::tests::environment(&[pairs, &[("QUEEN_RAFT_GROUPS", "3")]].concat())
    }

    #[test]
    fn every_group_needs_a_free_port() {
        for (peers, expected) in [
            ("1=a:65534/a:6632", "a:65534 plus 2 is above 65535"),
            ("1=a:7400/a:6632,2=a:7402/a:6633", "group 2 of node 1 would use a:7402"),
            ("1=a:7400/a:7401", "group 1 of node 1 would use a:7401"),
        ] {
            let pairs = [
                ("QUEEN_RAFT_REPLICATOR", "openraft"),
                ("QUEEN_RAFT_NODE_ID", "1"),
                ("QUEEN_RAFT_PEERS", peers),
            ];
            let error = Settings::read(&environment(&pairs)).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn list_items_can_name_a_group() {
        let environment = environment(&[
            (SKIP, "7:00000000000000ab, g2/9:00000000000000cd"),
            ("QUEEN_DAMAGE_ACCEPTED", "g1/q7/r00000003.qlog"),
        ]);
        let settings = Settings::read(&environment).unwrap();
        let skips = [0, 1, 2].map(|group| environment.skips_in(group).unwrap());
        assert_eq!(skips.each_ref().map(Vec::len), [1, 0, 1]);
        assert_eq!(skips[0], settings.apply_skip.0);
        assert!(environment.check_skips(3).is_ok() && environment.check_skips(2).is_err());
        assert_eq!(settings.damage_accepted_in(1), ["q7/r00000003.qlog"]);
        assert!(settings.damage_accepted_in(0).is_empty());
    }
}
