//! The operator's remaining operations, each of which leaves the customer's name somewhere or is
//! sent by no other client.

use std::sync::Arc;

use queen_broker::Broker;
use queen_broker::api::prelude::*;
use queen_broker::api::{
    CallError, LeaseExtension, LeaseRelease, LetterSelect, Link, NewMessage, PopTarget, Seek,
    SeekTo, Trace,
};
use queen_model::{Flag, OptionChanges, Quota};
use queen_record::ids::{Micros, Offset};

use super::{CALL_MAX, Client, Customer, OPERATED, QUEUE, TENANT, leased_pop};
use crate::calls::message;

const READERS: &str = "auditors";

impl Client {
    pub(super) async fn use_other_operations(&self, customer: &Customer) -> Option<()> {
        self.trace(customer).await?;
        self.read_and_seek(customer).await?;
        self.link_and_expire(customer).await?;
        let quota = Quota::new(Some(1 << 40), None);
        for quota in [quota, Quota::default()] {
            let set =
                |api: Arc<Broker>| async move { api.set_quota(TENANT, quota, CALL_MAX).await };
            self.confirmed("a quota", set).await?;
        }
        for is_on in [false, true] {
            let set = |api: Arc<Broker>| async move {
                api.set_flags(vec![(Flag::Ephemeral, is_on)], CALL_MAX).await
            };
            self.confirmed("a switch", set).await?;
        }
        let delete = |api: Arc<Broker>| async move {
            let select = LetterSelect::Queue { queue: QUEUE.to_owned(), group: None };
            api.delete_letters(TENANT, select, CALL_MAX).await
        };
        self.confirmed("the deletion of dead letters", delete).await.map(drop)
    }

    async fn trace(&self, customer: &Customer) -> Option<()> {
        let find = || async {
            let found = self
                .on_leader(|it| it.partition_named(it.queue(TENANT, QUEUE)?, &customer.partition));
            found.flatten()
        };
        let partition = self.insist("a partition", find).await?;
        let body =
            format!(r#"{{"queue_name":"{QUEUE}","partition_name":"{}"}}"#, customer.partition);
        let store = |api: Arc<Broker>| {
            let trace = Trace {
                tenant: TENANT,
                partition,
                transaction_id: "0".to_owned(),
                names: vec![customer.name.clone()],
                body: body.clone().into(),
            };
            let request = self.new_request();
            async move { api.trace(trace, request, CALL_MAX).await }
        };
        self.confirmed("a trace", store).await
    }

    /// A group leases a message and releases it, is moved back and forth, and is deleted.
    async fn read_and_seek(&self, customer: &Customer) -> Option<()> {
        let lease = || async {
            let mut request = leased_pop(QUEUE, READERS, 1, 1);
            let partition = customer.partition.clone();
            request.target = PopTarget::Partition { queue: QUEUE.to_owned(), partition };
            self.pop_on(&*self.leader().await?, request).await?.lease
        };
        let lease = self.insist("a pop", lease).await?;
        let renew = |api: Arc<Broker>| async move {
            api.renew_lease(LeaseExtension::new(TENANT, lease.to_string(), 3), CALL_MAX).await
        };
        self.confirmed("a renewal", renew).await?;
        let release = |api: Arc<Broker>| async move {
            api.release_lease(LeaseRelease::new(TENANT, lease), CALL_MAX).await
        };
        self.confirmed("a release", release).await?;
        for to in [SeekTo::End, SeekTo::Time(Micros(1))] {
            let seek = |api: Arc<Broker>| async move {
                let (group, queue) = (READERS.to_owned(), QUEUE.to_owned());
                let seek = Seek { tenant: TENANT, group, queue, partition: None, to };
                api.seek(seek, CALL_MAX).await?.ok_or(CallError::NoLeader)
            };
            self.confirmed("a seek", seek).await?;
        }
        let resubscribe = |api: Arc<Broker>| async move {
            api.resubscribe(TENANT, READERS.to_owned(), Micros(1), CALL_MAX).await
        };
        self.confirmed("a resubscription", resubscribe).await?;
        let delete = |api: Arc<Broker>| async move {
            api.delete_group(TENANT, READERS.to_owned(), None, true, CALL_MAX).await
        };
        self.confirmed("the deletion of a group", delete).await.map(drop)
    }

    /// Links a message into two partitions. One is cut by its offset, and retention empties the other.
    async fn link_and_expire(&self, customer: &Customer) -> Option<()> {
        let queue = &format!("{OPERATED} expiring");
        let changes = OptionChanges::default().retention_enabled(true).retention_seconds(1);
        let configure = || async { self.configure(queue, changes.clone()).await.then_some(()) };
        self.insist("a configure", configure).await?;
        // Its payload has no name, because these partitions are not erased.
        let id = &self.new_id().to_string();
        self.store(&[message(QUEUE, &customer.partition, id, b"1")], Vec::new()).await?;
        let offset = self.fetch(QUEUE, &customer.partition, 0).await?.bounds.high_watermark - 1;
        let link = Link::new(
            Some((QUEUE.to_owned(), customer.partition.clone())),
            Offset(offset),
            id.clone(),
        );
        let copy = |partition| NewMessage {
            queue,
            partition,
            transaction_id: Some(id),
            link: Some(&link),
            ..NewMessage::default()
        };
        self.store(&[copy("cut"), copy("aging")], Vec::new()).await?;
        let cut = |api: Arc<Broker>| async move {
            api.delete_records(TENANT, queue.clone(), vec![("cut".to_owned(), None)], CALL_MAX)
                .await
        };
        self.confirmed("the deletion of records", cut).await?;
        let is_expired = || async {
            let bounds = self.fetch(queue, "aging", 0).await?.bounds;
            (bounds.high_watermark > 0 && bounds.log_start == bounds.high_watermark).then_some(())
        };
        self.insist("retention", is_expired).await
    }
}
