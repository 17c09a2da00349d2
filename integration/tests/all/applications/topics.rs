//! The cases for typed topics and tables.

use super::*;

pub(super) async fn records_go_to_the_java_partition_of_their_key(client: Client) -> HandlerResult {
    let topic = client.topic::<String, Json<Vec<i32>>>("app.routed").create(3).await?;
    // Java's `Utils.murmur2` of each key.
    let hashes = [
        ("21", -973_932_308),
        ("foobar", -790_332_482),
        ("a-little-bit-long-string", -985_981_536),
    ];
    topic
        .send_all((0..900).map(|n| (hashes[n % 3].0, vec![n as i32; 150])).collect::<Vec<_>>())
        .await?;
    for (key, _) in hashes {
        topic.send(key, vec![900]).await?;
    }
    let records = read_all(&topic).await?;
    for (key, hash) in hashes {
        let own: Vec<_> = records.iter().filter(|record| record.key == key).collect();
        assert_eq!(own.len(), 301);
        assert!(own.iter().all(|record| record.partition == (hash & i32::MAX) % 3));
        assert!(own.is_sorted_by_key(|record| record.value[0]));
    }
    Ok(())
}

pub(super) async fn a_table_restores_and_follows_committed_records(
    client: Client,
) -> HandlerResult {
    let topic = client.topic::<String, i64>("app.table").create_compacted(2).await?;
    topic.send_all([("a", 1), ("b", 2), ("a", 3)]).await?;
    topic.delete("b").await?;
    let mut producer = client.transactional_producer(TransactionConfig::new("app.table")).await?;
    producer.begin().await?;
    producer.send(topic.record("a", -1)?).await?.await?;
    producer.abort().await?;
    let table = topic.table().await?;
    assert_eq!(table.entries()?, [("a".to_owned(), 3)]);
    for round in 0..5 {
        producer.begin().await?;
        producer.send(topic.record("c", round)?).await?.await?;
        producer.commit().await?;
        table.sync().await?;
        assert_eq!(table.get("c")?, Some(round));
    }
    table.delete("a").await?;
    assert_eq!(table.get("a")?, None);
    client.admin().await?.create_partitions(&[(topic.name(), 3)]).await?.remove(0).1?;
    let write = client.send(NewRecord { partition: Some(2), ..topic.record("d", 4)? }).await?;
    table.wait_for(&write).await?;
    assert_eq!(table.get("d")?, Some(4));
    Ok(())
}

pub(super) async fn a_table_reports_an_undecodable_record(client: Client) -> HandlerResult {
    let topic = client.topic::<String, i64>("app.damaged").create_compacted(1).await?;
    let table = topic.table().await?;
    table.put("a", 1).await?;
    let write = client.send(NewRecord::new(topic.name(), "x").with_key("b")).await?;
    let expected = "topic app.damaged, partition 0, offset 1: cannot decode the value";
    assert!(table.wait_for(&write).await.unwrap_err().to_string().starts_with(expected));
    assert!(table.get("a").is_err());
    assert!(topic.table().await.is_err());
    assert_eq!(topic.table().skip_undecodable().await?.entries()?, [("a".to_owned(), 1)]);
    Ok(())
}

pub(super) async fn send_and_send_all_route_alike_after_partitions_are_added(
    client: Client,
) -> HandlerResult {
    let topic = client.topic::<i32, ()>("app.grown").create(1).await?;
    topic.send(-1, ()).await?;
    client.admin().await?.create_partitions(&[(topic.name(), 3)]).await?.remove(0).1?;
    while topic.partitions().await? < 3 {}
    topic.send_all((0..8).map(|key| (key, ())).collect::<Vec<_>>()).await?;
    let records = read_all(&topic).await?;
    assert!(records.iter().any(|record| record.partition > 0));
    for record in records {
        let partition = topic.send(record.key, ()).await?.partition.partition;
        assert!(record.key < 0 || partition == record.partition, "key {}", record.key);
    }
    Ok(())
}

pub(super) async fn a_recreated_topic_is_read_from_its_beginning(client: Client) -> HandlerResult {
    let topic = client.topic::<i32, i32>("app.again").create(1).await?;
    let table = topic.table().await?;
    table.put(-1, -1).await?;
    // The handler finishes the old record only when the new topic exists, so its commit is stale.
    let (release, mut released) = tokio::sync::watch::channel(false);
    let (sender, mut seen) = tokio::sync::mpsc::unbounded_channel();
    let consumer = topic.consume("app.again").exactly_once().for_each(async move |record, _| {
        sender.send(record.key)?;
        released.wait_for(|it| *it).await?;
        Ok(())
    });
    let consumer = consumer.await?;
    assert_eq!(seen.recv().await, Some(-1));
    let admin = client.admin().await?;
    admin.delete_topics(&[topic.name()]).await?.remove(0).1?;
    while topic.partitions().await.is_ok() {}
    topic.create(1).await?;
    table.put(0, 0).await?;
    assert_eq!(table.entries()?, [(0, 0)]);
    topic.send(1, 1).await?;
    release.send_replace(true);
    assert_eq!([seen.recv().await, seen.recv().await], [Some(0), Some(1)]);
    Ok(consumer.stop().await?)
}

pub(super) async fn a_table_has_the_latest_value_of_a_key_in_several_partitions(
    client: Client,
) -> HandlerResult {
    const SPREAD: TopicSpec<i32, Option<i32>> = TopicSpec::new("app.spread");
    let topic = client.topic_of(&SPREAD).create_compacted(3).await?;
    // The producer's clock is ahead, which must not undo the table's own writes.
    let time = ottla_runtime::now().wall_ms + 600_000;
    for key in 0..6 {
        for (step, value) in [(0, Some(1)), (1, (key < 3).then_some(2))] {
            let partition = Some((key + step) % 3);
            let timestamp = Some(time + i64::from(step));
            client.send(NewRecord { partition, timestamp, ..topic.record(key, value)? }).await?;
        }
    }
    let table = topic.table().await?;
    assert_eq!(table.entries()?, [0, 1, 2].map(|key| (key, Some(2))));
    for key in 1..6 {
        table.put(key, Some(3)).await?;
    }
    table.delete(0).await?;
    for table in [table, topic.table().await?] {
        assert_eq!(table.entries()?, [1, 2, 3, 4, 5].map(|key| (key, Some(3))));
    }
    Ok(())
}
