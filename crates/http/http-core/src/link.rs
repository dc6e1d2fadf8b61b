//! The source of a link, as a transaction or a stream cycle gives it.

use queen_api::{Link, NewMessage, PartitionRef};
use queen_record::ids::Offset;
use serde::de::{Error, MapAccess};
use utoipa::ToSchema;

use crate::call::Call;
use crate::error::ApiError;
use crate::item::{check_id, filled};
use crate::read::{Fields, Raw, Text, unknown};
use crate::shared::{self, PARTITION_DEFAULT, partition_id};

/// A stored message. Its partition is given by `partitionId`, or by `queue` and `partition`.
#[derive(Debug, Default, ToSchema)]
pub struct LinkSource<'a> {
    #[schema(value_type = u64)]
    offset: Option<u64>,
    #[serde(rename = "transactionId")]
    #[schema(value_type = String)]
    transaction_id: Option<Text<'a>>,
    #[serde(rename = "partitionId")]
    #[schema(value_type = Option<String>)]
    partition_id: Option<Raw<'a>>,
    queue: Option<Text<'a>>,
    partition: Option<Text<'a>>,
    /// The group with which a token must be allowed to consume it. Default: queue mode.
    #[serde(rename = "consumerGroup")]
    group: Option<Text<'a>>,
}

impl<'de> Fields<'de> for LinkSource<'de> {
    const NAME: &'static str = "the source of a link, with \"offset\" and \"transactionId\"";

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        match name {
            "offset" => self.offset = map.next_value()?,
            "transactionId" => self.transaction_id = map.next_value()?,
            "partitionId" => self.partition_id = map.next_value()?,
            "queue" => self.queue = map.next_value()?,
            "partition" => self.partition = map.next_value()?,
            "consumerGroup" => self.group = map.next_value()?,
            _ => unknown(name, &["consumerGroup"], map)?,
        }
        Ok(())
    }

    fn check<E: Error>(&self) -> Result<(), E> {
        self.offset.ok_or_else(|| E::missing_field("offset"))?;
        self.transaction_id.as_ref().ok_or_else(|| E::missing_field("transactionId"))?;
        check_id(self.transaction_id.as_ref())
    }
}

impl LinkSource<'_> {
    /// The link. `own` is the partition of a cycle, which is the default.
    pub fn resolve(&self, call: &Call<'_>, own: Option<PartitionRef>) -> Result<Link, ApiError> {
        let id = self.transaction_id.as_ref().map(|id| id.0.to_string()).unwrap_or_default();
        let (offset, api) = (Offset(self.offset.unwrap_or_default()), call.api()?);
        let mut link = match (self.partition_id, filled(self.queue.as_ref())) {
            (Some(_), Some(_)) => {
                return Err(ApiError::bad_request(
                    "the source of a link has both partitionId and queue: use one",
                ));
            }
            (Some(raw), None) => {
                let invalid =
                    || ApiError::bad_request("the partitionId of a link is not a partition id");
                api.link_to(
                    call.tenant,
                    Some(partition_id(raw.0).ok_or_else(invalid)?),
                    (offset, id),
                )
            }
            (None, Some(queue)) => {
                let partition = filled(self.partition.as_ref()).unwrap_or(PARTITION_DEFAULT);
                Link::new(Some((queue.to_owned(), partition.to_owned())), offset, id)
            }
            (None, None) if own.is_some() => api.link_to(call.tenant, own, (offset, id)),
            (None, None) => {
                return Err(ApiError::bad_request(
                    "partitionId or queue is required in the source of a link",
                ));
            }
        };
        (link.group, link.header_limits) =
            (shared::group(filled(self.group.as_ref())), call.header_limits);
        Ok(link)
    }
}

/// Makes links of the items at these positions.
pub fn attach<'a>(items: &mut [NewMessage<'a>], links: &'a [(usize, Link)]) {
    for (at, link) in links {
        if let Some(item) = items.get_mut(*at) {
            (item.link, item.transaction_id) = (Some(link), Some(&*link.transaction_id));
        }
    }
}
