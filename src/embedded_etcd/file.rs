//! The store's file: a redb database with the changes, the leases and a few numbers. All disk access is in
//! this module.
//!
//! Each commit is one redb transaction with `Durability::Immediate`: one sync, and the data is on disk when
//! the commit returns. redb's one-phase commit, in which checksums identify the complete commit slot after a
//! crash, is sufficient because only this process writes the file. Opening the file verifies all of it; the
//! bounded history keeps that short. Without `fsync` a commit only reaches the page cache: it survives the
//! end of the process, but not a crash of the machine.

use std::io::ErrorKind;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ketcd_base::types::random;
use redb::{
    Builder, CompactionMode, Database, ReadableDatabase, ReadableTable, StorageError, TableDefinition,
};

use super::backend::Backend;
use super::mvcc::Revision;
use super::record::{self, Record};

/// Changes by revision and position in it, encoded by [`record::encode`].
const CHANGES: TableDefinition<'_, (u64, u32), &[u8]> = TableDefinition::new("changes");
/// Granted seconds by lease.
const LEASES: TableDefinition<'_, i64, i64> = TableDefinition::new("leases");
const NUMBERS: TableDefinition<'_, &str, i64> = TableDefinition::new("numbers");

const FORMAT: &str = "format";
const CLUSTER_ID: &str = "cluster_id";
const MEMBER_ID: &str = "member_id";
const COMPACTED: &str = "compacted";
/// The only format so far.
const FORMAT_VERSION: i64 = 1;
/// redb's page cache. Small, since the state is in memory: it only has to hold the pages of a commit.
const CACHE_BYTES: usize = 2 << 20;

/// Random ids, generated once per store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// Id of the store.
    pub cluster_id: u64,
    /// Id of its only member.
    pub member_id: u64,
}

impl Identity {
    /// Ids for a new store.
    pub fn random() -> Self {
        let id = || random::below(u64::MAX >> 1) + 1;
        Self { cluster_id: id(), member_id: id() }
    }
}

/// Why the file could not be opened, read or written.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// Another process has it open.
    #[error("{path} is in use by another process")]
    InUse { path: PathBuf },
    /// A newer version of the program wrote it.
    #[error("{path} has format {found}; this version reads format {FORMAT_VERSION}")]
    UnknownFormat {
        path: PathBuf,
        /// The format version in the file.
        found: i64,
    },
    /// Its checksums or its contents are wrong.
    #[error(
        "{path} is damaged: {cause}. Move it away, and restore it from the copy in the broker's first log \
         directory: ketcd meta restore {data} --data {data} --yes",
        data = path.parent().unwrap_or(path).display()
    )]
    Damaged { path: PathBuf, cause: String },
    /// An error of redb or the operating system.
    #[error("{path}")]
    Database { path: PathBuf, source: Box<redb::Error> },
}

/// The open file.
pub struct File {
    database: Database,
    backend: Backend,
    path: PathBuf,
}

impl File {
    /// Opens or creates the file. Its directory must exist.
    /// # Cost
    /// Creating costs a few writes and syncs. Opening reads the whole file.
    pub fn open(path: &Path, fsync: bool) -> Result<(Self, Identity), FileError> {
        Self::open_backend(path, Backend::open(path, fsync).map_err(|error| cannot_open(path, error))?)
    }

