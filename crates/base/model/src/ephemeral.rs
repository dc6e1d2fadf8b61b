//! What is declared of an ephemeral queue: its options. Its messages are in no entry.

use queen_record::ids::Tenant;

use crate::codec::{DecodeError, Put, Take};

/// What becomes of a push that is more than its queue may hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FullPolicy {
    /// It is refused.
    Reject,
    /// The oldest messages of its partition make room.
    DropOldest,
}

/// How long a waiting pop waits for more than it could take at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchWindow {
    /// Milliseconds from the first message that it could take.
    pub ms: u32,
    /// Messages that are enough.
    pub count: u32,
}

/// The options of an ephemeral queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EphemeralOptions {
    /// Bytes of payloads that it holds at most.
    pub bytes_max: u64,
    /// Messages that it holds at most.
    pub length_max: u32,
    /// What happens then.
    pub policy: FullPolicy,
    /// Seconds after which a message goes, consumed or not.
    pub ttl_s: Option<u32>,
    /// Seconds for which a pop holds messages.
    pub lease_s: u32,
    /// Deliveries of a message to a group at most.
    pub retry_limit: u32,
    /// Whether a waiting pop waits for a fuller batch.
    pub window: Option<BatchWindow>,
}

/// A queue's options are declared, in the place of those that were.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EphemeralSet {
    /// Whose.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// All options.
    pub options: EphemeralOptions,
}

/// Appends all options in the order of the effect.
///
/// ```text
/// bytes u64 | length u32 | policy u8 (0 reject, 1 drop the oldest) | ttl u32 (0 none) | lease u32 | retries u32
/// | window ms u32 (0 none) | window count u32
/// ```
pub fn ephemeral_to_bytes(options: &EphemeralOptions, out: &mut Vec<u8>) {
    out.put_u64(options.bytes_max);
    out.put_u32(options.length_max);
    out.put_u8(match options.policy {
        FullPolicy::Reject => 0,
        FullPolicy::DropOldest => 1,
    });
    out.put_u32(options.ttl_s.unwrap_or(0));
    out.put_u32(options.lease_s);
    out.put_u32(options.retry_limit);
    out.put_u32(options.window.map_or(0, |window| window.ms));
    out.put_u32(options.window.map_or(0, |window| window.count));
}

/// Reads the options of a stored row.
///
/// # Errors
/// When the bytes are not exactly that.
pub fn ephemeral_from_bytes(bytes: &[u8]) -> Result<EphemeralOptions, DecodeError> {
    let mut take = Take::new(bytes);
    let options = decode(&mut take)?;
    take.end("ephemeral options")?;
    Ok(options)
}

pub(crate) fn encode_set(set: &EphemeralSet, out: &mut Vec<u8>) {
    out.put_tenant(set.tenant);
    out.put_text(&set.queue);
    ephemeral_to_bytes(&set.options, out);
}

pub(crate) fn decode_set(body: &mut Take<'_>) -> Result<EphemeralSet, DecodeError> {
    let (tenant, queue) = (body.tenant()?, body.text("queue")?.to_owned());
    Ok(EphemeralSet { tenant, queue, options: decode(body)? })
}

fn decode(body: &mut Take<'_>) -> Result<EphemeralOptions, DecodeError> {
    let bytes_max = body.u64("bytes")?;
    let length_max = body.u32("length")?;
    let at = body.at();
    let policy = match body.u8("policy")? {
        0 => FullPolicy::Reject,
        1 => FullPolicy::DropOldest,
        other => {
            let detail = format!("{other} is not a known policy");
            return Err(DecodeError::Invalid { what: "policy", at, detail });
        }
    };
    let ttl_s = Some(body.u32("ttl")?).filter(|ttl| *ttl > 0);
    let (lease_s, retry_limit) = (body.u32("lease")?, body.u32("retries")?);
    let window = BatchWindow { ms: body.u32("window")?, count: body.u32("window count")? };
    let window = Some(window).filter(|window| window.ms > 0);
    Ok(EphemeralOptions { bytes_max, length_max, policy, ttl_s, lease_s, retry_limit, window })
}
