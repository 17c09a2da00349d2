//! Tests of the audit, merging, erasure and wrong dates, in simulated time.

use std::collections::BTreeMap;

use ottla_bucket::keys::CheckpointId;
use ottla_bucket::merge::MergeLimits;
use ottla_bucket::tiering;

use super::*;

const WEEK_MS: i64 = 7 * 86_400_000;
const HOUR_MS: i64 = 3_600_000;

/// The batch of a log at an offset. Its timestamp is that offset in seconds.
fn record(partition: i32, offset: i64) -> Bytes {
    let mut batch = BatchBuilder::new();
    batch.push(offset * 1_000, None, Some(format!("{partition:200}").as_bytes()), &[]);
    batch.build(Offset(offset), LeaderEpoch(0), Compression::None)
}

fn is_stored(store: &MemoryStore, bytes: &[u8]) -> bool {
    store.objects().values().any(|object| object.windows(bytes.len()).any(|it| it == bytes))
}

impl Cluster {
    /// Takes a point with `count` more records in each log, which leave the disk at once.
    async fn append(&self, partitions: i32, count: i64, aborted: &[AbortedTxn]) -> Arc<Catalog> {
        let base = self.bucket.claim(&self.identity).await.unwrap();
        let epochs = LeaderEpochCache::default();
        let mut pack = PackBuilder::new(new_pack_id(&base));
        let mut changes = Changes::default();
        for partition in 0..partitions {
            let saved = base.log(key(partition));
            let end = saved.map_or(Offset::ZERO, |it| it.end);
            let on_disk = local(partition, end, end.plus(count), &epochs);
            let tiered = LocalLog { keep_from: Some(Offset::ZERO), ..on_disk };
            let mut change = plan(saved, &tiered, &mut 0).unwrap();
            let records: Vec<_> = (end.0..change.end.0).map(|it| record(partition, it)).collect();
            change.extents.push(pack.push(records.concat().into(), aborted).unwrap());
            changes.logs.push(change);
        }
        changes.packs.push(self.bucket.put_pack(pack.finish()).await.unwrap());
        self.commit_point(&base, changes, now().wall_ms, false).await
    }

    /// Does all maintenance that is due, with every log tiered under the retention `topic_ms`.
    async fn maintain_tiered(&self, topic_ms: i64) {
        let catalog = self.bucket.catalog().unwrap();
        let retention = tiering::Retention { ms: topic_ms, bytes: -1 };
        let tiered_logs = || -> BTreeMap<_, _> {
            let logs = catalog.logs.iter();
            logs.map(|(key, log)| (*key, MergeLimits { end: log.end, retention })).collect()
        };
        let policy = Policy { retention_ms: WEEK_MS, tiered_logs: &tiered_logs };
        while self.bucket.maintain(&self.identity, &policy).await.unwrap() {}
    }

    async fn read_log(&self, log: &ottla_bucket::SavedLog) -> Vec<u8> {
        let mut read = Vec::new();
        for extent in &log.extents {
            read.extend(self.bucket.read(extent).await.unwrap());
        }
        read
    }
}

#[test]
#[ignore = "gate"]
fn the_catalog_of_quiet_tiered_logs_does_not_grow_with_their_writes() {
    simulate(1, async |store| {
        let cluster = Cluster::new(&store);
        // The size rises and falls between merges, so the peaks are compared.
        let mut peak = 0;
        let mut peaks = Vec::new();
        for round in 1..=3_000 {
            let catalog = cluster.append(20, 1, &[]).await;
            tokio::time::sleep(Duration::from_secs(10)).await;
            cluster.maintain_tiered(-1).await;
            let maintained = cluster.bucket.catalog().unwrap();
            if maintained.sequence > catalog.sequence {
                peak = peak.max(catalog.encode().len());
            }
            if round == 300 || round == 3_000 {
                let size = maintained.encode().len();
                let copies = cluster.bucket.stats().bytes_written as f64 / catalog.bytes() as f64;
                eprintln!(
                    "round {round}: {size} bytes, {peak} at most; {copies:.1} times uploaded"
                );
                peaks.push(peak);
            }
        }
        assert!(peaks[1] < 2 * peaks[0], "{peaks:?}");
    });
}