    fn open_backend(path: &Path, backend: Backend) -> Result<(Self, Identity), FileError> {
        // redb reads some pages before it verifies them, and panics if they are damaged.
        let opened = catch_unwind(AssertUnwindSafe(|| open_and_verify(&backend)));
        let opened = opened.map_err(|_| damaged(path, "its pages cannot be read"))?;
        let database = opened.map_err(|error| cannot_open(path, error))?;
        let file = Self { database, backend, path: path.to_owned() };
        let identity = match file.read_identity() {
            Ok(Some((FORMAT_VERSION, identity))) => identity,
            Ok(Some((found, _))) => return Err(FileError::UnknownFormat { path: file.path, found }),
            Ok(None) => file.initialize().map_err(|source| file.error(source))?,
            Err(source) => return Err(file.error(source)),
        };
        Ok((file, identity))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether a sync failed, after which this process must not use the file any more.
    pub fn sync_failed(&self) -> bool {
        self.backend.sync_failed()
    }

    /// Injects faults, for tests.
    #[cfg(test)]
    pub fn fault(&self) -> &super::tests::Fault {
        self.backend.fault()
    }

    pub fn size_bytes(&self) -> u64 {
        self.backend.size_bytes()
    }

    fn error(&self, source: redb::Error) -> FileError {
        FileError::Database { path: self.path.clone(), source: Box::new(source) }
    }

    fn read_identity(&self) -> Result<Option<(i64, Identity)>, redb::Error> {
        let read = self.database.begin_read()?;
        let numbers = match read.open_table(NUMBERS) {
            Ok(numbers) => numbers,
            Err(redb::TableError::TableDoesNotExist(_)) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let number = |name| Ok::<_, redb::Error>(numbers.get(name)?.map_or(0, |number| number.value()));
        let identity = Identity {
            cluster_id: number(CLUSTER_ID)?.cast_unsigned(),
            member_id: number(MEMBER_ID)?.cast_unsigned(),
        };
        Ok(Some((number(FORMAT)?, identity)))
    }

    fn initialize(&self) -> Result<Identity, redb::Error> {
        let identity = Identity::random();
        let write = self.database.begin_write()?;
        {
            let mut numbers = write.open_table(NUMBERS)?;
            numbers.insert(FORMAT, FORMAT_VERSION)?;
            numbers.insert(CLUSTER_ID, identity.cluster_id.cast_signed())?;
            numbers.insert(MEMBER_ID, identity.member_id.cast_signed())?;
            write.open_table(CHANGES)?;
            write.open_table(LEASES)?;
        }
        write.commit()?;
        Ok(identity)
    }

    /// Reads all records in replay order: the compaction, the leases, the changes.
    pub fn load(&self, mut replay: impl FnMut(Record)) -> Result<(), FileError> {
        match self.read_records(&mut replay).map_err(|source| self.error(source))? {
            Some(revision) => Err(damaged(&self.path, &format!("revision {revision} cannot be decoded"))),
            None => Ok(()),
        }
    }

    /// Returns the revision of a change that cannot be decoded.
    fn read_records(&self, replay: &mut impl FnMut(Record)) -> Result<Option<u64>, redb::Error> {
        let read = self.database.begin_read()?;
        if let Some(revision) = read.open_table(NUMBERS)?.get(COMPACTED)? {
            replay(Record::Compacted { revision: revision.value(), dropped: Vec::new() });
        }
        for entry in read.open_table(LEASES)?.iter()? {
            let (id, ttl) = entry?;
            replay(Record::Granted { id: id.value(), ttl: ttl.value() });
        }
        for entry in read.open_table(CHANGES)?.iter()? {
            let (key, bytes) = entry?;
            let (revision, sub) = key.value();
            let version = i64::try_from(revision)
                .ok()
                .and_then(|main| record::decode(Revision { main, sub }, bytes.value()));
            match version {
                Some(version) => replay(Record::Changed(Arc::new(version))),
                None => return Ok(Some(revision)),
            }
        }
        Ok(None)
    }

    /// Writes records in one commit. They are on disk when this returns.
    pub fn commit(&self, records: &[Record]) -> Result<(), FileError> {
        self.write(records).map_err(|source| self.error(source))
    }

    fn write(&self, records: &[Record]) -> Result<(), redb::Error> {
        let write = self.database.begin_write()?;
        {
            let mut changes = write.open_table(CHANGES)?;
            let mut leases = write.open_table(LEASES)?;
            for record in records {
                match record {
                    Record::Changed(version) => {
                        changes.insert(key_of(version.at), record::encode(version).as_slice())?;
                    }
                    Record::Granted { id, ttl } => {
                        leases.insert(id, ttl)?;
                    }
                    Record::Revoked { id } => {
                        leases.remove(id)?;
                    }
                    Record::Compacted { revision, dropped } => {
                        for at in dropped {
                            changes.remove(key_of(*at))?;
                        }
                        write.open_table(NUMBERS)?.insert(COMPACTED, revision)?;
                    }
                }
            }
        }
        write.commit()?;
        Ok(())
    }

    /// Returns unused space of the file to the system.
    pub fn defragment(&mut self) -> Result<(), FileError> {
        self.database.compact(CompactionMode::Balanced).map(drop).map_err(|error| self.error(error.into()))
    }
}

/// redb itself verifies its checksums only after a crash.
fn open_and_verify(backend: &Backend) -> Result<Database, redb::DatabaseError> {
    let is_new = backend.size_bytes() == 0;
    let mut database = Builder::new().set_cache_size(CACHE_BYTES).create_with_backend(backend.clone())?;
    if !is_new {
        database.check_integrity()?;
    }
    Ok(database)
}

fn damaged(path: &Path, cause: &str) -> FileError {
    FileError::Damaged { path: path.to_owned(), cause: cause.to_owned() }
}

fn cannot_open(path: &Path, error: redb::DatabaseError) -> FileError {
    match error {
        redb::DatabaseError::DatabaseAlreadyOpen => FileError::InUse { path: path.to_owned() },
        redb::DatabaseError::Storage(StorageError::Corrupted(cause)) => damaged(path, &cause),
        redb::DatabaseError::Storage(StorageError::Io(error))
            if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) =>
        {
            damaged(path, &error.to_string())
        }
        // No version of ketcd has written an older format.
        redb::DatabaseError::UpgradeRequired(_) => damaged(path, "its header is wrong"),
        other => FileError::Database { path: path.to_owned(), source: Box::new(other.into()) },
    }
}

fn key_of(at: Revision) -> (u64, u32) {
    (at.main.unsigned_abs(), at.sub)
}

#[cfg(test)]
mod tests {

