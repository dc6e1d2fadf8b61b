//! Variable-length integers: seven bits per byte, lowest first. Signed ones are zigzag-encoded.

/// `None` if the input ends first, or the number has more than 64 bits.
pub(crate) fn unsigned(input: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = *input.split_off_first()?;
        if shift == 63 && byte > 1 {
            return None;
        }
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

pub(crate) fn signed(input: &mut &[u8]) -> Option<i64> {
    let value = unsigned(input)?;
    Some((value >> 1).cast_signed() ^ -(value & 1).cast_signed())
}

fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)).cast_unsigned()
}

pub(crate) fn put(out: &mut Vec<u8>, value: i64) {
    let mut rest = zigzag(value);
    while rest >= 0x80 {
        out.push(rest.to_le_bytes()[0] | 0x80);
        rest >>= 7;
    }
    out.push(rest.to_le_bytes()[0]);
}

/// The number of bytes that [`put`] writes.
pub(crate) fn size(value: i64) -> usize {
    (zigzag(value) | 1).ilog2() as usize / 7 + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_round_trip_and_overlong_ones_are_rejected() {
        for value in [0, -1, 63, -64, 64, 8191, 8192, i64::MAX, i64::MIN] {
            let mut out = Vec::new();
            put(&mut out, value);
            assert_eq!((signed(&mut &*out), out.len()), (Some(value), size(value)));
            assert_eq!(signed(&mut &out[..out.len() - 1]), None);
        }
        assert_eq!(unsigned(&mut &[0xff; 11][..]), None);
    }
}
