//! Decompresses the records of a batch, up to a limit.

use std::borrow::Cow;
use std::io::Read;

use crate::batch::BatchError;

/// Starts the block format of the Java client's snappy library, and is followed by two version numbers.
const XERIAL_MAGIC: &[u8] = b"\x82SNAPPY\0";
/// Snappy's densest element copies 64 bytes and takes 3.
const SNAPPY_RATIO_MAX: usize = 22;
/// The window of zstd's highest level.
const ZSTD_WINDOW_LOG_MAX: u32 = 27;

const CORRUPT: BatchError = BatchError::Corrupt("the records cannot be decompressed");

pub(crate) fn decompress(
    codec: i16,
    input: &[u8],
    limit: usize,
) -> Result<Cow<'_, [u8]>, BatchError> {
    Ok(Cow::Owned(match codec {
        0 => return Ok(Cow::Borrowed(input)),
        1 => read(flate2::bufread::MultiGzDecoder::new(input), limit)?,
        2 => snappy(input, limit)?,
        3 => read(lz4_flex::frame::FrameDecoder::new(input), limit)?,
        4 => {
            let mut decoder = zstd::Decoder::with_buffer(input).map_err(|_| CORRUPT)?;
            decoder.window_log_max(ZSTD_WINDOW_LOG_MAX).map_err(|_| CORRUPT)?;
            read(decoder, limit)?
        }
        _ => return Err(BatchError::Codec(codec)),
    }))
}

fn read(decoder: impl Read, limit: usize) -> Result<Vec<u8>, BatchError> {
    let (mut out, mut decoder) = (Vec::new(), decoder.take(limit as u64));
    decoder.read_to_end(&mut out).map_err(|_| CORRUPT)?;
    let has_more =
        out.len() == limit && decoder.into_inner().read(&mut [0]).map_err(|_| CORRUPT)? > 0;
    if has_more { Err(BatchError::TooLarge) } else { Ok(out) }
}

fn snappy(input: &[u8], limit: usize) -> Result<Vec<u8>, BatchError> {
    let mut out = Vec::new();
    let Some(framed) = input.strip_prefix(XERIAL_MAGIC) else {
        return snappy_block(input, &mut out, limit).map(|()| out);
    };
    let mut rest = framed.get(8..).ok_or(CORRUPT)?;
    while !rest.is_empty() {
        let (length, after) = rest.split_first_chunk().ok_or(CORRUPT)?;
        let (block, after) =
            after.split_at_checked(u32::from_be_bytes(*length) as usize).ok_or(CORRUPT)?;
        snappy_block(block, &mut out, limit)?;
        rest = after;
    }
    Ok(out)
}

fn snappy_block(block: &[u8], out: &mut Vec<u8>, limit: usize) -> Result<(), BatchError> {
    let (start, length) = (out.len(), snap::raw::decompress_len(block).map_err(|_| CORRUPT)?);
    if length > block.len().saturating_mul(SNAPPY_RATIO_MAX) {
        return Err(CORRUPT);
    }
    if length > limit - start {
        return Err(BatchError::TooLarge);
    }
    out.resize(start + length, 0);
    let into = out.get_mut(start..).unwrap_or_default();
    snap::raw::Decoder::new().decompress(block, into).map(drop).map_err(|_| CORRUPT)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn each_codec_stops_at_the_limit_and_rejects_garbage() {
        let data = b"record ".repeat(5000);
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(&data).unwrap();
        let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
        lz4.write_all(&data).unwrap();
        let raw = |data| snap::raw::Encoder::new().compress_vec(data).unwrap();
        let mut xerial = [XERIAL_MAGIC, &[0, 0, 0, 1, 0, 0, 0, 1]].concat();
        for block in data.chunks(20_000).map(raw) {
            xerial.extend(u32::try_from(block.len()).unwrap().to_be_bytes().iter().chain(&block));
        }
        let zstd = zstd::encode_all(&*data, 1).unwrap();
        let (gzip, lz4) = (gzip.finish().unwrap(), lz4.finish().unwrap());
        for (codec, input) in [(1, gzip), (2, raw(&data)), (2, xerial), (3, lz4), (4, zstd)] {
            assert_eq!(decompress(codec, &input, data.len()).unwrap(), data);
            assert_eq!(decompress(codec, &input, data.len() - 1), Err(BatchError::TooLarge));
            assert_eq!(decompress(codec, &input[..input.len() / 2], data.len()), Err(CORRUPT));
        }
        assert_eq!(decompress(2, &[0xff, 0xff, 0xff, 0x0f, 0], usize::MAX), Err(CORRUPT));
        assert_eq!(decompress(5, &[], 1), Err(BatchError::Codec(5)));
    }
}
