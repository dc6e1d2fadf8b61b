//! Bytes as a Kafka request: decoded or rejected, within a multiple of their size.
#![no_main]

use libfuzzer_sys::fuzz_target;
use queen_kafka_wire::request::{self, Request, subscribed_topics};

/// A topic takes 48 bytes for the 3 that spell the shortest, and a growing list holds its old and its doubled buffer.
const PER_BYTE: usize = 64;

fuzz_target!(|bytes: &[u8]| {
    queen_fuzz::bounded(PER_BYTE * bytes.len(), || {
        let Ok((header, request, _)) = request::read(bytes.to_vec().into()) else { return };
        assert!(header.api.versions.contains(&header.version));
        if let Request::JoinGroup(join) = request {
            for (_, metadata) in &join.protocols {
                assert!(
                    subscribed_topics(metadata).is_none_or(|topics| topics.len() < metadata.len())
                );
            }
        }
    });
});
