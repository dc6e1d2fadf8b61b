//! The link of a simulated node.

use std::path::Path;
use std::sync::Arc;

use queen_broker::standby::{Dialer, LinkOptions, Seed, seed};
use queen_io::Disk;
use queen_raft::Network;
use queen_sim_env::net::address_of;

use super::history::History;
use crate::cluster::node::member_of;
use crate::cluster::world::World;
use crate::node::DATA;

/// A node's link settings. The default has no link.
#[derive(Clone, Default)]
pub(crate) struct Linking {
    pub options: LinkOptions,
    /// Whether the node loads a snapshot of the source into an empty directory.
    pub seeds: bool,
    pub history: Option<History>,
}

impl Linking {
    /// A link that can serve `other` and follow it.
    pub(crate) fn to(other: &World, history: &History) -> Self {
        let mut options = LinkOptions::default();
        (options.token, options.source_token) =
            ("the link token".to_owned(), "the link token".to_owned());
        options.sources =
            other.nodes().into_iter().map(|node| address_of(node).to_string()).collect();
        Self { options, seeds: false, history: Some(history.clone()) }
    }

    /// Seeds the directory if that is due, as the start of `queen` does.
    pub(crate) async fn prepare(
        &self,
        network: Arc<dyn Network>,
        disk: &Arc<dyn Disk>,
        node: u64,
    ) -> Result<LinkOptions, String> {
        let (mut options, dir) = (self.options.clone(), Path::new(DATA));
        if self.seeds {
            if Seed::is_possible(&**disk, dir).map_err(|error| error.to_string())? {
                seed(
                    &Dialer::over(network),
                    &options,
                    (disk.clone(), dir),
                    (node, member_of(node)),
                )
                .await;
            }
            options.seed = Seed::of(&**disk, dir).map_err(|error| error.to_string())?;
        }
        Ok(options)
    }
}