    use super::*;

    /// Number of commits in these tests.
    const COMMITS: i64 = 4;

    /// Creates a store, grants a lease in each of some commits, defragments and closes the file, unless the
    /// process is killed after some writes. Returns the number of successful commits, and whether the process
    /// was killed.
    fn run(path: &Path, writes: usize) -> (usize, bool) {
        let backend = Backend::open(path, false).unwrap();
        backend.fault().kill_after(writes);
        let mut committed = 0;
        if let Ok((mut file, _)) = File::open_backend(path, backend.clone()) {
            let commit = |id: &i64| file.commit(&[Record::Granted { id: *id, ttl: 9 }]).is_ok();
            committed = (0..COMMITS).take_while(commit).count();
            let _ = file.defragment();
        }
        (committed, backend.fault().has_failed_writes())
    }

    fn leases(path: &Path) -> usize {
        let (file, _) = File::open(path, false).unwrap();
        let mut leases = 0;
        file.load(|_| leases += 1).unwrap();
        leases
    }

    #[test]
    fn file_opens_after_a_kill_at_any_write() {
        let folder = support::directory();
        for writes in 0.. {
            let path = folder.path().join(writes.to_string());
            let (committed, killed) = run(&path, writes);
            let found = leases(&path);
            assert!((committed..=committed + 1).contains(&found), "{writes}: {committed}, {found}");
            if !killed {
                break;
            }
        }
    }

    #[test]
    fn flipped_bit_or_cut_after_a_clean_close_changes_nothing_or_names_the_restore() {
        let folder = support::directory_in_memory();
        let path = folder.path().join("store");
        run(&path, 1_000_000);
        let intact = std::fs::read(&path).unwrap();

        let used = (0..intact.len()).filter(|at| ![0, 0xff].contains(&intact[*at]));
        let flipped = used.step_by(7).map(|at| {
            let mut bytes = intact.clone();
            bytes[at] ^= 1 << (at % 8);
            bytes
        });
        for (case, bytes) in
            flipped.chain([100, intact.len() / 2].map(|end| intact[..end].to_vec())).enumerate()
        {
            std::fs::write(&path, bytes).unwrap();
            let mut leases = Vec::new();
            let collect = |record| {
                if let Record::Granted { id, ttl } = record {
                    leases.push((id, ttl));
                }
            };
            match File::open(&path, false).and_then(|(file, _)| file.load(collect)) {
                Ok(()) => assert_eq!(leases, [(0, 9), (1, 9), (2, 9), (3, 9)], "case {case}"),
                Err(error) => assert!(error.to_string().contains("meta restore"), "case {case}: {error:?}"),
            }
        }
    }

    #[test]
    fn only_a_file_without_any_data_is_created_again() {
        let folder = support::directory();
        let path = folder.path().join("store");
        run(&path, 1_000_000);
        let mut damaged = std::fs::read(&path).unwrap();
        damaged[..4096].fill(0);
        std::fs::write(&path, &damaged).unwrap();
        assert!(matches!(File::open(&path, false), Err(FileError::Damaged { .. })));
        assert_eq!(std::fs::read(&path).unwrap(), damaged, "it is unchanged");
    }
}
