//! Tests of the chain, the timelines and the collector, in simulated time.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_bucket::collection::Retention;
use ottla_bucket::{Catalog, Changes, LocalLog, LogKey, PackBuilder, Point, keys, plan};
use ottla_log::partition::{AbortedTxn, Expired, LeaderEpochCache};
use ottla_metadata::{BucketFence, Timeline};
use ottla_runtime::{SimulatedWorld, new_id, now, random};
use ottla_wire::base::{LeaderEpoch, Offset, ProducerId, Tick, TopicId};
use ottla_wire::record::{BatchBuilder, Compression};

use crate::chain::new_pack_id;
use crate::file::FileStore;
use crate::{
    Bucket, BucketError, Identity, MemoryStore, NewPoint, Policy, Store, StoreError, StoreFuture,
};

#[path = "upkeep_tests.rs"]
mod upkeep;

const RETENTION_MS: i64 = 20_000;

pub(crate) fn simulate(seed: u64, test: impl AsyncFnOnce(MemoryStore)) {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().unwrap();
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let _world = SimulatedWorld::enter(seed, Tick::default());
        test(MemoryStore::default()).await;
    });
}

pub(crate) fn open(store: &MemoryStore) -> Bucket {
    Bucket::new(Arc::new(store.clone()), "memory")
}

fn key(partition: i32) -> LogKey {
    LogKey { topic_id: TopicId::nil(), partition }
}

fn batches(offsets: std::ops::Range<i64>) -> Bytes {
    let mut batch = BatchBuilder::new();
    batch.push(0, None, Some(b"value"), &[]);
    offsets.flat_map(|it| batch.build(Offset(it), LeaderEpoch(0), Compression::None)).collect()
}

fn local(partition: i32, start: Offset, end: Offset, epochs: &LeaderEpochCache) -> LocalLog<'_> {
    LocalLog {
        key: key(partition),
        start,
        keep_from: None,
        end,
        log_end: end,
        stable: end,
        bytes: 0,
        is_compacted: false,
        damage_end: Offset::ZERO,
        expired: Expired::default(),
        epochs,
        rewrite_before: 0,
    }
}

struct Cluster {
    bucket: Bucket,
    identity: Identity,
}

impl Cluster {
    fn new(store: &MemoryStore) -> Self {
        let timeline = Timeline { id: new_id(), ..Timeline::default() };
        let identity = Identity { cluster_id: "c".into(), timeline, is_backup_enabled: true };
        Self { bucket: open(store), identity }
    }

    async fn restored(store: &MemoryStore, point: Point) -> Self {
        let mut cluster = Self::new(store);
        cluster.identity.timeline.restored_point = point.sequence;
        cluster.identity.timeline.supersedes = cluster.bucket.head().await.unwrap().timeline();
        cluster
    }

    /// Appends a batch to partition 0, which keeps all, and replaces the five of partition 1.
    async fn upload(&self, base: &Catalog, aborted: &[AbortedTxn]) -> Changes {
        let epochs = LeaderEpochCache::default();
        let mut pack = PackBuilder::new(new_pack_id(base));
        let mut changes = Changes::default();
        for (partition, count) in [(0, 1), (1, 5)] {
            let saved = base.log(key(partition));
            let end = saved.map_or(Offset::ZERO, |it| it.end);
            let start = if partition == 0 { Offset::ZERO } else { end };
            let local = local(partition, start, end.plus(count), &epochs);
            let mut change = plan(saved, &local, &mut 10_000).unwrap();
            change.extents.push(pack.push(batches(change.from.0..change.end.0), aborted).unwrap());
            changes.logs.push(change);
        }
        changes.packs.push(self.bucket.put_pack(pack.finish()).await.unwrap());
        changes
    }

    async fn take_point(&self) -> Result<Point, BucketError> {
        let base = self.bucket.claim(&self.identity).await?;
        let changes = self.upload(&base, &[]).await;
        let point = NewPoint {
            time_ms: now().wall_ms,
            metadata: Bytes::from_static(b"metadata"),
            is_full: false,
        };
        let catalog = self.bucket.commit(&base, changes, Some(point)).await?;
        self.idle(1).await;
        Ok(catalog.point.unwrap())
    }

    fn retention(&self) -> Retention {
        Retention { duration_ms: RETENTION_MS, is_backup_enabled: self.identity.is_backup_enabled }
    }

    async fn commit_point(
        &self,
        base: &Arc<Catalog>,
        changes: Changes,
        cut_ms: i64,
        is_full: bool,
    ) -> Arc<Catalog> {
        let time_ms = self.bucket.point_time(base, cut_ms).await.unwrap();
        let point = NewPoint { time_ms, metadata: Bytes::from_static(b"metadata"), is_full };
        self.bucket.commit(base, changes, Some(point)).await.unwrap()
    }

