//! Describes the consumer that takes a lease. The text is for operators: a client can claim any name.

use std::sync::Arc;

use hyper::header::HeaderName;

use crate::call::Call;

/// The name that a consumer gives itself.
pub static CONSUMER: HeaderName = HeaderName::from_static("x-queen-consumer");
/// The client's address, as the node that accepted its connection saw it.
pub static CLIENT: HeaderName = HeaderName::from_static("x-queen-client");

/// Of a name or a subject. The description is stored with every leased partition.
const PART_BYTES_MAX: usize = 128;

/// The name that the consumer of a request gives itself.
pub fn name<'a>(call: &Call<'a>) -> Option<&'a str> {
    header(call, &CONSUMER)
}

/// `NAME as SUBJECT at ADDRESS`, with the parts that are known.
pub fn describe(call: &Call<'_>, name: Option<&str>) -> Option<Arc<str>> {
    let mut text = String::new();
    for (joint, part) in [("", name), (" as ", call.sub), (" at ", header(call, &CLIENT))] {
        let Some(part) = part.filter(|part| !part.is_empty()) else { continue };
        text.push_str(if text.is_empty() { "" } else { joint });
        text.push_str(&part[..part.floor_char_boundary(PART_BYTES_MAX)]);
    }
    (!text.is_empty()).then(|| text.into())
}

/// The length of the name at the start of that description; 0 without one.
pub fn name_bytes(name: Option<&str>) -> usize {
    name.map_or(0, |name| name.floor_char_boundary(PART_BYTES_MAX))
}

fn header<'a>(call: &Call<'a>, name: &HeaderName) -> Option<&'a str> {
    str::from_utf8(call.headers.get(name)?.as_bytes()).ok()
}
