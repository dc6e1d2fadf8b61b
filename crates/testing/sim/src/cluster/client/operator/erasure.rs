//! The operator's backups and erasures, which are judged by the bytes on the disks.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use queen_archive::{Place, Progress, read_archive};
use queen_broker::Broker;
use queen_broker::api::prelude::*;
use queen_broker::api::{CallError, PurgeRequest};
use queen_io::SimDisk;
use queen_io::sim::Choice;
use queen_raft::Change;
use tokio::time::sleep;

use super::{CALL_MAX, Client, Customer, QUEUE, TENANT, text};
use crate::calls::message;
use crate::cluster::nemesis::{NOBODY, change};
use crate::cluster::{live, within};
use crate::node::{DATA, new_disk};
use crate::oracle::check_doctor_with;

/// The partition that every erasure must leave whole.
const BYSTANDER: &str = "bystander";
/// The size of each message that fills the volume.
const FILLING_BYTES: usize = 24 << 10;

impl Client {
    /// Takes backups until the run has ended, beside whatever else the operator does.
    pub(crate) async fn back_up_regularly(mut self) {
        while !self.world.is_over() && self.check_backup().await.is_some() {
            sleep(Duration::from_millis(self.rng.below(3000))).await;
        }
    }

    pub(super) async fn check_backup(&self) -> Option<()> {
        let attempt = || async {
            let node = self.world.any()?;
            // Faults of the disk fail a backup with any error, and leave its node running.
            let taken = async { Ok(node.api.backup().await.ok()) };
            let mut backup = self.wait(&node, "a backup", taken).await??;
            let mut archive = Vec::new();
            while let Some(piece) = backup.pieces.recv().await {
                archive.extend(piece.ok()?);
            }
            Some((backup.index, archive))
        };
        let (index, archive) = self.insist("a backup", attempt).await?;
        let disk = new_disk();
        let unpacked =
            read_archive(&mut &*archive, &mut Place::new(&disk, Path::new(DATA)), &Progress::new());
        let examined = unpacked
            .map_err(|error| error.to_string())
            .and_then(|_| check_doctor_with(&disk, self.world.sizes.key()));
        if let Err(problem) = examined {
            self.judge().violated(format!("M5 the backup of entry {index}: {problem}"));
        }
        self.judge().count("backups");
        Some(())
    }

    /// Every log file gets messages of the customer and of the bystander, so an erasure has to
    /// rewrite all of them.
    async fn fill_volume(&self, customer: &Customer) -> Option<()> {
        let payload = format!(r#""{}""#, "x".repeat(FILLING_BYTES));
        let used = || self.world.member_disks().iter().map(|(_, disk)| disk.used_bytes()).max();
        while used()? < self.world.sizes.filling_bytes {
            let ids = [(); 8].map(|()| self.new_id().to_string());
            let partitions =
                [&customer.partition, "filling", "filling", "filling"].into_iter().cycle();
            let messages =
                partitions.zip(&ids).map(|(to, id)| message(QUEUE, to, id, payload.as_bytes()));
            self.store(&messages.collect::<Vec<_>>(), Vec::new()).await?;
        }
        Some(())
    }

    pub(super) async fn erase(&self, customer: &Customer) -> Option<()> {
        self.fill_volume(customer).await?;
        let witness = self.new_id().to_string();
        self.store(&[message(QUEUE, BYSTANDER, &witness, b"1")], Vec::new()).await?;
        let before = self.ids_in(QUEUE, BYSTANDER, 0).await?;
        if self.has_events(customer).await? {
            self.judge().count("erasures of job events");
        }
        // The event of this dead letter is still buffered when the erasure begins.
        self.give_up_first(customer).await?;
        let mut request = PurgeRequest::new(customer.selection(), false);
        request.idempotency_key = Some("once".to_owned());
        let begin = |api: Arc<Broker>| {
            let request = request.clone();
            async move { api.erase(request, CALL_MAX).await?.id.ok_or(CallError::Forgotten) }
        };
        let id = self.confirmed("an erasure", begin).await?;
        // The disks are examined as soon as any leader says so, because they soon catch up.
        let is_reported = || {
            let nodes = self.world.clusters().flat_map(live).filter(|node| node.leads());
            nodes
                .filter_map(|node| node.api.erasure(TENANT, id))
                .any(|it| it.waiting_for.is_empty())
        };
        let is_done = || async {
            self.remove_phantom().await;
            if within(Duration::from_secs(2), is_reported).await {
                return Some(());
            }
            let waiting_for = self.world.leader()?.api.erasure(TENANT, id)?.waiting_for;
            self.world.watchers.trace.note(format_args!("erasure waits for {waiting_for:?}"));
            None
        };
        self.insist("an erasure", is_done).await?;
        for (node, disk) in self.world.clusters().flat_map(crate::cluster::World::member_disks) {
            let images =
                [("now", disk.clone()), ("after a power cut", disk.crash_now(&Choice::AllLost))];
            for (when, image) in images {
                if let Some(file) = file_with(&image, &customer.name) {
                    let name = &customer.name;
                    self.judge().violated(format!("M4 node {node} has {name} in {file} {when}"));
                }
            }
        }
        self.require(!self.has_events(customer).await?, "M4 an event remains", &customer.name);
        let after = self.ids_in(QUEUE, BYSTANDER, 0).await?;
        self.require(after == before, "M4 an erasure has changed another partition", BYSTANDER);
        self.judge().count("erasures");
        Some(())
    }

    /// Events may be compressed or encrypted, so a search of the disks could miss them.
    async fn has_events(&self, customer: &Customer) -> Option<bool> {
        let lanes = |state: &queen_state::State| {
            let mut lanes = Vec::new();
            for queue in state.catalog().all_queues().filter(|queue| &*queue.name == "traces") {
                for row in queue.partitions().filter_map(|id| state.partition(id)) {
                    lanes.push((
                        queue.tenant,
                        state.partition_name(row).to_owned(),
                        row.log_start(),
                    ));
                }
            }
            lanes
        };
        let lanes = self.insist("a leader", || async { self.on_leader(lanes) }).await?;
        for (tenant, lane, start) in lanes.iter().filter(|(_, lane, _)| lane.starts_with('e')) {
            let events = self.fetch_as(*tenant, "traces", lane, start.0).await?.messages;
            if events.iter().any(|event| text(&event.data).contains(&customer.name)) {
                return Some(true);
            }
        }
        Some(false)
    }

    /// A fault may have left a member that does not exist, which an erasure or an upgrade would wait for.
    pub(super) async fn remove_phantom(&self) {
        if !self.world.is_over() || self.world.sizes.is_alone {
            return;
        }
        for cluster in self.world.clusters() {
            let cluster = cluster.without_other();
            let members = cluster.leader().map(|leader| leader.cluster().view().members);
            if members.is_some_and(|members| members.iter().any(|it| it.node == NOBODY)) {
                change(&cluster, Change::Remove { id: NOBODY }, Duration::from_secs(5)).await;
            }
        }
    }
}

fn file_with(disk: &SimDisk, text: &str) -> Option<String> {
    let finder = memchr::memmem::Finder::new(text);
    let has_it =
        |path: &Path| disk.contents(path).is_some_and(|bytes| finder.find(&bytes).is_some());
    disk.files()
        .into_iter()
        .find(|(path, _)| has_it(path))
        .map(|(path, _)| path.display().to_string())
}
