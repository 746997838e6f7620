//! The log in redb: one file, one fdatasync for each batch.

use std::io;
use std::path::Path;

use redb::{
    Database, Durability, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition,
};

use super::engine::{Engine, Meta, Op};
use super::error::EngineError;
use super::panics::Origin;
use super::synced::{self, LockedLog};

const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
/// redb's page cache can be small: compaction keeps the log short, and `LogStore` caches the newest
/// entries.
const CACHE_BYTES: usize = 2 << 20;

pub struct RedbEngine {
    /// `None` only during `drop`.
    database: Option<Database>,
    origin: Origin,
}

impl RedbEngine {
    /// Creates the log file, which must not exist yet.
    pub fn create(path: &Path) -> Result<Self, EngineError> {
        let database = database(LockedLog::new(path)?.create()?)?;
        let transaction = begin(&database)?;
        transaction.open_table(LOG)?;
        transaction.open_table(META)?;
        transaction.commit()?;
        Ok(Self { database: Some(database), origin: Origin::file(path) })
    }

    /// Opens an existing log file, and verifies every page's checksum.
    pub fn open(path: &Path) -> Result<Self, EngineError> {
        Self::open_where(path, |_| Ok(()))
    }

    /// Like `open`, with a check. If the page cache may differ from the disk, the file is read and
    /// then replaced by a durable copy. `is_good` checks the data before that replacement.
    pub(super) fn open_where(
        path: &Path,
        is_good: impl FnOnce(&Self) -> Result<(), EngineError>,
    ) -> Result<Self, EngineError> {
        let held = LockedLog::new(path)?;
        if held.is_in_doubt() {
            let bytes = held.bytes()?;
            let seen = Self::from_bytes(&bytes, Origin::doubtful_file(path))
                .and_then(|copy| is_good(&copy));
            seen.map_err(|error| match error {
                EngineError::Corrupt(what) => EngineError::Doubtful(what),
                EngineError::Doubtful(_) | EngineError::Io(_) | EngineError::InUse => error,
            })?;
            held.rewrite(&bytes)?;
        }
        if std::fs::metadata(path)?.len() == 0 {
            return Err(EngineError::Corrupt("the file is empty".to_owned()));
        }
        Self::open_verified(held.open()?, Origin::file(path))
    }

    /// Opens an in-memory copy for inspection: nothing is changed on the disk.
    pub(super) fn open_read_only(path: &Path) -> Result<Self, EngineError> {
        Self::from_bytes(&synced::read_log(path)?, Origin::file(path))
    }

    fn from_bytes(bytes: &[u8], origin: Origin) -> Result<Self, EngineError> {
        if bytes.is_empty() {
            return Err(EngineError::Corrupt("the file is empty".to_owned()));
        }
        Self::open_verified(synced::in_memory(bytes)?, origin)
    }

    fn open_verified(backend: impl StorageBackend, origin: Origin) -> Result<Self, EngineError> {
        let database = origin.enter(|| {
            let mut database = database(backend)?;
            if !database.check_integrity()? {
                return Err(EngineError::Corrupt("a page checksum is wrong".to_owned()));
            }
            Ok(database)
        })?;
        Ok(Self { database: Some(database), origin })
    }

    /// Every use of the database goes through here, so that its panics are reported as damage.
    fn with_database<T>(
        &self,
        call: impl FnOnce(&Database) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        let database = self.database.as_ref().expect("it is there until the engine is dropped");
        self.origin.enter(|| call(database))
    }
}

impl Drop for RedbEngine {
    /// Closing also reads and writes pages, so it can panic on a damaged file.
    fn drop(&mut self) {
        self.origin.enter(|| drop(self.database.take()));
    }
}

impl Engine for RedbEngine {
    fn write(&mut self, batch: &[Op]) -> Result<(), EngineError> {
        self.with_database(|database| {
            let transaction = begin(database)?;
            apply(&transaction, batch)?;
            Ok(transaction.commit()?)
        })
    }

    fn read(&self, from: u64, to: u64) -> Result<Vec<(u64, Vec<u8>)>, EngineError> {
        self.with_database(|database| {
            let log = database.begin_read()?.open_table(LOG)?;
            let mut records = Vec::new();
            for pair in log.range(from..to)? {
                let (index, record) = pair?;
                records.push((index.value(), record.value().to_vec()));
            }
            Ok(records)
        })
    }

    fn bounds(&self) -> Result<Option<(u64, u64)>, EngineError> {
        self.with_database(|database| {
            let log = database.begin_read()?.open_table(LOG)?;
            let first = log.first()?.map(|(index, _)| index.value());
            let last = log.last()?.map(|(index, _)| index.value());
            Ok(first.zip(last))
        })
    }

    fn meta(&self, key: Meta) -> Result<Option<Vec<u8>>, EngineError> {
        self.with_database(|database| {
            let meta = database.begin_read()?.open_table(META)?;
            Ok(meta.get(key.name())?.map(|record| record.value().to_vec()))
        })
    }
}

fn apply(transaction: &redb::WriteTransaction, batch: &[Op]) -> Result<(), EngineError> {
    let mut log = transaction.open_table(LOG)?;
    let mut meta = transaction.open_table(META)?;
    for op in batch {
        match op {
            Op::Append { index, record } => {
                log.insert(index, record.as_slice())?;
            }
            Op::TruncateFrom(from) => log.retain_in(*from.., |_, _| false)?,
            Op::PurgeUpTo(upto) => log.retain_in(..=*upto, |_, _| false)?,
            Op::Put(key, record) => {
                meta.insert(key.name(), record.as_slice())?;
            }
        }
    }
    Ok(())
}

fn database(backend: impl StorageBackend) -> Result<Database, EngineError> {
    Ok(redb::Builder::new().set_cache_size(CACHE_BYTES).create_with_backend(backend)?)
}

fn begin(database: &Database) -> Result<redb::WriteTransaction, EngineError> {
    let mut transaction = database.begin_write()?;
    transaction
        .set_durability(Durability::Immediate)
        .map_err(|error| EngineError::Io(io::Error::other(error)))?;
    Ok(transaction)
}

impl From<redb::Error> for EngineError {
    fn from(error: redb::Error) -> Self {
        #[expect(clippy::wildcard_enum_match_arm, reason = "redb's list of errors is open")]
        match error {
            // An early end of file means that the file was truncated.
            redb::Error::Io(source) if source.kind() == io::ErrorKind::UnexpectedEof => {
                Self::Corrupt(format!("the file is truncated: {source}"))
            }
            // The in-memory backend reports truncation this way.
            redb::Error::Io(source) if source.kind() == io::ErrorKind::InvalidInput => {
                Self::Corrupt(format!("the file is truncated: {source}"))
            }
            redb::Error::Io(source) if source.kind() == io::ErrorKind::InvalidData => {
                Self::Corrupt(source.to_string())
            }
            redb::Error::Io(source) => Self::Io(source),
            redb::Error::DatabaseAlreadyOpen => Self::InUse,
            redb::Error::PreviousIo => {
                Self::Io(io::Error::other("an earlier read or write failed"))
            }
            // All other errors concern the file's content: missing or mistyped tables, checksums
            // and versions.
            error => Self::Corrupt(error.to_string()),
        }
    }
}

macro_rules! through_redb_error {
    ($($kind:ident),*) => {$(
        impl From<redb::$kind> for EngineError {
            fn from(error: redb::$kind) -> Self {
                redb::Error::from(error).into()
            }
        }
    )*};
}

through_redb_error!(CommitError, DatabaseError, StorageError, TableError, TransactionError);
