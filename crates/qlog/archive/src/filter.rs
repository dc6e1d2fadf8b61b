//! Copying an archive without some of its files.

use std::io::Read;

use crate::error::ArchiveError;
use crate::manifest::{Manifest, Member};
use crate::progress::Progress;
use crate::tar::{BLOCK, head, padding};
use crate::unpack::{Sink, read_archive};
use crate::{MANIFEST, SUMS};

/// Receives the bytes of an archive in order, with the name of the file that they belong to. Headers, padding and
/// manifests have no name.
pub type Output<'a> = &'a mut dyn FnMut(Option<&str>, &[u8]) -> std::io::Result<()>;

/// Verifies an archive and writes one that holds only the files that `keep` accepts, with their original checksums.
///
/// # Errors
/// As [`read_archive`]. An error of `output` is returned as [`ArchiveError::Read`].
pub fn filter_archive(
    input: &mut dyn Read,
    keep: fn(&str) -> bool,
    output: Output<'_>,
) -> Result<(), ArchiveError> {
    let mut filter = Filter { keep, output, file: None, padding: 0 };
    read_archive(input, &mut filter, &Progress::new()).map(drop)
}

struct Filter<'a> {
    keep: fn(&str) -> bool,
    output: Output<'a>,
    /// The current file, if it is kept.
    file: Option<String>,
    /// Zeros to write before the next header.
    padding: usize,
}

impl Filter<'_> {
    fn write(&mut self, bytes: &[u8]) -> Result<(), ArchiveError> {
        (self.output)(None, bytes).map_err(ArchiveError::Read)
    }

    fn header(&mut self, name: &str, len: u64) -> Result<(), ArchiveError> {
        self.write(&vec![0; self.padding])?;
        self.padding = padding(len);
        self.write(&head(name, len, 0))
    }

    fn manifest(&mut self, name: &str, manifest: &Manifest) -> Result<(), ArchiveError> {
        let mut kept = manifest.clone();
        kept.members.retain(|member| (self.keep)(&member.name));
        let text = kept.encode();
        self.header(name, text.len() as u64)?;
        self.write(text.as_bytes())
    }
}

impl Sink for Filter<'_> {
    fn begin(&mut self, manifest: &Manifest) -> Result<(), ArchiveError> {
        self.manifest(MANIFEST, manifest)
    }

    fn file(&mut self, member: &Member) -> Result<(), ArchiveError> {
        self.file = (self.keep)(&member.name).then(|| member.name.clone());
        if self.file.is_some() { self.header(&member.name, member.len) } else { Ok(()) }
    }

    fn bytes(&mut self, _: u64, bytes: &[u8]) -> Result<(), ArchiveError> {
        let Some(name) = &self.file else { return Ok(()) };
        (self.output)(Some(name), bytes).map_err(ArchiveError::Read)
    }

    fn end(&mut self, sums: &Manifest) -> Result<(), ArchiveError> {
        self.manifest(SUMS, sums)?;
        self.write(&vec![0; self.padding + 2 * BLOCK])
    }
}