#[test]
fn merging_keeps_records_aborts_and_the_precision_of_retention() {
    for (topic_ms, extents) in [(-1, 1), (100_000, 4)] {
        simulate(1, async |store| {
            let cluster = Cluster::new(&store);
            let aborted = [(3, 12), (5, 25)].map(|(first, last)| AbortedTxn {
                producer_id: ProducerId(first),
                first_offset: Offset(first),
                last_offset: Offset(last),
                last_stable_offset: Offset(first),
            });
            for _ in 0..40 {
                cluster.append(2, 1, &aborted).await;
            }
            tokio::time::sleep(Duration::from_secs(3_600)).await;
            cluster.maintain_tiered(topic_ms).await;
            let head = open(&store).head().await.unwrap();
            let log = head.log(key(1)).unwrap();
            assert_eq!(log.extents.len(), extents);
            assert_eq!(log.extents.last().unwrap().max_timestamp, 39_000);
            let written: Vec<u8> = (0..40).flat_map(|it| record(1, it)).collect();
            assert_eq!(cluster.read_log(log).await, written);
            let extent = log.extent_at(Offset(6)).unwrap();
            assert_eq!(cluster.bucket.aborted(log, extent).await.unwrap(), aborted);
        });
    }
}

#[test]
fn an_idle_cluster_erases_deleted_records_from_packs_that_stay_in_use() {
    for restart_after in [1, 15, 26, 27, 33] {
        simulate(1, async |store| {
            let mut cluster = Cluster::new(&store);
            let base = cluster.append(5, 10, &[]).await;
            let epochs = LeaderEpochCache::default();
            let trimmed = local(0, Offset(3), Offset(10), &epochs);
            let logs = Vec::from_iter(plan(base.log(key(0)), &trimmed, &mut 0));
            let changes = Changes { logs, removed: vec![key(4)], ..Changes::default() };
            cluster.commit_point(&base, changes, now().wall_ms, false).await;
            cluster.idle(restart_after).await;
            cluster.bucket = open(&store);
            // Two retention periods, two checkpoint intervals, and a few rounds.
            cluster.idle(56 - restart_after).await;
            assert!(!is_stored(&store, &record(4, 0)), "{restart_after}");
            assert!(!is_stored(&store, &record(0, 2)), "{restart_after}");
            let head = open(&store).head().await.unwrap();
            let kept: Vec<u8> = (3..10).flat_map(|it| record(0, it)).collect();
            assert_eq!(cluster.read_log(&head.logs[&key(0)]).await, kept);
            restorable_points(&store).await;

            let stats = cluster.bucket.stats();
            cluster.idle(60).await;
            assert_eq!(cluster.bucket.stats(), stats);
        });
    }
}

#[test]
fn the_audit_finds_missing_packs_on_any_page_and_notices_their_return() {
    simulate(1, async |store| {
        let cluster = Cluster::new(&store);
        for _ in 0..3 {
            let base = cluster.append(1, 1, &[]).await;
            for _ in 0..1_100 {
                store.create(&new_pack_id(&base).key(), Vec::new()).await.unwrap();
            }
        }
        let base = cluster.bucket.catalog().unwrap();
        let objects = store.objects();
        for id in base.live_packs() {
            store.delete(vec![id.key()]).await.unwrap();
            tokio::time::sleep(Duration::from_secs(60)).await;
            let findings = cluster.bucket.audit(&base, cluster.retention(), true).await.unwrap();
            assert_eq!(findings.lost_packs, [id].into());
            assert_eq!(findings.needs_full_commit, id == base.point.unwrap().metadata.pack);
            store.create(&id.key(), vec![objects[&id.key()].clone()]).await.unwrap();
        }
    });
}

#[test]
fn the_audit_reads_only_the_packs_that_were_reported_as_damaged() {
    simulate(1, async |store| {
        let cluster = Cluster::new(&store);
        let base = cluster.append(1, 1, &[]).await;
        let pack = base.logs[&key(0)].extents[0].batches.pack;
        // The previous key belongs to another pack of the same upload.
        let mut base = Catalog::clone(&base);
        base.point.as_mut().unwrap().metadata.pack = pack.previous();
        let base = Arc::new(base);
        store.create(&pack.previous().key(), Vec::new()).await.unwrap();
        let audit = || cluster.bucket.audit(&base, cluster.retention(), true);
        let gets = cluster.bucket.stats().gets;
        audit().await.unwrap();
        assert_eq!(cluster.bucket.stats().gets, gets);

        store.delete(vec![pack.key()]).await.unwrap();
        store.create(&pack.key(), Vec::new()).await.unwrap();
        cluster.bucket.report_damage(pack).await.unwrap();
        assert_eq!(audit().await.unwrap().lost_packs, [pack].into());
        cluster.idle(30).await;
        assert!(!store.objects().contains_key(&pack.damage_report()));
    });
}

