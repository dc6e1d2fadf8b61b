//! `queen export`: writes the pages of a node or of a backup.

use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use queen_model::Partitions;
use queen_transfer::End;

use super::Scope;
use crate::backup::said;
use crate::failure::Failure;
use crate::interrupt::OnSignal;
use crate::node::{Call, Connection, Node};
use crate::scope::ScopeArgs;
use crate::watch::watched;
use crate::{counted, note, retry};

/// How a node begins the line of a timer. The last line does not count those.
const TIMER_LINE: &[u8] = br#"{"type":"timer""#;

/// The arguments of `queen export`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen export orders --key acme --to acme.jsonl
  queen export orders --partition customer-42 --to customer-42.jsonl
  queen export orders --all --backup queen.tar | queen import - --yes

Payloads are written in plain text. To read an encrypted backup, set QUEEN_ENCRYPTION_KEY.")]
pub struct Export {
    #[command(flatten)]
    scope: Scope,
    /// Write this new file. The default, or `-`, is standard output.
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Read a backup instead of a node: a file, a directory, or `-` for standard input. It is unpacked below TMPDIR.
    #[arg(long, value_name = "FILE.tar|DIR|-")]
    backup: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

impl Export {
    /// The backup to read, if any, and the tenant.
    pub fn backup(&self) -> Option<(&Path, Option<&str>)> {
        Some((self.backup.as_deref()?, self.connection.tenant()))
    }

    /// The queue and its partitions. A key counts as one partition until [`Export::resolve`] has the queue's separator.
    pub fn scope(&self) -> (&str, Partitions) {
        let ScopeArgs { key, partition, prefix } = &self.scope.partitions;
        (
            &self.scope.queue,
            Partitions::of_stored(partition.clone().or_else(|| key.clone()), prefix.clone()),
        )
    }

    /// The partitions, in a queue with this separator.
    pub fn resolve(&self, separator: Option<&str>) -> Result<Partitions, Failure> {
        match &self.scope.partitions.key {
            Some(key) => Partitions::of_key(key, separator).map_err(Failure::said),
            None => Ok(self.scope().1),
        }
    }

    /// Exports from a running node.
    pub fn run(&self) -> Result<(), Failure> {
        let node = Node::for_tenant_routes(&self.connection)?;
        self.scope.partitions.require_key_support(&node)?;
        if self.scope.partitions.key.is_some() {
            super::keyless::warn(&node, &self.scope.queue, "export")?;
        }
        self.write(|cursor| {
            let call = Call::post(&["api", "v1", "export"], &self.scope.body("cursor", cursor))?
                .repeatable();
            Ok(retry::patiently(|| node.call(&call))?.into_body())
        })
    }

    /// Writes the pages that `read` returns for each cursor. A file is created only once the first page is there.
    pub fn write(
        &self,
        mut read: impl FnMut(Option<String>) -> Result<Vec<u8>, Failure> + Send,
    ) -> Result<(), Failure> {
        let written = AtomicU64::new(0);
        let to = self.to.as_ref().filter(|path| *path != Path::new("-"));
        let failed = |error: io::Error| {
            to.map_or_else(
                || Failure::of_output(&error),
                |path| Failure::said(format!("cannot write {}: {error}", path.display())),
            )
        };
        let work = || -> Result<(End, u64), Failure> {
            let (mut page, mut timers) = (read(None)?, 0);
            let create = |path: &PathBuf| {
                let mut options = std::fs::File::options();
                options.write(true).create_new(true).mode(0o600);
                OnSignal::remove(|| {
                    Ok((path.clone(), options.open(path).map_err(said(path, "cannot be created"))?))
                })
            };
            let (_on_signal, mut file) = to.map(create).transpose()?.unzip();
            loop {
                let last = page
                    .trim_ascii_end()
                    .iter()
                    .rposition(|byte| *byte == b'\n')
                    .map_or(0, |at| at + 1);
                let end: End = serde_json::from_slice(page.get(last..).unwrap_or_default())
                    .map_err(|error| {
                        Failure::said(format!("a page of the export is incomplete: {error}"))
                    })?;
                page.truncate(if end.cursor.is_some() { last } else { page.len() });
                file.as_mut()
                    .map_or_else(|| io::stdout().write_all(&page), |file| file.write_all(&page))
                    .map_err(failed)?;
                let lines = page.split(|byte| *byte == b'\n');
                timers += lines.filter(|line| line.starts_with(TIMER_LINE)).count() as u64;
                written.store(end.messages, Ordering::Relaxed);
                if end.cursor.is_none() {
                    return file
                        .map_or_else(|| io::stdout().flush(), |file| file.sync_all())
                        .map(|()| (end, timers))
                        .map_err(failed);
                }
                page = read(end.cursor)?;
            }
        };
        let (end, timers) = watched(
            |elapsed| {
                format!(
                    "{} s: exported {}",
                    elapsed.as_secs(),
                    counted(written.load(Ordering::Relaxed), "message")
                )
            },
            work,
        )?;
        let timers = (timers > 0).then(|| format!(", and also {}", counted(timers, "timer")));
        note(&format!(
            "exported {} and {}{}",
            counted(end.messages, "message"),
            counted(end.dead_letters, "dead letter"),
            timers.unwrap_or_default()
        ));
        Ok(())
    }
}
