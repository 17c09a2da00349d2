//! Tests for when a node's log directories identify its cluster.

use ottla_log::storage::RealDisk;

use super::super::Broker;
use super::*;

#[test]
fn a_node_that_stopped_without_metadata_retries_discovery() {
    actix_rt::System::new().block_on(async {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().to_str().unwrap();
        let pairs = [("log.dirs", path), ("listeners", "PLAINTEXT://127.0.0.1:0")];
        let settings = Arc::new(Settings::with(pairs).unwrap());
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let metadata = dir.path().join("__cluster_metadata-0");
        std::fs::create_dir_all(&metadata).unwrap();
        // The node heard from the leader but received none of its entries.
        let vote = r#"{"leaderId":2,"leaderEpoch":1,"votedId":2,"data_version":1}"#;
        std::fs::write(metadata.join("quorum-state"), vote).unwrap();
        assert!(find_metadata(&settings, &disk).await.unwrap().is_none());

        std::fs::remove_dir_all(&metadata).unwrap();
        let broker = Broker::start(Arc::clone(&settings), Arc::clone(&disk)).await.unwrap();
        broker.stop().await;
        assert!(find_metadata(&settings, &disk).await.unwrap().is_some());
    });
}