    /// Runs one round without new records per second, as the coordinator does.
    async fn idle(&self, seconds: u32) {
        for _ in 0..seconds {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let base = self.bucket.claim(&self.identity).await.unwrap();
            let found = self.bucket.audit(&base, self.retention(), false).await.unwrap();
            if found.needs_point {
                let cut_ms = now().wall_ms - 500;
                self.commit_point(&base, Changes::default(), cut_ms, found.needs_full_commit).await;
            }
            let policy = Policy { retention_ms: RETENTION_MS, tiered_logs: &Default::default };
            self.bucket.maintain(&self.identity, &policy).await.unwrap();
        }
    }
}

/// Checks that every listed point can be read, and returns them, newest first.
async fn restorable_points(store: &MemoryStore) -> Vec<Point> {
    let bucket = open(store);
    let head = bucket.head().await.unwrap();
    let points = bucket.points(&head, head.point.unwrap(), usize::MAX).await.unwrap();
    for point in &points {
        assert_eq!(bucket.find_point(&head, Some(point.time_ms + 1)).await, Ok(*point));
        let catalog = bucket.catalog_at(point.sequence).await.unwrap();
        assert_eq!(bucket.verify(&catalog, &mut |_| {}).await, Ok(Vec::new()));
    }
    let oldest_ms = bucket.oldest_point(&head).await.unwrap().time_ms;
    assert_eq!(oldest_ms, points.last().unwrap().time_ms);
    let too_early = bucket.find_point(&head, Some(oldest_ms - 1)).await;
    assert_eq!(too_early, Err(BucketError::TooEarly { oldest_ms }));
    points
}

#[test]
fn retained_points_survive_collection_cancelled_rounds_and_restores() {
    for seed in 0..4 {
        simulate(seed, async |store| {
            let mut cluster = Cluster::new(&store);
            let mut taken = Vec::new();
            for round in 1..=120 {
                let patience = Duration::from_millis(random() % 1_040);
                _ = tokio::time::timeout(patience, cluster.idle(1)).await;
                taken.push(cluster.take_point().await.unwrap());
                if round % 20 == 0 {
                    let cutoff_ms = now().wall_ms - RETENTION_MS;
                    let points = restorable_points(&store).await;
                    let needed = taken.iter().rposition(|it| it.time_ms <= cutoff_ms).unwrap_or(0);
                    assert!(taken[needed..].iter().all(|it| points.contains(it)));
                    let point = points[random() as usize % points.len()];
                    cluster = Cluster::restored(&store, point).await;
                }
            }
            assert!(!store.objects().contains_key(&keys::commit(1)));
        });
    }
}

#[test]
fn an_idle_cluster_keeps_its_last_point_and_stops_sending_requests() {
    simulate(1, async |store| {
        let mut cluster = Cluster::new(&store);
        for _ in 0..12 {
            cluster.take_point().await.unwrap();
        }
        cluster.idle(60).await;
        let stats = cluster.bucket.stats();
        cluster.idle(60).await;
        assert_eq!(cluster.bucket.stats(), stats);
        assert_eq!(restorable_points(&store).await.len(), 1);

        cluster.identity.is_backup_enabled = false;
        let base = cluster.bucket.claim(&cluster.identity).await.unwrap();
        let changes = Changes { removed: vec![key(1)], ..Changes::default() };
        cluster.bucket.commit(&base, changes, None).await.unwrap();
        cluster.idle(60).await;
        let head = open(&store).head().await.unwrap();
        assert_eq!(head.point, None);
        let mut read = Vec::new();
        for extent in &head.logs[&key(0)].extents {
            read.extend(cluster.bucket.read(extent).await.unwrap());
        }
        assert_eq!(read, batches(0..12));
        let packs = store.objects().into_iter().filter(|(key, _)| key.starts_with(keys::PACKS));
        assert!(packs.map(|(_, bytes)| bytes.len()).sum::<usize>() < 2 * read.len());
    });
}

#[test]
fn only_the_newest_timeline_writes() {
    simulate(1, async |store| {
        let old = Cluster::new(&store);
        let point = old.take_point().await.unwrap();
        old.take_point().await.unwrap();

        let before = store.objects();
        let stranger = Cluster::new(&store).take_point().await;
        assert!(matches!(stranger, Err(BucketError::OtherCluster { .. })));
        let mut drill = Cluster::restored(&store, point).await;
        drill.identity.timeline.began_as_drill = true;
        drill.identity.timeline.id = Timeline::default().id;
        assert_eq!(drill.take_point().await, Err(BucketError::ReadOnly));
        assert_eq!(drill.bucket.refresh(&drill.identity).await.unwrap().point, Some(point));
        assert_eq!(store.objects(), before);

        let winner = Cluster::restored(&store, point).await;
        let loser = Cluster::restored(&store, point).await;
        assert_eq!(winner.take_point().await.unwrap().timeline, 2);
        assert_eq!(winner.bucket.catalog().unwrap().logs[&key(0)].end, Offset(2));
        assert_eq!(loser.take_point().await, Err(BucketError::Fenced(BucketFence::Replaced)));
        assert_eq!(old.take_point().await, Err(BucketError::Conflict));
        assert_eq!(old.take_point().await, Err(BucketError::Fenced(BucketFence::Replaced)));
    });
}

