//! The member's side of a delta: finds the leader's records in the local logs and applies patches.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use queen_io::Disk;
use queen_raft_net::codec::{blob_of, put_blob, u8_of};
use xxhash_rust::xxh3::xxh3_128;

use super::basis::Basis;
use super::{
    BATCH_BYTES_MAX, COPY, DIFFERENT, EQUAL, LITERAL, MISSING, PATCH_BYTES, Run, compressor,
    fingerprint, packed_frame, read_size, unpack,
};
use crate::{FOUND, OFFER, PATCH, RECORDS, TransferError};

pub(crate) struct Decoder {
    basis: Basis,
    /// The runs of the current batch, each with the records found for it.
    runs: Vec<(Run, Vec<u8>)>,
}

pub(crate) enum Decoded {
    /// A frame for the leader.
    Response(Vec<u8>),
    /// The next bytes of the archive.
    Piece(Bytes),
}

impl Decoder {
    pub(crate) fn new(disk: Arc<dyn Disk>, data: &Path) -> Self {
        Self { basis: Basis::new(disk, data.join("qlog")), runs: Vec::new() }
    }

    /// Handles one frame. It reads from the disk.
    pub(crate) fn handle(&mut self, kind: u8, body: Bytes) -> Result<Decoded, TransferError> {
        let response = match kind {
            OFFER => self.find_runs(body)?,
            RECORDS => self.find_records(body)?,
            PATCH => return self.apply(unpack(body)?).map(Decoded::Piece),
            _ => return Err(TransferError::Invalid(format!("unexpected frame {kind}"))),
        };
        Ok(Decoded::Response(packed_frame(&mut compressor()?, FOUND, &response)))
    }

    fn find_runs(&mut self, mut offer: Bytes) -> Result<Vec<u8>, TransferError> {
        self.basis.forget_before(self.runs.last().map(|(run, _)| run));
        self.runs.clear();
        let (mut states, mut total) = (Vec::new(), 0);
        while !offer.is_empty() {
            let run = Run::read(&mut offer)?;
            total += run.len;
            if total > BATCH_BYTES_MAX {
                return Err(TransferError::invalid("the offered batch is too large"));
            }
            let (mut found, mut state) = (Vec::new(), MISSING);
            self.basis.scan(&run, &mut |_, record| {
                state = DIFFERENT;
                if found.len() + record.len() <= run.len {
                    found.extend_from_slice(record);
                }
            });
            states.push(if xxh3_128(&found) == run.hash { EQUAL } else { state });
            self.runs.push((run, found));
        }
        Ok(states)
    }

    fn find_records(&mut self, mut request: Bytes) -> Result<Vec<u8>, TransferError> {
        let mut response = Vec::new();
        while !request.is_empty() {
            let (index, fingerprints) = (read_size(&mut request)?, blob_of(&mut request)?);
            let Some((run, found)) = self.runs.get_mut(index) else {
                return Err(TransferError::Invalid(format!("run {index} was not offered")));
            };
            let (fingerprints, _) = fingerprints.as_chunks::<4>();
            let mut wanted: BTreeMap<[u8; 4], usize> =
                fingerprints.iter().copied().zip(0..).collect();
            let (mut records, mut room) = (BTreeMap::new(), run.len);
            self.basis.scan(run, &mut |head, record| {
                if record.len() <= room
                    && let Some(position) = wanted.remove(&fingerprint(head))
                {
                    room -= record.len();
                    records.insert(position, record.to_vec());
                }
            });
            let flags = (0..fingerprints.len()).map(|at| u8::from(records.contains_key(&at)));
            put_blob(&mut response, &flags.collect::<Vec<u8>>());
            *found = records.into_values().collect::<Vec<_>>().concat();
            response.put_u128_le(xxh3_128(found));
        }
        Ok(response)
    }

    fn apply(&self, mut patch: Bytes) -> Result<Bytes, TransferError> {
        let mut piece = Vec::new();
        while !patch.is_empty() {
            let literal;
            let bytes = match u8_of(&mut patch)? {
                LITERAL => {
                    literal = blob_of(&mut patch)?;
                    Some(&*literal)
                }
                COPY => {
                    let run = self.runs.get(read_size(&mut patch)?);
                    let (offset, len) = (read_size(&mut patch)?, read_size(&mut patch)?);
                    run.and_then(|(_, found)| found.get(offset..)?.get(..len))
                }
                _ => None,
            };
            let Some(bytes) = bytes.filter(|bytes| piece.len() + bytes.len() <= PATCH_BYTES) else {
                return Err(TransferError::invalid("invalid patch instruction"));
            };
            piece.extend_from_slice(bytes);
        }
        Ok(piece.into())
    }
}