#[test]
fn the_audit_heeds_a_damage_report_of_0_3_0() {
    simulate(1, async |store| {
        let cluster = Cluster::new(&store);
        let base = cluster.append(1, 1, &[]).await;
        let pack = base.logs[&key(0)].extents[0].batches.pack;
        store.delete(vec![pack.key()]).await.unwrap();
        for key in [pack.previous().key(), pack.key()] {
            store.create(&key, Vec::new()).await.unwrap();
        }
        let findings = cluster.bucket.audit(&base, cluster.retention(), true).await.unwrap();
        assert_eq!(findings.lost_packs, [pack].into());
    });
}

#[test]
fn a_missing_commit_is_replaced_by_a_checkpoint() {
    simulate(1, async |store| {
        let cluster = Cluster::new(&store);
        let first = cluster.append(1, 1, &[]).await;
        cluster.append(1, 1, &[]).await;
        store.delete(vec![keys::commit(first.sequence)]).await.unwrap();
        assert!(open(&store).head().await.is_err());
        cluster.idle(1).await;
        assert_eq!(open(&store).head().await.unwrap().logs[&key(0)].end, Offset(2));
    });
}

#[test]
fn a_checkpoint_from_the_future_is_reported_and_expires() {
    simulate(1, async |store| {
        let mut cluster = Cluster::new(&store);
        let catalog = cluster.append(1, 1, &[]).await;
        let time_ms = now().wall_ms + 57 * WEEK_MS;
        let id = CheckpointId { sequence: catalog.sequence, time_ms, point: catalog.sequence };
        store.create(&id.key(), vec![catalog.encode()]).await.unwrap();
        cluster.bucket = open(&store);
        cluster.idle(1).await;
        assert!(cluster.bucket.delays().await.dated_ahead_ms > 0);
        cluster.idle(30).await;
        assert!(!store.objects().contains_key(&id.key()));
        assert_eq!(cluster.bucket.delays().await.dated_ahead_ms, 0);
    });
}

#[test]
fn every_point_is_found_by_its_time_although_a_clock_was_wrong() {
    for error_ms in [8 * HOUR_MS, -8 * HOUR_MS, 57 * WEEK_MS, -HOUR_MS / 2] {
        simulate(1, async |store| {
            let cluster = Cluster::new(&store);
            let mut points = Vec::new();
            for round in 0..9 {
                let base = cluster.bucket.claim(&cluster.identity).await.unwrap();
                let is_wrong = (3..6).contains(&round);
                let cut_ms = now().wall_ms + if is_wrong { error_ms } else { 0 };
                let head = cluster.commit_point(&base, Changes::default(), cut_ms, false).await;
                let point = head.point.unwrap();
                assert!(is_wrong || point.time_ms == cut_ms);
                if round == 3 {
                    // Maintenance writes a checkpoint when the clock has jumped.
                    let id = CheckpointId {
                        sequence: head.sequence,
                        time_ms: cut_ms,
                        point: head.sequence,
                    };
                    store.create(&id.key(), vec![head.encode()]).await.unwrap();
                }
                points.push(point);
                for point in &points {
                    let found = cluster.bucket.find_point(&head, Some(point.time_ms)).await;
                    assert_eq!(found, Ok(*point), "{error_ms} in round {round}");
                }
                assert_eq!(cluster.bucket.find_point(&head, Some(i64::MAX)).await, Ok(point));
                tokio::time::sleep(Duration::from_secs(10)).await;
            }
        });
    }
}

#[test]
fn a_log_whose_extents_overlap_is_not_intact() {
    simulate(1, async |store| {
        let cluster = Cluster::new(&store);
        cluster.append(1, 4, &[]).await;
        let mut catalog = Arc::unwrap_or_clone(cluster.append(1, 4, &[]).await);
        Arc::make_mut(catalog.logs.get_mut(&key(0)).unwrap()).extents[1].base = Offset(3);
        let damage = cluster.bucket.verify(&catalog, &mut |_| {}).await.unwrap();
        assert!(damage[0].to_string().contains("offset 3 cannot follow offset 4"));
    });
}
