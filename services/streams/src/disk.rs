//! Local state on disk; the only user of `fjall`.
//!
//! ```text
//! <state directory>/<application id>/
//!   instance        the instance id; locked while the instance runs
//!   thread-0/       one database per worker, with a keyspace per store and partition
//! ```
//!
//! A checkpoint is ingested as one sorted run together with its changelog offsets, so it is atomic
//! and bypasses the journal and the memtables: opening replays nothing, and memory is only the
//! block cache. Everything here can be rebuilt from the changelogs.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fjall::compaction::Leveled;
use fjall::config::{PartitioningPolicy, PinningPolicy};
use fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions, PersistMode};
use ottla_client::task::panic_text;
use ottla_runtime::{blocking, new_id};
use ottla_streams_core::store::{Backend, ByteView, Pair, Write};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, OwnedMutexGuard};
use xxhash_rust::xxh3::xxh3_128;

use crate::StreamsError;
use crate::error::Failure;

/// The key of a store's name and `Mark`, which sorts before all of its entries.
const MARK: &[u8] = &[0];

/// Checkpoints wait for compaction while a store has this many sorted runs at level 0.
const MAX_RUNS: usize = 16;

/// The size of a table file. Level 1 holds four, and is rewritten after every four checkpoints, so
/// it must not be much larger than they are.
const TABLE_BYTES: u64 = 16 << 20;

/// `ENFILE` and `EMFILE`, which have no `ErrorKind`.
const OUT_OF_DESCRIPTORS: [i32; 2] = [23, 24];

fn unusable(path: &Path, error: impl std::fmt::Display) -> StreamsError {
    StreamsError::State(format!("cannot use the state directory {}: {error}", path.display()))
}

/// The locked state directory of an instance.
pub(crate) struct StateDir {
    pub(crate) instance: String,
    path: PathBuf,
    /// For each worker, held while any handle of its database exists.
    in_use: Vec<Arc<Mutex<()>>>,
    lock: File,
}

impl StateDir {
    pub(crate) async fn lock(path: PathBuf, threads: usize) -> Result<Arc<Self>, StreamsError> {
        let (owned, id) = (path.clone(), new_id().simple().to_string());
        let locked = blocking(move || Self::lock_now(owned, threads, id)).await;
        locked.map_err(io::Error::other).flatten().map(Arc::new).map_err(|it| unusable(&path, it))
    }

    fn lock_now(path: PathBuf, threads: usize, new_id: String) -> io::Result<Self> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
        let name = path.join("instance");
        let lock =
            File::options().read(true).write(true).create(true).truncate(false).open(name)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::other(
                "another instance has locked it; stop that one, or give each its own state_dir",
            ),
            TryLockError::Error(error) => error,
        })?;
        let mut stored = [0; 32];
        let is_valid =
            (&lock).read_exact(&mut stored).is_ok() && stored.iter().all(u8::is_ascii_hexdigit);
        let instance =
            if is_valid { String::from_utf8_lossy(&stored).into_owned() } else { new_id };
        lock.write_all_at(instance.as_bytes(), 0)?;
        let directory =
            Self { instance, path, in_use: (0..threads).map(|_| Arc::default()).collect(), lock };
        let unused = (threads..).map(|worker| directory.database(worker));
        unused.take_while(|it| it.exists()).try_for_each(fs::remove_dir_all)?;
        Ok(directory)
    }

    fn database(&self, worker: usize) -> PathBuf {
        self.path.join(format!("thread-{worker}"))
    }

    /// Waits until a worker's database is closed.
    pub(crate) async fn closed(&self, worker: usize) -> OwnedMutexGuard<()> {
        self.in_use[worker].clone().lock_owned().await
    }

    /// Deletes a worker's database.
    pub(crate) async fn wipe(&self, worker: usize) -> Result<(), StreamsError> {
        let (_closed, path) = (self.closed(worker).await, self.database(worker));
        let remove = move || if path.exists() { fs::remove_dir_all(path) } else { Ok(()) };
        let removed = blocking(remove).await;
        removed.map_err(io::Error::other).flatten().map_err(|it| unusable(&self.path, it))
    }

    pub(crate) async fn open(
        &self,
        worker: usize,
        cache_bytes: usize,
    ) -> Result<Arc<Disk>, Failure> {
        let (in_use, path) = (self.closed(worker).await, self.database(worker));
        let files = (256 / self.in_use.len()).max(16);
        work(&self.path, move || {
            verify_manifests(&path)?;
            let builder = Database::builder(&path).cache_size(cache_bytes as u64);
            let database = builder.worker_threads(1).max_cached_files(Some(files)).open()?;
            Ok(Arc::new(Disk { database, path, _in_use: in_use }))
        })
        .await
    }
}

