//! The faults of local state that fjall does not report by itself.

use super::*;

async fn open(root: &Path) -> Result<DiskStore, Failure> {
    let disk = StateDir::lock(root.to_owned(), 1).await?.open(0, 1 << 20).await?;
    Ok(disk.store("rows").await?.0)
}

async fn write(store: &DiskStore) -> Result<(), Failure> {
    let mark = Mark { offsets: vec![Some(1)], current_ms: 0, max_timestamp: None };
    store.checkpoint(vec![(b"key".into(), Some(b"value".into()))], &mark).await
}

/// A closed, intact database with one checkpoint, and the directory of its keyspace.
async fn written() -> (tempfile::TempDir, PathBuf) {
    let root = tempfile::tempdir().unwrap();
    write(&open(root.path()).await.unwrap()).await.unwrap();
    let store = open(root.path()).await.unwrap();
    assert_eq!(store.get(b"key"), Ok(Some(b"value".into())));
    (root, store.keyspace.path().to_owned())
}

async fn assert_damaged(root: &Path) {
    let failure = open(root).await.err();
    assert!(matches!(failure, Some(Failure::Damaged(_))), "{failure:?}");
}

#[actix::test]
async fn any_flipped_bit_in_a_manifest_is_damage() {
    let (root, keyspace) = written().await;
    let manifest = keyspace.join(format!("v{}", fs::read(keyspace.join("current")).unwrap()[0]));
    let intact = fs::read(&manifest).unwrap();
    let file = File::options().write(true).open(manifest).unwrap();
    for (at, byte) in (0..).zip(intact) {
        file.write_all_at(&[byte ^ 1], at).unwrap();
        assert_damaged(root.path()).await;
        file.write_all_at(&[byte], at).unwrap();
    }
}

#[actix::test]
async fn a_lost_sequence_number_is_damage() {
    let (root, _) = written().await;
    fs::remove_file(root.path().join("thread-0/0.jnl")).unwrap();
    assert_damaged(root.path()).await;
}

#[actix::test]
async fn the_checkpoint_of_another_store_is_damage() {
    let (root, _) = written().await;
    write(&DiskStore { name: "other".into(), ..open(root.path()).await.unwrap() }).await.unwrap();
    assert_damaged(root.path()).await;
}

#[actix::test]
async fn a_failed_compaction_is_reported_with_its_cause() {
    let root = tempfile::tempdir().unwrap();
    let store = open(root.path()).await.unwrap();
    // Only checkpoints find the name of their table file free.
    let table = |id: usize| store.keyspace.path().join(format!("tables/{id}"));
    (0..20).for_each(|id| fs::write(table(id), "").unwrap());
    let fill = async {
        for id in 0..10 {
            fs::remove_file(table(id)).unwrap();
            write(&store).await?;
            while store.disk.database.compactions_completed() <= id {
                let disk = store.disk.clone();
                work(root.path(), move || disk.check_compactions()).await?;
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
        Ok::<_, Failure>(())
    };
    let failure = format!("{:?}", fill.await);
    assert!(failure.contains("AlreadyExists"), "{failure}");
}

#[test]
fn the_checkpoint_of_an_earlier_release_is_read() {
    let mark: Mark = serde_json::from_str(r#"{"offsets":[7],"current_ms":5}"#).unwrap();
    assert_eq!(mark, Mark { offsets: vec![Some(7)], current_ms: 5, max_timestamp: None });
}
