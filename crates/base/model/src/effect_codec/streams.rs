//! The effects of stream processors.

use bytes::Bytes;
use queen_record::ids::{Micros, PartitionId};

use super::OWN;
use crate::codec::{DecodeError, Put, Take};
use crate::effect::{Effect, QuerySet, QueryStatePut};

pub(super) fn encode_query(query: &QuerySet, out: &mut Vec<u8>) {
    out.put_uuid(query.id);
    out.put_tenant(query.tenant);
    out.put_text(&query.name);
    out.put_text(&query.source);
    out.put_opt_text(query.sink.as_deref());
    out.put_text(&query.config_hash);
    out.put_i64(query.created.0);
    out.put_i64(query.updated.0);
    if query.reset {
        out.put_bool(true);
    }
}

pub(super) fn decode_query(version: u16, body: &mut Take<'_>) -> Result<QuerySet, DecodeError> {
    Ok(QuerySet {
        id: body.uuid("query id")?,
        tenant: body.tenant()?,
        name: body.text("query name")?.to_owned(),
        source: body.text("source")?.to_owned(),
        sink: body.option("sink", |body| body.text("sink"))?.map(str::to_owned),
        config_hash: body.text("config hash")?.to_owned(),
        created: Micros(body.i64("created")?),
        updated: Micros(body.i64("updated")?),
        reset: if version == OWN { body.bool("reset")? } else { false },
    })
}

pub(super) fn encode_state(put: &QueryStatePut, out: &mut Vec<u8>) {
    out.put_uuid(put.query);
    out.put_u64(put.partition.0);
    out.put_text(&put.key);
    out.put_blob(&put.value);
    out.put_i64(put.updated.0);
}

pub(super) fn decode_state(body: &mut Take<'_>) -> Result<QueryStatePut, DecodeError> {
    Ok(QueryStatePut {
        query: body.uuid("query id")?,
        partition: PartitionId(body.u64("partition id")?),
        key: body.text("key")?.to_owned(),
        value: Bytes::copy_from_slice(body.blob("value")?),
        updated: Micros(body.i64("updated")?),
    })
}

pub(super) fn decode_delete(body: &mut Take<'_>) -> Result<Effect, DecodeError> {
    Ok(Effect::QueryStateDelete {
        query: body.uuid("query id")?,
        partition: PartitionId(body.u64("partition id")?),
        key: body.text("key")?.to_owned(),
    })
}
