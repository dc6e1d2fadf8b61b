//! One redb file with one table: encoded rows by step and first minute.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use queen_io::pinned_path;
use redb::{Database, Error, ReadOnlyTable, ReadableDatabase, TableDefinition};

use crate::verified_file::VerifiedFile;

/// The minutes that a row covers, and the first of them since 1970.
pub(crate) type Key = (u32, u32);
pub(crate) type Value = &'static [u8];
pub(crate) type Table<'a> = redb::Table<'a, Key, Value>;
/// Copies the rows of a file in the first release's format, and returns whether it was undamaged.
type Import = fn(&File, &mut Table<'_>) -> Result<bool, Error>;

const ROWS: TableDefinition<'_, Key, Value> = TableDefinition::new("rows-v1");
const MAGIC: [u8; 9] = *b"redb\x1a\x0a\xa9\x0d\x0a";
const CACHE_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub(crate) struct Store {
    path: PathBuf,
    import: Import,
    /// `None` after an error, such as a full disk: redb must then be opened again.
    database: Mutex<Option<Database>>,
}

impl Store {
    pub(crate) fn open(path: &Path, import: Import) -> io::Result<Self> {
        drop(open_file(path)?);
        let store = Self { path: path.to_owned(), import, database: Mutex::new(None) };
        if let Err(error) = store.read(|_| Ok(())) {
            tracing::warn!("cannot open {} now, and will retry: {error}", path.display());
        }
        Ok(store)
    }

    pub(crate) fn read<T>(
        &self,
        read: impl FnOnce(&ReadOnlyTable<Key, Value>) -> Result<T, Error>,
    ) -> io::Result<T> {
        self.with(|database| read(&database.begin_read()?.open_table(ROWS)?))
    }

    pub(crate) fn write(
        &self,
        change: impl FnOnce(&mut Table<'_>) -> Result<(), Error>,
    ) -> io::Result<()> {
        self.with(|database| commit(database, change))
    }

    fn with<T>(&self, work: impl FnOnce(&Database) -> Result<T, Error>) -> io::Result<T> {
        let mut slot = self.database.lock();
        let path = pinned_path(&self.path)?;
        if slot.take_if(|_| matches!(path.try_exists(), Ok(false))).is_some() {
            tracing::warn!("{} was deleted and starts empty", self.path.display());
        }
        let database = slot.take().map_or_else(|| self.load(), Ok).map_err(io::Error::other)?;
        let done = work(&database).map_err(io::Error::other)?;
        *slot = Some(database);
        Ok(done)
    }

    fn load(&self) -> Result<Database, Error> {
        let (file, mut magic) = (open_file(&self.path)?, [0; MAGIC.len()]);
        file.read_at(&mut magic, 0)?;
        if magic != MAGIC {
            return self.replace(|table| {
                let is_whole = (self.import)(&file, table)?;
                let (rows, path) = (redb::ReadableTableMetadata::len(table)?, self.path.display());
                if !is_whole {
                    tracing::warn!(rows, "{path} is damaged: keeping its valid rows");
                } else if rows > 0 {
                    tracing::info!(rows, "converting {path} from an earlier release");
                }
                Ok(())
            });
        }
        let opened = open_database(file).and_then(|database| {
            database.begin_read()?.open_table(ROWS)?;
            Ok(database)
        });
        match opened {
            Err(error) if is_damage(&error) => {
                tracing::warn!("{} is damaged and starts empty: {error}", self.path.display());
                self.replace(|_| Ok(()))
            }
            opened => opened,
        }
    }

    /// Builds a new file and renames it when it is durable, so that an interrupted migration loses nothing.
    fn replace(
        &self,
        fill: impl FnOnce(&mut Table<'_>) -> Result<(), Error>,
    ) -> Result<Database, Error> {
        let temporary = self.path.with_added_extension("tmp");
        let file = open_file(&temporary)?;
        file.set_len(0)?;
        let database = open_database(file)?;
        commit(&database, fill)?;
        let path = pinned_path(&self.path)?;
        fs::rename(pinned_path(&temporary)?, &path)?;
        File::open(path.with_file_name("."))?.sync_all()?;
        Ok(database)
    }
}

/// A failure of the system, such as a full disk, is no reason to discard a file.
fn is_damage(error: &Error) -> bool {
    match error {
        Error::Io(error) => {
            matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof)
        }
        Error::PreviousIo => false,
        _ => true,
    }
}

fn commit(
    database: &Database,
    change: impl FnOnce(&mut Table<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    let transaction = database.begin_write()?;
    change(&mut transaction.open_table(ROWS)?)?;
    Ok(transaction.commit()?)
}

fn open_database(file: File) -> Result<Database, Error> {
    Ok(Database::builder()
        .set_cache_size(CACHE_BYTES)
        .set_check_integrity_on_open(true)
        .create_with_backend(VerifiedFile::new(file))?)
}

fn open_file(path: &Path) -> io::Result<File> {
    let path = pinned_path(path)?;
    // As everywhere in the data directory, nothing is written through a link.
    if path.symlink_metadata().is_ok_and(|entry| !entry.is_file()) {
        return Err(io::Error::new(
            ErrorKind::InvalidInput,
            "it is a symbolic link, or not a regular file",
        ));
    }
    File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)
}

#[cfg(test)]
mod tests {
    use redb::ReadableTable;

    use super::*;
    use crate::legacy::{import_node, import_queues};

    fn open(path: &Path) -> Store {
        Store::open(path, |_, _| Ok(true)).unwrap()
    }

    fn fill(store: &Store, rows: u32) {
        store
            .write(|table| {
                Ok((0..rows)
                    .try_for_each(|minute| table.insert((1, minute), &[7; 500][..]).map(drop))?)
            })
            .unwrap();
    }

    fn count(store: &Store) -> io::Result<usize> {
        store.read(|table| {
            table.iter()?.try_fold(0, |count, row| {
                assert_eq!(row?.1.value(), [7; 500]);
                Ok(count + 1)
            })
        })
    }

    #[test]
    fn damage_at_rest_loses_at_most_the_history() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("local.db");
        let store = open(&path);
        fill(&store, 20);
        let crashed = fs::read(&path).unwrap();
        drop(store);
        for good in [fs::read(&path).unwrap(), crashed] {
            let places = (0..good.len())
                .filter(|at| *at < 32 || good[*at] != 0 && (*at < 320 || at % 4096 < 8));
            let flipped = places.map(|at| {
                let mut bad = good.clone();
                bad[at] ^= 0x55;
                bad
            });
            for bad in
                flipped.chain([9, 100, 4096, 9000, good.len() - 1].map(|len| good[..len].to_vec()))
            {
                fs::write(&path, bad).unwrap();
                let store = open(&path);
                assert!([0, 20].contains(&count(&store).unwrap()));
                fill(&store, 1);
            }
        }
    }

    #[test]
    fn damage_to_an_open_file_is_an_error_and_then_heals() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("local.db");
        let store = open(&path);
        fill(&store, 5000);
        let garbage = vec![0xee; fs::read(&path).unwrap().len() - 4096];
        open_file(&path).unwrap().write_all_at(&garbage, 4096).unwrap();
        assert!(count(&store).is_err());
        fill(&store, 3);
        assert_eq!(count(&store).unwrap(), 3);
    }

    #[test]
    fn a_deleted_file_is_created_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("local.db");
        let store = open(&path);
        fs::remove_file(&path).unwrap();
        fill(&store, 3);
        drop(store);
        assert_eq!(count(&open(&path)).unwrap(), 3);
    }

    #[test]
    fn an_import_tells_unused_space_from_damage() {
        let dir = tempfile::tempdir().unwrap();
        let (store, old) = (open(&dir.path().join("local.db")), dir.path().join("old"));
        for (bytes, expected) in [
            (&[][..], (true, true)),
            (&[0; 512], (true, false)),
            (&[1; 512], (false, false)),
            (&[1; 9], (false, false)),
        ] {
            fs::write(&old, bytes).unwrap();
            store
                .write(|table| {
                    assert_eq!(
                        (
                            import_node(&File::open(&old)?, table)?,
                            import_queues(&File::open(&old)?, table)?
                        ),
                        expected
                    );
                    Ok(())
                })
                .unwrap();
        }
    }

    #[test]
    fn a_failed_migration_keeps_the_old_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("local.db");
        fs::write(&path, "old").unwrap();
        let full =
            Store::open(&path, |_, _| Err(Error::Io(ErrorKind::StorageFull.into()))).unwrap();
        assert!(count(&full).is_err());
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(count(&open(&path)).unwrap(), 0);
    }
}
