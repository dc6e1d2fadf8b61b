//! Leases a job alone if its queue allows only one delivery.
//!
//! When a lease expires, the broker cannot tell which of its messages had started, and so delivers
//! them again one at a time. That must not happen to a job that may run only once.

use queen_planner::consume::Delivered;
use queen_qlog::StoredRecord;
use queen_record::frame::FrameReader;

/// Ends a claim before its first job of a kind, or behind that job if the claim begins with it.
/// Returns true in the second case. Its lease must then have no other claim.
pub fn isolate_job(delivered: &mut Delivered, records: &[StoredRecord]) -> bool {
    let mut before = 0;
    // A record that does not decode fails the response.
    for (record, frames) in records.iter().map_while(|it| Some((it, queen_lookup::frames_of(it)?)))
    {
        let all = (record.base.0..).zip(FrameReader::new(&frames).map_while(Result::ok));
        for (_, frame) in all.filter(|(offset, _)| *offset >= delivered.first.0) {
            if frame.headers.job().kind().is_some() {
                delivered.hashes.truncate(before.max(1));
                return before == 0 && !delivered.hashes.is_empty();
            }
            before += 1;
        }
    }
    false
}
