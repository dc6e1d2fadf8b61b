//! The readers of request bodies as functions of bytes, for the fuzz targets outside the workspace. Not an API.
//!
//! Each is what its route calls; nothing is read in another way here.

use bytes::Bytes;
use queen_api::{Ack, FetchRequest, FramedGroup, GroupAck, NewMessage, PositionSet};
use queen_http_admin::configure;
use queen_http_core::body::BodyBudget;
use queen_http_core::error::ApiError;
use queen_http_core::options::KvLimits;
use queen_model::OptionChanges;
use queen_record::ids::Tenant;

use crate::binary::{Binary, BinaryPush, BinaryTransaction, GroupReader};
use crate::routes::{Bundle, Shape, ack, fetch, framed, push};

/// The status of a body that is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused(pub u16);

impl From<ApiError> for Refused {
    fn from(error: ApiError) -> Self {
        Self(error.into_answer().status().as_u16())
    }
}

/// What a push holds.
#[derive(Clone, Copy, Debug)]
pub enum Pushed<'a> {
    /// Messages that the broker frames.
    Items(&'a [NewMessage<'a>]),
    /// Messages that the caller framed.
    Framed(&'a [FramedGroup]),
}

/// Reads the body of a push, JSON or binary; what is compressed may become `body_bytes_max` bytes.
///
/// # Errors
/// As the route answers.
pub fn push<T>(
    body: &Bytes,
    body_bytes_max: usize,
    take: impl FnOnce(Pushed<'_>) -> T,
) -> Result<T, Refused> {
    if !BinaryPush::is(body) {
        return Ok(take(Pushed::Items(&push::PushRequest::read(body)?.items())));
    }
    let budget = BodyBudget::new(body_bytes_max);
    let mut limits = GroupReader::new(body_bytes_max, &budget);
    let push = BinaryPush::open(body, &mut limits)?;
    Ok(match push.read(&mut limits)? {
        Binary::Items(items) => take(Pushed::Items(&items)),
        Binary::Framed(groups) => take(Pushed::Framed(&groups)),
    })
}

/// Reads the group and the acknowledgments of a body.
///
/// # Errors
/// As the route answers.
pub fn ack(body: &[u8]) -> Result<(String, Vec<Ack>), Refused> {
    let ack::Request { group, items, .. } = ack::request(body)?;
    Ok((group, items))
}

/// Reads queue, options and whether the rest is replaced.
///
/// # Errors
/// As the route answers.
pub fn configure(body: &[u8]) -> Result<(String, OptionChanges, bool), Refused> {
    let configure::Request { queue, changes, replace, .. } = configure::request(body)?;
    Ok((queue, changes, replace))
}

/// Reads a read by offset.
///
/// # Errors
/// As the route answers.
pub fn fetch(body: &[u8]) -> Result<FetchRequest, Refused> {
    Ok(fetch::request(Tenant::DEFAULT, body)?)
}

/// What a transaction holds.
#[derive(Clone, Copy, Debug)]
pub struct Parts<'a> {
    /// In order.
    pub acks: &'a [GroupAck],
    /// In order; none in a binary one.
    pub items: &'a [NewMessage<'a>],
    /// In order.
    pub positions: &'a [PositionSet],
    /// Of a binary one.
    pub groups: &'a [FramedGroup],
}

/// Reads a transaction, JSON or binary; `None` for one that rolls back for its shape.
///
/// # Errors
/// As the route answers.
pub fn transaction<T>(
    body: &Bytes,
    body_bytes_max: usize,
    take: impl FnOnce(Parts<'_>) -> T,
) -> Result<Option<T>, Refused> {
    let parts = |shape: Shape<'_>, groups: &[FramedGroup]| {
        let Shape { acks, items, positions, .. } = &shape;
        take(Parts { acks, items, positions, groups })
    };
    if !BinaryTransaction::is(body) {
        let bundle = Bundle::read(body, KvLimits::default())?;
        return Ok(bundle.shape(false).ok().map(|shape| parts(shape, &[])));
    }
    let budget = BodyBudget::new(body_bytes_max);
    let mut limits = GroupReader::new(body_bytes_max, &budget);
    let BinaryTransaction { head, groups, .. } = BinaryTransaction::read(body, &mut limits)?;
    let bundle = framed::read_head(&head, KvLimits::default())?;
    Ok(framed::shape(&bundle, &groups, false)?.ok().map(|shape| parts(shape, &groups)))
}