impl Drop for StateDir {
    fn drop(&mut self) {
        // Closing is not enough while a child that is being spawned shares the descriptor.
        _ = self.lock.unlock();
    }
}

/// Verifies each keyspace's list of tables. fjall writes its checksum but never reads it, and a
/// flipped bit in the list can hide a table or let old rows outrank new ones.
fn verify_manifests(database: &Path) -> io::Result<()> {
    for keyspace in database.join("keyspaces").read_dir().into_iter().flatten() {
        let keyspace = keyspace?.path();
        // fjall discards a keyspace without this file.
        if !keyspace.join("current").exists() {
            continue;
        }
        let (mut version, mut checksum) = ([0; 8], [0; 16]);
        let mut current = File::open(keyspace.join("current"))?;
        current.read_exact(&mut version)?;
        current.read_exact(&mut checksum)?;
        let manifest = keyspace.join(format!("v{}", u64::from_le_bytes(version)));
        if xxh3_128(&fs::read(&manifest)?) != u128::from_le_bytes(checksum) {
            return Err(io::Error::other(format!("{} has a wrong checksum", manifest.display())));
        }
    }
    Ok(())
}

/// Runs `job` on a worker thread. A failure is damage, unless rebuilding could not help.
async fn work<T: Send + 'static>(
    path: &Path,
    job: impl FnOnce() -> fjall::Result<T> + Send + 'static,
) -> Result<T, Failure> {
    use io::ErrorKind::{PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull};
    let result = blocking(job).await.map_err(|error| Failure::Damaged(error.to_string()))?;
    result.map_err(|error| match error {
        fjall::Error::Io(error) | fjall::Error::Storage(fjall::LsmError::Io(error))
            if [PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull]
                .contains(&error.kind())
                || error.raw_os_error().is_some_and(|it| OUT_OF_DESCRIPTORS.contains(&it)) =>
        {
            unusable(path, error).into()
        }
        error => Failure::Damaged(error.to_string()),
    })
}

/// A worker's database.
pub(crate) struct Disk {
    database: Database,
    path: PathBuf,
    _in_use: OwnedMutexGuard<()>,
}

/// How far a checkpoint goes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    /// The next offset in each partition from which the store is restored.
    pub(crate) offsets: Vec<Option<i64>>,
    /// A time before which the store has missed no tombstone, by the wall clock.
    pub(crate) current_ms: i64,
    /// No changelog record before `offsets` has a later timestamp. Older checkpoints lack it.
    pub(crate) max_timestamp: Option<i64>,
}

impl Disk {
    pub(crate) fn stores(&self) -> Vec<String> {
        self.database.list_keyspace_names().iter().map(ToString::to_string).collect()
    }

    fn keyspace(&self, name: &str) -> fjall::Result<Keyspace> {
        // Pinned or unpartitioned indexes and filters would grow with the state, outside the cache.
        self.database.keyspace(name, || {
            let strategy = Leveled::default().with_table_target_size(TABLE_BYTES);
            KeyspaceCreateOptions::default()
                .compaction_strategy(Arc::new(strategy))
                .index_block_pinning_policy(PinningPolicy::all(false))
                .filter_block_pinning_policy(PinningPolicy::all(false))
                .index_block_partitioning_policy(PartitioningPolicy::all(true))
                .filter_block_partitioning_policy(PartitioningPolicy::all(true))
        })
    }

