//! The cases for the consumer rebalance protocol (KIP-848), and for commits by topic id.

use ottla::ErrorCode;

use super::*;

const POLL: Duration = Duration::from_millis(20);

async fn member(client: &Client, group: &str, instance: Option<String>) -> Result<Consumer, Error> {
    let mut config = client.consumer_config(Some(group));
    config.client.auto_create_topics = false;
    config.group.as_mut().unwrap().instance_id = instance;
    client.consumer_with_protocol(config, GroupProtocol::ConsumerWithAssignor("range".into())).await
}

pub(super) async fn a_static_member_returns_to_its_partition(client: Client) -> HandlerResult {
    let topic = client.topic::<(), ()>("app.static").create(2).await?;
    let join = async |instance: char| {
        let consumer = member(&client, "app.static", Some(instance.into())).await?;
        consumer.subscribe(&["app.static"])?;
        Ok::<_, Error>(consumer)
    };
    let (first, second) = (join('a').await?, join('b').await?);
    while first.assignment().len() != 1 || second.assignment().len() != 1 {
        tokio::try_join!(first.poll(POLL), second.poll(POLL))?;
        assert!(first.assignment().is_disjoint(&second.assignment()));
    }
    let taken = ConsumerError::Group(ErrorCode::UnreleasedInstanceId);
    assert_eq!(join('a').await?.next().await, Err(taken));

    let (owned, other) = (first.assignment(), second.group_metadata());
    let record =
        NewRecord { partition: owned.first().map(|it| it.partition), ..topic.record((), ())? };
    client.send(record.clone()).await?;
    first.next().await?;
    first.commit().await?;
    first.close().await;
    client.send(record).await?;
    let first = join('a').await?;
    assert_eq!(first.next().await?.offset, Offset(1));
    assert_eq!((first.assignment(), second.group_metadata()), (owned, other));
    Ok(())
}

pub(super) async fn the_coordinator_evaluates_a_pattern(client: Client) -> HandlerResult {
    for name in ["app.match.1", "app.match.x"] {
        client.topic::<(), ()>(name).create(1).await?.send((), ()).await?;
    }
    let consumer = member(&client, "app.match", None).await?;
    consumer.subscribe_regex("(")?;
    assert_eq!(
        consumer.next().await,
        Err(ConsumerError::Group(ErrorCode::InvalidRegularExpression))
    );
    consumer.subscribe_regex(r"app\.match\.\d")?;
    assert_eq!(&*consumer.next().await?.topic, "app.match.1");
    assert_eq!(consumer.assignment().len(), 1);
    consumer.subscribe_pattern(|name| name == "app.match.x")?;
    assert_eq!(&*consumer.next().await?.topic, "app.match.x");
    assert_eq!(consumer.assignment().len(), 1);
    consumer.close().await;
    Ok(())
}

pub(super) async fn a_recreated_topic_gets_no_stale_offset(client: Client) -> HandlerResult {
    let topic = client.topic::<(), ()>("app.stale").create(1).await?;
    let partitions = [topic.send((), ()).await?.partition];
    let consumer = member(&client, "app.stale", None).await?;
    consumer.assign(&partitions);
    consumer.next().await?;
    // A paused consumer does not learn of the new topic.
    consumer.pause(&partitions)?;
    client.admin().await?.delete_topics(&[topic.name()]).await?.remove(0).1?;
    while topic.partitions().await.is_ok() {}
    topic.create(1).await?;
    if let Err(error) = consumer.commit().await {
        assert_eq!(error, ClientError::Refused(ErrorCode::UnknownTopicId).into());
    }
    let successor = member(&client, "app.stale", None).await?;
    assert!(successor.committed(&partitions).await?.values().all(|it| it.offset == Offset(0)));
    Ok(())
}
