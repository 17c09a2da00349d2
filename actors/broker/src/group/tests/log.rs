//! Tests of a coordinator's log: who may write to it, and what it may contain.

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::{BatchBuilder, Compression, ValidationRules};

use super::*;

fn batch(key: &[u8], value: &[u8], codec: Compression) -> Bytes {
    let mut builder = BatchBuilder::new();
    builder.push(ottla_runtime::now().wall_ms, Some(key), Some(value), &[]);
    builder.build(Offset::ZERO, LeaderEpoch::NONE, codec)
}

#[test]
fn limits_for_clients_do_not_bind_the_broker() {
    run(async |path| {
        let coordinated = Coordinated::with(path, |spec| {
            let small = ValidationRules { max_message_bytes: 100, ..ValidationRules::default() };
            spec.records.validation = Arc::new(small);
        })
        .await;
        coordinated.loaded().await;
        let mut request = committing("large", 7);
        let partition = request.topics[0].partitions[0].clone();
        let partition = partition.with_committed_metadata(Some(text(&"m".repeat(4_000))));
        let all = (0..1_000).map(|n| partition.clone().with_partition_index(n));
        request.topics[0].partitions = all.collect();
        let Response::Commit(answer) = coordinated.call(9, Request::Commit(request)).await else {
            panic!("not a commit")
        };
        assert!(answer.topics[0].partitions.iter().all(|partition| partition.error_code == 0));
        coordinated.rig.crash().await;

        let coordinated = Coordinated::on(path).await;
        coordinated.loaded().await;
        assert_eq!(coordinated.committed("large").await, Some(7));
        assert!(coordinated.rig.close().await);
    });
}

#[test]
fn clients_do_not_write_it() {
    run(async |path| {
        let coordinated = Coordinated::on(path).await;
        let records = batch(b"key", b"value", Compression::None);
        let refused = coordinated.rig.append(&Coordinated::partition(), 1, records).await;
        let code = refused.expect_err("refused").code;
        assert_eq!(code, ResponseError::InvalidTopicException);
        assert!(coordinated.rig.close().await);
    });
}

#[test]
fn unreadable_records_do_not_lose_groups() {
    run(async |path| {
        // Simulate an older broker version, which accepted writes from any client.
        let coordinated = Coordinated::with(path, |spec| spec.rules.internal = false).await;
        coordinated.loaded().await;
        assert_eq!(coordinated.commit("before", 1).await, 0);
        let partition = Coordinated::partition();
        let bomb = vec![0; 200 << 20];
        for records in [
            batch(b"\xff\xff\xff", b"junk", Compression::None),
            batch(b"\0\x01\0\x09", b"", Compression::None),
            batch(b"k", &bomb, Compression::Zstd),
        ] {
            coordinated.rig.append(&partition, 1, records).await.expect("taken");
        }
        assert_eq!(coordinated.commit("behind", 2).await, 0);
        coordinated.rig.crash().await;

        let coordinated = Coordinated::on(path).await;
        coordinated.loaded().await;
        assert_eq!(coordinated.committed("before").await, Some(1));
        assert_eq!(coordinated.committed("behind").await, Some(2));
        assert!(coordinated.rig.close().await);
    });
}