#[test]
fn a_writer_that_the_collector_has_passed_cannot_commit() {
    simulate(1, async |store| {
        let paused = Cluster::new(&store);
        let point = paused.take_point().await.unwrap();
        let active = Cluster { bucket: open(&store), identity: paused.identity.clone() };
        while store.objects().contains_key(&keys::commit(point.sequence)) {
            active.take_point().await.unwrap();
        }
        assert!(!store.objects().contains_key(&keys::commit(point.sequence + 1)));
        assert_eq!(paused.take_point().await, Err(BucketError::Conflict));
        let head = active.bucket.catalog().unwrap();
        assert_eq!(paused.bucket.follow(&paused.identity, head.sequence).await, Ok(head));
    });
}

#[test]
fn an_emptied_bucket_is_noticed_and_filled_again() {
    simulate(1, async |store| {
        let cluster = Cluster::new(&store);
        cluster.take_point().await.unwrap();
        store.delete(store.objects().into_keys().collect()).await.unwrap();
        assert_eq!(cluster.take_point().await, Err(BucketError::Conflict));
        let point = cluster.take_point().await.unwrap();
        assert_eq!(restorable_points(&store).await, [point]);
    });
}

#[test]
fn damage_to_any_object_is_named_or_harmless() {
    simulate(1, async |store| {
        let cluster = Cluster::new(&store);
        cluster.take_point().await.unwrap();
        cluster.take_point().await.unwrap();
        let bucket = open(&store);
        for (key, intact) in store.objects() {
            let replace = async |bytes: Bytes| {
                store.delete(vec![key.clone()]).await.unwrap();
                store.create(&key, vec![bytes]).await.unwrap();
            };
            let mut flipped = intact.to_vec();
            flipped[7] ^= 1;
            for damaged in [flipped.into(), intact.slice(..5)] {
                replace(damaged).await;
                let errors = match bucket.head().await {
                    Ok(head) => bucket.verify(&head, &mut |_| {}).await.unwrap(),
                    Err(error) => vec![error],
                };
                // The first commit and its checkpoint stand in for each other.
                let is_redundant = key.starts_with(keys::CHECKPOINTS) || key == keys::commit(1);
                assert_eq!(errors.len(), usize::from(!is_redundant), "{key}");
                assert!(errors.iter().all(|it| it.to_string().contains(&key)));
            }
            replace(intact).await;
        }
        store.delete(vec![keys::commit(2)]).await.unwrap();
        assert_eq!(bucket.head().await, Err(BucketError::Missing { key: keys::commit(2) }));
    });
}

#[test]
fn an_abort_is_found_from_each_extent_of_its_transaction() {
    simulate(1, async |store| {
        let cluster = Cluster::new(&store);
        let abort = AbortedTxn {
            producer_id: ProducerId(1),
            first_offset: Offset(1),
            last_offset: Offset(3),
            last_stable_offset: Offset(4),
        };
        let mut catalog = cluster.bucket.claim(&cluster.identity).await.unwrap();
        for _ in 0..5 {
            let changes = cluster.upload(&catalog, &[abort]).await;
            catalog = cluster.bucket.commit(&catalog, changes, None).await.unwrap();
        }
        let log = catalog.log(key(0)).unwrap();
        for (extent, count) in log.extents.iter().zip([0, 1, 1, 1, 0]) {
            assert_eq!(cluster.bucket.aborted(log, extent).await, Ok(vec![abort; count]));
        }
    });
}

#[test]
fn a_tiered_log_that_diverges_inside_an_extent_keeps_the_offloaded_part() {
    simulate(1, async |store| {
        let cluster = Cluster::new(&store);
        cluster.take_point().await.unwrap();
        let base = cluster.bucket.catalog().unwrap();
        let epochs = LeaderEpochCache::default();
        let empty = local(1, Offset(3), Offset(3), &epochs);
        let tiered = LocalLog { keep_from: Some(Offset::ZERO), ..empty };
        let logs = Vec::from_iter(plan(base.log(key(1)), &tiered, &mut 0));
        let changes = Changes { logs, ..Changes::default() };
        let catalog = cluster.bucket.commit(&base, changes, None).await.unwrap();
        let log = catalog.log(key(1)).unwrap();
        assert_eq!(cluster.bucket.read(&log.extents[0]).await, Ok(batches(0..3)));
        assert_eq!(plan(Some(log), &tiered, &mut 0), None);
    });
}

