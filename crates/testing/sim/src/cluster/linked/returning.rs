//! The source of a failover comes back with its data, while clients call both clusters.
//!
//! - J22: it confirms nothing if it can reach the promoted cluster from its start, and nothing from [`HEAR_MAX`] after either cluster
//!   can reach the other. It fences itself and stays fenced, and the promoted cluster goes on serving.

use std::time::Duration;

use queen_broker::standby::LinkStatus;
use queen_sim_env::trace::Trace;
use queen_sim_judge::Judge;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::{Linking, Pair, STEP_MAX};
use crate::cluster::world::{End, World};
use crate::cluster::{begin_clients, live, within};
use crate::rng::Rng;

/// A lost connection attempt takes 3 s. The next one and the fence take some round trips more.
const HEAR_MAX: Duration = Duration::from_secs(7);

/// Clients of one cluster. Their judge only counts, because the clusters' histories differ.
struct Load {
    judge: Judge,
    clients: Vec<JoinHandle<()>>,
}

impl Load {
    fn on(cluster: &World, rng: &mut Rng) -> Self {
        let mut world = cluster.with_other(cluster);
        world.watchers.judge = Judge::new(Trace::new(false));
        Self { clients: begin_clients(&world, rng), judge: world.watchers.judge }
    }

    fn confirmed(&self) -> u64 {
        ["pushes", "acks", "transactions", "sums", "sums, asked again"]
            .iter()
            .map(|writes| self.judge.counted(writes))
            .sum()
    }

    async fn is_served(&self) -> bool {
        let before = self.confirmed();
        within(STEP_MAX, || self.confirmed() > before).await
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.clients.iter().for_each(JoinHandle::abort);
    }
}

impl Pair {
    /// `self.standby` is the former source. It is down before and after. Six consecutive seeds cover every case.
    pub(super) async fn return_source(&mut self, seed: u64) -> Result<(), String> {
        let mut link = Linking::to(&self.primary, &self.history);
        // Its new entries are in no other history.
        link.history = None;
        // Each direction must be enough: with one of these settings missing, only one cluster can connect.
        match seed % 3 {
            0 => link.options.sources.clear(),
            1 => link.options.token.clear(),
            _ => {}
        }
        self.standby.link(&link, None);
        let is_cut_off = seed % 2 == 1;
        if is_cut_off {
            self.cut_apart();
        }
        let (old, new) =
            (Load::on(&self.standby, &mut self.rng), Load::on(&self.primary, &mut self.rng));
        self.standby.begin_all();
        let mut allowed = 0;
        if is_cut_off {
            self.expect(old.is_served().await, "a source that reaches nobody waits without bound")?;
            self.primary.watchers.net.heal(|_, _| true);
            sleep(HEAR_MAX).await;
            allowed = old.confirmed();
        }
        self.expect(self.is_fenced().await, "the former source does not fence itself")?;
        self.expect(new.is_served().await, "the promoted cluster no longer serves")?;

        self.cut_apart();
        self.power_off_source();
        self.standby.begin_all();
        sleep(HEAR_MAX).await;
        self.expect(self.is_fenced().await, "the fence is lost in a restart")?;
        self.expect(old.confirmed() == allowed, "both clusters confirmed writes")?;
        self.power_off_source();
        self.primary.watchers.net.heal(|_, _| true);
        self.judge().count(if is_cut_off {
            "sources fenced after a cut"
        } else {
            "sources fenced at their start"
        });
        Ok(())
    }

    fn expect(&self, holds: bool, problem: &str) -> Result<(), String> {
        holds.then_some(()).ok_or_else(|| self.stuck(&format!("J22 {problem}")))
    }

    async fn is_fenced(&self) -> bool {
        let is_fenced = |status: LinkStatus| status.is_leader && status.fence.is_some();
        within(STEP_MAX, || {
            live(&self.standby).iter().any(|node| is_fenced(node.standby().status()))
        })
        .await
    }

    fn cut_apart(&self) {
        for one in self.primary.nodes() {
            for other in self.standby.nodes() {
                self.primary.watchers.net.cut(one, other);
                self.primary.watchers.net.cut(other, one);
            }
        }
    }

    fn power_off_source(&self) {
        for node in self.standby.nodes() {
            self.standby.end(node, &End::Power(self.standby.draw_choice(node)));
        }
    }
}
