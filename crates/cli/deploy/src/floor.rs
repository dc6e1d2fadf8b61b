//! Refuses a rolling upgrade that the nodes would refuse, before any of them is stopped.

use std::process::Command;

use anyhow::{Result, bail};
use queen_rollout::{FLOOR_RELEASE, runs_beside_old_nodes};
use queen_setup::{Site, SiteHost};

use crate::status::Status;

/// Fails if `host` would restart on a release that cannot run beside one of the running nodes.
pub(crate) fn check(site: &Site, host: &SiteHost, all: &[Status]) -> Result<()> {
    let is_cluster = all.len() > 1 || all.iter().any(|status| status.members.len() > 1);
    let is_old = |host: &&SiteHost| all.iter().any(|it| it.id == host.id && it.is_below_floor);
    let old: Vec<&str> = site.hosts.iter().filter(is_old).map(|host| &*host.name).collect();
    if !is_cluster || old.is_empty() || runs_beside_old_nodes(&release(site, host)) {
        return Ok(());
    }
    bail!(
        "no node was stopped, because a rolling upgrade needs the cluster version of release \
         {FLOOR_RELEASE}, which is missing on {}. Either stop the node on every host and run this \
         again, or first upgrade all members to {FLOOR_RELEASE}. See docs/upgrading.md",
        old.join(", ")
    )
}

/// The tag of the image, or the release of the folder's program. Empty if that program cannot run
/// on this machine.
fn release(site: &Site, host: &SiteHost) -> String {
    if let Some(image) = &site.image {
        let tag = image.split('@').next().and_then(|name| name.rsplit(':').next());
        return tag.unwrap_or_default().to_owned();
    }
    let printed = Command::new(host.folder.join("queen")).arg("--version").output();
    let printed = printed.map(|output| output.stdout).unwrap_or_default();
    String::from_utf8_lossy(&printed).split_whitespace().nth(1).unwrap_or_default().to_owned()
}