#[test]
fn a_directory_and_memory_behave_alike() {
    simulate(1, async |memory| {
        let dir = tempfile::tempdir().unwrap();
        let files = FileStore::new(dir.path().join("new/prefix"));
        for store in [&memory as &dyn Store, &files] {
            assert_eq!(store.list("a", "", 9).await, Ok(Vec::new()));
            for key in ["a/3", "a/1", "b/1", "a/4", "a/2"] {
                store.create(key, vec!["ab".into(), "cd".into()]).await.unwrap();
            }
            assert_eq!(store.create("a/1", Vec::new()).await, Err(StoreError::AlreadyExists));
            assert_eq!(store.get("a/1", Some(1..9)).await.unwrap(), "bcd");
            assert_eq!(store.list("a", "a/1", 2).await.unwrap(), ["a/2", "a/3"]);
            store.delete(vec!["a/1".into(), "a/9".into()]).await.unwrap();
            assert_eq!(store.get("a/1", None).await, Err(StoreError::NotFound));
        }
    });
}

/// A store that ignores `If-None-Match`.
#[derive(Debug)]
struct Overwriting(MemoryStore);

impl Store for Overwriting {
    fn create(&self, key: &str, parts: Vec<Bytes>) -> StoreFuture<()> {
        drop(self.0.delete(vec![key.to_owned()]));
        self.0.create(key, parts)
    }

    fn get(&self, key: &str, range: Option<std::ops::Range<u64>>) -> StoreFuture<Bytes> {
        self.0.get(key, range)
    }

    fn list(&self, folder: &str, after: &str, limit: usize) -> StoreFuture<Vec<String>> {
        self.0.list(folder, after, limit)
    }

    fn delete(&self, keys: Vec<String>) -> StoreFuture<()> {
        self.0.delete(keys)
    }
}

#[test]
fn a_store_without_conditional_writes_is_refused_whether_empty_or_in_use() {
    simulate(1, async |store| {
        let cluster = Cluster::new(&store);
        let careless = Bucket::new(Arc::new(Overwriting(store.clone())), "memory");
        for _ in 0..2 {
            let before = store.objects();
            let error = careless.claim(&cluster.identity).await.unwrap_err();
            assert!(error.to_string().contains("If-None-Match"), "{error}");
            assert_eq!(store.objects(), before);
            cluster.take_point().await.unwrap();
        }
    });
}

#[test]
fn the_points_before_a_damaged_commit_can_be_restored_and_continued() {
    for damaged in 1..4 {
        simulate(1, async |store| {
            let original = Cluster::new(&store);
            let mut points = Vec::new();
            for _ in 0..4 {
                points.push(original.take_point().await.unwrap());
            }
            let object = keys::commit(points[damaged].sequence);
            store.delete(vec![object.clone()]).await.unwrap();
            store.create(&object, vec!["damaged".into()]).await.unwrap();
            let intact = points[damaged - 1];
            let error = open(&store).head().await.unwrap_err();
            let BucketError::BrokenChain { intact_ms, .. } = error else { panic!("{error}") };
            assert_eq!(intact_ms, intact.time_ms);
            assert!(open(&store).claim(&original.identity).await.unwrap_err().is_damage());

            let mut restored = Cluster::new(&store);
            let head = restored.bucket.head_for(Some(intact_ms)).await.unwrap();
            restored.identity.timeline.restored_point = intact.sequence;
            restored.identity.timeline.supersedes = head.timeline();
            // The first attempt dies between its claim and its checkpoint.
            let claimed = open(&store).claim(&restored.identity).await.unwrap();
            let after = keys::prefix(keys::CHECKPOINTS, claimed.sequence);
            store.delete(store.list(keys::CHECKPOINTS, &after, 1).await.unwrap()).await.unwrap();
            assert_eq!(restored.bucket.claim(&restored.identity).await, Ok(claimed));

            points.truncate(damaged);
            points.push(restored.take_point().await.unwrap());
            assert_eq!(original.take_point().await, Err(BucketError::Conflict));
            let bucket = open(&store);
            let head = bucket.head().await.unwrap();
            for (point, end) in points.into_iter().zip(1..) {
                assert_eq!(bucket.find_point(&head, Some(point.time_ms)).await, Ok(point));
                let catalog = bucket.catalog_at(point.sequence).await.unwrap();
                assert_eq!(catalog.logs[&key(0)].end, Offset(end));
            }
        });
    }
}