    /// Fails if a compaction has. fjall keeps no cause, so it is repeated to tell damage from a
    /// full disk.
    fn check_compactions(&self) -> fjall::Result<()> {
        let result = self.database.persist(PersistMode::Buffer);
        if let Err(fjall::Error::Poisoned) = result {
            for name in self.stores() {
                let keyspace = self.keyspace(&name)?;
                keyspace.tree.compact(keyspace.config.compaction_strategy.clone(), 0)?;
            }
        }
        result
    }

    /// Opens or creates a store, and returns it with its last checkpoint.
    pub(crate) async fn store(
        self: &Arc<Self>,
        name: &str,
    ) -> Result<(DiskStore, Option<Mark>), Failure> {
        let (disk, name) = (self.clone(), name.to_owned());
        work(&self.path, move || {
            let keyspace = disk.keyspace(&name)?;
            let mark = keyspace.get(MARK)?;
            // Scans and lookups disagree if the database has lost its sequence number.
            if keyspace.iter().next().map(fjall::Guard::value).transpose()? != mark {
                return Err(fjall::Error::Unrecoverable);
            }
            let mark = mark.map(|it| serde_json::from_slice::<(String, Mark)>(&it));
            let (owner, mark) = mark.transpose().map_err(io::Error::other)?.unzip();
            // After a restart fjall reuses keyspace ids and the sequence numbers of its catalog, so
            // the name of a deleted keyspace can come to refer to another store's data.
            if owner.is_some_and(|owner| owner != name) {
                return Err(fjall::Error::Unrecoverable);
            }
            Ok((DiskStore { name, keyspace, disk }, mark))
        })
        .await
    }

    pub(crate) async fn delete(self: &Arc<Self>, name: &str) -> Result<(), Failure> {
        let (disk, name) = (self.clone(), name.to_owned());
        work(&self.path, move || disk.database.delete_keyspace(disk.keyspace(&name)?)).await
    }
}

/// The checkpointed state of one store.
#[derive(Clone)]
pub(crate) struct DiskStore {
    name: String,
    keyspace: Keyspace,
    disk: Arc<Disk>,
}

impl DiskStore {
    pub(crate) async fn checkpoint(
        &self,
        mut writes: Vec<Write>,
        mark: &Mark,
    ) -> Result<(), Failure> {
        let (store, mark) = (self.clone(), (self.name.clone(), mark.clone()));
        work(&self.disk.path, move || {
            writes.sort_unstable_by(|a, b| a.0.cmp(&b.0));
            let mut run = store.keyspace.start_ingestion()?;
            run.write(MARK, serde_json::to_vec(&mark).map_err(io::Error::other)?)?;
            for (key, value) in writes {
                match value {
                    Some(value) => run.write(key, value)?,
                    None => run.write_tombstone(key)?,
                }
            }
            run.finish()?;
            store.disk.check_compactions()
        })
        .await?;
        for _ in 0..1_000 {
            if self.keyspace.tree.l0_run_count() < MAX_RUNS {
                break;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }
}

/// A panic over damaged bytes must not pass for the failure of a record, which may be skipped.
fn read<T>(read: impl FnOnce() -> fjall::Result<T>) -> Result<T, String> {
    let result = catch_unwind(AssertUnwindSafe(read)).map_err(|panic| panic_text(&*panic))?;
    result.map_err(|error| error.to_string())
}

// Keys and values are copied, because a slice would keep its whole block in memory.
impl Backend for DiskStore {
    fn get(&self, key: &[u8]) -> Result<Option<ByteView>, String> {
        read(|| Ok(self.keyspace.get(key)?.map(|value| ByteView::new(&value))))
    }

    fn range(&self, from: &[u8], to: &[u8]) -> Box<dyn Iterator<Item = Result<Pair, String>>> {
        let entries = match read(|| Ok(self.keyspace.range(from..to))) {
            Ok(entries) => entries,
            Err(error) => return Box::new(std::iter::once(Err(error))),
        };
        let mut entries = entries.map(|entry| {
            entry.into_inner().map(|(key, value)| (ByteView::new(&key), ByteView::new(&value)))
        });
        Box::new(std::iter::from_fn(move || read(|| entries.next().transpose()).transpose()))
    }
}

#[cfg(test)]
#[path = "disk_tests.rs"]
mod tests;
