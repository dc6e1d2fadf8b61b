//! Several archives as one, each below its own directory. All are read in one pass, and their checksums are verified.

use std::io::Read;

use xxhash_rust::xxh3::Xxh3;

use crate::error::{ArchiveError, PackError};
use crate::manifest::{Manifest, Member};
use crate::pack::{Out, Take, archive_bytes};
use crate::tar::{END_LEN, head, padding};
use crate::unpack::Input;
use crate::{MANIFEST, SUMS};

/// Why archives could not be merged.
#[derive(Debug, thiserror::Error)]
pub enum MergeError {
    /// An input is incomplete or damaged.
    #[error(transparent)]
    Read(#[from] ArchiveError),
    /// The output has an invalid name, or its reader is gone.
    #[error(transparent)]
    Write(#[from] PackError),
}

struct Part<'i> {
    prefix: &'i str,
    input: Input<'i>,
    manifest: Manifest,
}

/// A merged archive whose inputs have been read up to their first file.
pub struct Merge<'i> {
    parts: Vec<Part<'i>>,
    texts: &'i [(String, String)],
    manifest: Manifest,
}

impl<'i> Merge<'i> {
    /// Reads the manifest of each input, which comes with the prefix for its names. `texts` are the names and contents of
    /// additional files. The entry index and the time are those of the first input.
    ///
    /// # Errors
    /// An input is not an archive, or a resulting name is not that of a data directory file.
    pub fn new<R: Read>(
        inputs: &'i mut [(String, R)],
        texts: &'i [(String, String)],
    ) -> Result<Self, MergeError> {
        let added = texts.iter().map(|(name, text)| (name.clone(), text.len() as u64));
        let mut members: Vec<_> =
            added.map(|(name, len)| Member { name, len, sum: None }).collect();
        let mut parts = Vec::new();
        for (prefix, input) in inputs {
            let mut input = Input::new(input);
            let manifest = Manifest::decode(&input.list(MANIFEST)?)?;
            members.extend(manifest.members.iter().map(|member| Member {
                name: format!("{prefix}{}", member.name),
                ..member.clone()
            }));
            parts.push(Part { prefix, input, manifest });
        }
        let first = parts.first().map(|part| (part.manifest.index, part.manifest.taken_at_us));
        let (index, taken_at_us) = first.unwrap_or_default();
        Ok(Self { parts, texts, manifest: Manifest::new(index, taken_at_us, members)? })
    }

    /// Bytes of the merged archive.
    pub fn bytes(&self) -> u64 {
        archive_bytes(&self.manifest)
    }

    /// Writes the merged archive. Its checksums come last, and only if every input matched its own.
    ///
    /// # Errors
    /// An input is incomplete or damaged, or `take` wants no more.
    pub fn write(mut self, take: Take<'_>) -> Result<(), MergeError> {
        let time_s = u64::try_from(self.manifest.taken_at_us / 1_000_000).unwrap_or(0);
        let mut out = Out::new(take);
        out.text(MANIFEST, &self.manifest.encode(), time_s)?;
        for member in &mut self.manifest.members {
            out.put(&head(&member.name, member.len, time_s))?;
            let mut hash = Xxh3::new();
            if let Some((_, text)) = self.texts.iter().find(|(name, _)| *name == member.name) {
                hash.update(text.as_bytes());
                out.put(text.as_bytes())?;
            } else {
                let owners = self.parts.iter_mut().filter(|it| member.name.starts_with(it.prefix));
                let part = owners.max_by_key(|part| part.prefix.len());
                part.ok_or(ArchiveError::Lists)?.copy(member, &mut hash, &mut out)?;
            }
            member.sum = Some(hash.digest());
            out.zeros(padding(member.len))?;
        }
        for part in &mut self.parts {
            if Manifest::decode(&part.input.list(SUMS)?)? != part.manifest {
                return Err(ArchiveError::Lists.into());
            }
            part.input.end()?;
        }
        out.text(SUMS, &self.manifest.encode(), time_s)?;
        out.zeros(usize::try_from(END_LEN).unwrap_or(0))?;
        Ok(out.flush()?)
    }
}

impl Part<'_> {
    /// Copies this input's next file, and notes its checksum in the input's manifest.
    fn copy(
        &mut self,
        member: &Member,
        hash: &mut Xxh3,
        out: &mut Out<'_>,
    ) -> Result<(), MergeError> {
        let name = member.name.strip_prefix(self.prefix).unwrap_or_default();
        if self.input.head(name)?.len != member.len {
            return Err(ArchiveError::Lists.into());
        }
        let mut left = member.len;
        while left > 0 {
            let piece = self.input.take(usize::try_from(left).unwrap_or(usize::MAX), name)?;
            hash.update(piece);
            out.put(piece)?;
            left -= piece.len() as u64;
        }
        self.input.skip(padding(member.len), name)?;
        let own = &mut self.manifest.members;
        let at = own.binary_search_by(|own| own.name.as_str().cmp(name)).ok();
        at.and_then(|at| own.get_mut(at)).ok_or(ArchiveError::Lists)?.sum = Some(hash.digest());
        Ok(())
    }
}
