//! Requests that manage topics and groups.

use super::Request;
use crate::reader::{Malformed, Read, Reader};

/// The most topics, groups or resources in one of these requests. Each has a much larger response, or is a write of its own.
const NAMES_MAX: usize = 10_000;

pub(super) fn limited<T>(items: Vec<T>) -> Read<Vec<T>> {
    if items.len() > NAMES_MAX { Err(Malformed::TooManyItems(NAMES_MAX)) } else { Ok(items) }
}

fn names(from: &mut Reader) -> Read<Vec<String>> {
    limited(from.array(Reader::string)?)
}

pub(super) fn describe_groups(from: &mut Reader) -> Read<Request> {
    names(from).map(Request::DescribeGroups)
}

pub(super) fn delete_groups(from: &mut Reader) -> Read<Request> {
    names(from).map(Request::DeleteGroups)
}

pub(super) fn list_groups(from: &mut Reader) -> Read<Request> {
    let states = from.since(4, names)?.unwrap_or_default();
    Ok(Request::ListGroups { states, types: from.since(5, names)?.unwrap_or_default() })
}

pub(super) fn delete_topics(from: &mut Reader) -> Read<Request> {
    if from.version < 6 {
        return Ok(Request::DeleteTopics(names(from)?, Vec::new()));
    }
    let topics = limited(from.structs(|from| Ok((from.nullable_string()?, from.uuid()?)))?)?;
    let (names, ids) = super::data::names_and_ids(topics);
    Ok(Request::DeleteTopics(names, ids))
}

pub(super) fn describe_cluster(from: &mut Reader) -> Read<Request> {
    let _include_operations = from.bool()?;
    Ok(Request::DescribeCluster { endpoint_type: from.since(1, Reader::i8)?.unwrap_or(1) })
}

#[derive(Debug)]
pub struct CreateTopics {
    pub topics: Vec<NewTopic>,
    pub validate_only: bool,
}

#[derive(Debug)]
pub struct NewTopic {
    pub name: String,
    /// -1 for the default.
    pub partitions: i32,
    pub replication_factor: i16,
    /// The partitions for which replicas are named.
    pub assigned: Vec<i32>,
    pub configs: Vec<ConfigChange>,
}

#[derive(Debug)]
pub struct ConfigChange {
    pub name: String,
    /// 0 sets, 1 deletes, 2 appends to a list and 3 removes from it.
    pub operation: i8,
    pub value: Option<String>,
}

fn config(from: &mut Reader) -> Read<ConfigChange> {
    Ok(ConfigChange { name: from.string()?, operation: 0, value: from.nullable_string()? })
}

pub(super) fn create_topics(from: &mut Reader) -> Read<Request> {
    let topics = limited(from.structs(|from| {
        Ok(NewTopic {
            name: from.string()?,
            partitions: from.i32()?,
            replication_factor: from.i16()?,
            assigned: from.structs(|from| Ok((from.i32()?, from.array(Reader::i32)?).0))?,
            configs: from.structs(config)?,
        })
    })?)?;
    let _timeout = from.i32()?;
    let validate_only = from.since(1, Reader::bool)?.unwrap_or(false);
    Ok(Request::CreateTopics(CreateTopics { topics, validate_only }))
}

#[derive(Debug)]
pub struct CreatePartitions {
    /// Each topic with its new total.
    pub topics: Vec<(String, i32)>,
    pub validate_only: bool,
}

pub(super) fn create_partitions(from: &mut Reader) -> Read<Request> {
    let topics = limited(from.structs(|from| {
        let topic = (from.string()?, from.i32()?);
        let _replicas = from.nullable_structs(|from| from.array(Reader::i32))?;
        Ok(topic)
    })?)?;
    let _timeout = from.i32()?;
    Ok(Request::CreatePartitions(CreatePartitions { topics, validate_only: from.bool()? }))
}

#[derive(Debug)]
pub struct Resource {
    /// 2 for a topic, 4 for a broker.
    pub kind: i8,
    pub name: String,
}

fn resource(from: &mut Reader) -> Read<Resource> {
    Ok(Resource { kind: from.i8()?, name: from.string()? })
}

/// Each resource with the names of the wanted configs, or `None` for all.
pub type DescribeConfigs = Vec<(Resource, Option<Vec<String>>)>;

pub(super) fn describe_configs(from: &mut Reader) -> Read<Request> {
    let resources =
        from.structs(|from| Ok((resource(from)?, from.nullable_array(Reader::string)?)));
    limited(resources?).map(Request::DescribeConfigs)
}

#[derive(Debug)]
pub struct AlterConfigs {
    pub resources: Vec<(Resource, Vec<ConfigChange>)>,
    pub validate_only: bool,
}

pub(super) fn alter_configs(from: &mut Reader) -> Read<Request> {
    let change = |from: &mut Reader| {
        let (name, operation) = (from.string()?, from.i8()?);
        Ok(ConfigChange { name, operation, value: from.nullable_string()? })
    };
    let resources = limited(from.structs(|from| Ok((resource(from)?, from.structs(change)?)))?)?;
    Ok(Request::AlterConfigs(AlterConfigs { resources, validate_only: from.bool()? }))
}

pub(super) fn replace_configs(from: &mut Reader) -> Read<Request> {
    let resources = limited(from.structs(|from| Ok((resource(from)?, from.structs(config)?)))?)?;
    Ok(Request::ReplaceConfigs(AlterConfigs { resources, validate_only: from.bool()? }))
}
