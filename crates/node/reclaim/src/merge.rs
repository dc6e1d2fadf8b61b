//! Chooses adjacent small files to merge, so that the number of files follows the live bytes. No I/O.

use std::ops::Range;

/// A file with this much left is not merged, however large segments are.
const SMALL_BYTES_MAX: u64 = 4 << 20;
/// Copying so little costs no more than the syncs of a rewrite.
const TINY_BYTES_MAX: u64 = 256 << 10;
/// So many files of similar size are merged, although the result is still small.
const FILES_MIN: usize = 8;
/// The most files in one merge.
pub(crate) const FILES_MAX: usize = 256;

/// The live bytes below which a file takes part in merges.
pub(crate) fn small_bytes(segment_bytes: u64) -> u64 {
    (segment_bytes / 2).min(SMALL_BYTES_MAX)
}

/// Returns the runs to merge, given the live bytes of adjacent small files. Beyond a tiny size, a merge at least doubles the
/// file that a byte is in, so each byte is copied a logarithmic number of times.
pub(crate) fn runs(sizes: &[u64], segment_bytes: u64) -> Vec<Range<usize>> {
    let (mut runs, mut candidates) = (Vec::new(), Vec::new());
    let (mut start, mut total) = (0, 0);
    for (at, size) in sizes.iter().enumerate() {
        if total + size > segment_bytes {
            candidates.push(start..at);
            (start, total) = (at, 0);
        }
        total += size;
    }
    candidates.push(start..sizes.len());
    while let Some(run) = candidates.pop() {
        let Some(members) = sizes.get(run.clone()).filter(|members| members.len() > 1) else {
            continue;
        };
        let total: u64 = members.iter().sum();
        let Some((place, largest)) = members.iter().enumerate().max_by_key(|(_, size)| **size)
        else {
            continue;
        };
        if total <= TINY_BYTES_MAX.min(segment_bytes / 4)
            || largest * 2 <= total
                && (members.len() >= FILES_MIN || total >= small_bytes(segment_bytes))
        {
            runs.push(run);
        } else {
            candidates.extend([run.start..run.start + place, run.start + place + 1..run.end]);
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_follow_the_live_bytes_and_each_byte_is_copied_a_few_times() {
        const SEGMENT: u64 = 64 << 20;
        for size in [100, 30_000, 300_000, 3_000_000] {
            let (mut small, mut large, mut copied) = (Vec::new(), 0, 0);
            for added in 1..=5000 {
                small.push(size);
                let mut runs = runs(&small, SEGMENT);
                runs.sort_by_key(|run| std::cmp::Reverse(run.start));
                for run in runs {
                    let total = small[run.clone()].iter().sum();
                    copied += if total > TINY_BYTES_MAX { total } else { 0 };
                    small.splice(run, [total]);
                }
                if let Some(last) = small.iter().rposition(|it| *it >= small_bytes(SEGMENT)) {
                    large += small.drain(..=last).count() as u64;
                }
                assert!(
                    large + small.len() as u64 <= 12 + added * size / (1 << 20),
                    "{size} {added} {small:?}"
                );
            }
            assert!(copied <= 4 * 5000 * size, "{size}: {copied}");
        }
    }
}
