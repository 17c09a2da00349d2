//! The cases for share consumers and queue workers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;

use ottla::ErrorCode;
use ottla::client::admin::{ConfigChange, ConfigSource, ResourceKind};
use parking_lot::Mutex;
use tokio::sync::{Barrier, mpsc, watch};

use super::*;

pub(super) async fn each_acknowledgement_has_its_effect(client: Client) -> HandlerResult {
    use AcknowledgeType::*;
    let topic = client.topic::<(), i32>("app.share").create(1).await?;
    topic.send_all((0..4).map(|n| ((), n))).await?;
    let earliest = QueueSettings::new().set("share.auto.offset.reset", "earliest");
    client.configure_queue("app.share", earliest).await?;
    let take = async |count| {
        let consumer = client.share_consumer(client.share_consumer_config("app.share")).await?;
        consumer.subscribe(&["app.share"]);
        let mut records = Vec::new();
        while records.len() < count {
            records.extend(consumer.poll(LIMIT).await?);
        }
        records.sort_by_key(|it| it.offset);
        Ok::<_, Error>((consumer, records))
    };
    let result = |it| AcknowledgeResults::from([(TopicPartition::new("app.share", 0), it)]);
    let (consumer, records) = take(4).await?;
    for (record, kind) in records.iter().zip([Accept, Release, Reject, Renew]) {
        consumer.acknowledge(record, kind);
    }
    assert_eq!(consumer.commit().await, result(Ok(())));
    consumer.acknowledge(&records[0], Release);
    let late = ClientError::Refused(ErrorCode::InvalidRecordState);
    assert_eq!(consumer.close().await, result(Err(late)));

    let (consumer, records) = take(2).await?;
    let deliveries: Vec<_> = records.iter().map(|it| (it.offset.0, it.delivery_count)).collect();
    // Only Kafka counts the delivery that the close has ended.
    assert!(matches!(deliveries[..], [(1, 2), (3, 1 | 2)]), "{deliveries:?}");
    records.iter().for_each(|record| consumer.acknowledge(record, Accept));
    assert_eq!(consumer.close().await, result(Ok(())));
    Ok(())
}

pub(super) async fn failures_are_released_or_rejected(client: Client) -> HandlerResult {
    let jobs = client.topic::<i32, ()>("app.jobs").create(3).await?;
    let done = client.topic::<i32, u16>("app.done").create(1).await?;
    jobs.send_all((0..=30).map(|n| (n, ()))).await?;
    client.topic::<String, ()>("app.jobs").send("no number", ()).await?;
    let results = done.clone();
    let worker =
        jobs.consume("app.jobs").queue().concurrency(2).for_each(async move |job, output| {
            output.send(&results, job.key, job.delivery_count)?;
            match (job.key, job.delivery_count) {
                (0, _) => Err(Permanent::error("hopeless")),
                (1, 1) | (30, _) => Err("later".into()),
                (2, 1) => panic!("planted"),
                _ => Ok(()),
            }
        });
    let worker = worker.await?;
    worker.caught_up().await?;
    worker.stop().await?;
    let status = worker.status();
    assert_eq!((status.handled, status.restarts), (29, 1));
    let (admin, topics) = (client.admin().await?, ["app.jobs".to_owned()]);
    let settings = admin.describe_configs(ResourceKind::Topic, &topics, false).await?;
    if settings.iter().flatten().flatten().any(|it| it.name.starts_with("ottla.")) {
        assert_eq!(status.failed, 2);
    } else {
        // On Kafka it is the worker that gives up on the job that never succeeds.
        assert!(matches!(status.failed, 2 | 3), "{status:?}");
    }
    let letters = read_all(&client.topic::<Vec<u8>, ()>("dlq.app.jobs")).await?;
    let keys = BTreeSet::from_iter(letters.iter().map(|it| it.key.as_slice()));
    assert_eq!(keys, [&[0, 0, 0, 0], &[0, 0, 0, 30], &b"no number"[..]].into());
    let mut written: Vec<_> = read_all(&done).await?.iter().map(|it| (it.key, it.value)).collect();
    written.sort_unstable();
    assert_eq!(written, Vec::from_iter((1..30).map(|n| (n, if n < 3 { 2 } else { 1 }))));
    Ok(())
}

pub(super) async fn a_busy_worker_keeps_its_record_and_no_other(client: Client) -> HandlerResult {
    const LOCK: Duration = Duration::from_secs(6);
    let jobs = client.topic::<(), i32>("app.long").create(1).await?;
    jobs.send_all((0..9).map(|n| ((), n))).await?;
    client.configure_queue("app.long", QueueSettings::new().lock_duration(LOCK)).await?;
    let (release, released) = std::sync::mpsc::channel();
    let (released, (begin, mut begun)) = (Arc::new(Mutex::new(released)), watch::channel(false));
    let slow = jobs.consume("app.long").queue().for_each(async move |_, _| {
        begin.send_replace(true);
        // This blocks the worker's thread.
        Ok(released.lock().recv()?)
    });
    let slow = slow.await?;
    begun.wait_for(|it| *it).await?;
    let barrier = Arc::new(Barrier::new(8));
    let fast = jobs.consume("app.long").queue().concurrency(8).for_each(async move |job, _| {
        assert_eq!(job.delivery_count, 1);
        barrier.wait().await;
        Ok(())
    });
    let fast = fast.await?;
    tokio::join!(sleep(LOCK + LOCK / 6), until(|| fast.status().handled == 8));
    until(|| fast.status().lag == 1).await;
    release.send(())?;
    slow.caught_up().await?;
    assert_eq!((slow.status().handled, fast.status().restarts), (1, 0));
    Ok(slow.stop().await?)
}

pub(super) async fn an_error_policy_still_applies(client: Client) -> HandlerResult {
    let jobs = client.topic::<(), i32>("app.policy").create(1).await?;
    jobs.send((), 7).await?;
    let builder = jobs.consume("app.policy").queue().retries(1).dead_letters("app.policy.dlq");
    builder.for_each(async |_, _| Err("down".into())).await?.caught_up().await?;
    let letters = read_all(&client.topic::<(), i32>("app.policy.dlq")).await?;
    let [letter] = &letters[..] else { panic!("{letters:?}") };
    assert_eq!((letter.value, letter.header("ottla.error.attempts")), (7, Some(&b"2"[..])));
    Ok(())
}

pub(super) async fn mistakes_are_named(client: Client) -> HandlerResult {
    let topic = client.topic::<(), ()>("app.mixed").create(1).await?;
    let start = |it: ConsumerBuilder<(), ()>| it.for_each(async |_, _| Ok(()));
    let modern = |group| topic.consume(group).group_protocol(GroupProtocol::Consumer);
    let queue = || topic.consume("app.mixed.queue").queue();
    let _members = (start(queue()).await?, start(modern("app.mixed")).await?);
    for (builder, reason) in [
        (queue().exactly_once(), "queue() cannot be combined with exactly_once()"),
        (queue().set("group.instance.id", "a"), "combined with group.instance.id"),
        (queue().backoff(LIMIT, LIMIT), "QueueSettings::backoff"),
        (topic.consume("app.mixed").queue(), "a group of another type"),
        (modern("app.mixed.queue"), "a group of another type"),
        (modern("app.mixed").set("session.timeout.ms", 9000), "here: session.timeout.ms"),
        (modern("app.mixed").set("group.remote.assignor", "fair"), "assignor"),
        (modern("app.mixed").set("group.protocol", "new"), "must be classic or consumer"),
    ] {
        let error = start(builder).await.unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    let plain = client.topic::<(), ()>("app.undelayed").create(1).await?;
    let off = [ConfigChange::Set("ottla.delayed.delivery.enable".into(), "false".into())];
    // Kafka refuses the setting, and so cannot delay either.
    _ = client.admin().await?.alter_configs(ResourceKind::Topic, plain.name(), &off).await?;
    let early = plain.send_after((), (), LIMIT).await.unwrap_err().to_string();
    assert!(early.contains("would deliver the record at once"), "{early}");
    let refused = client.configure_queue("app.mixed.queue", QueueSettings::new().delivery_limit(0));
    assert!(refused.await.unwrap_err().to_string().contains("share.delivery.count.limit"));
    Ok(())
}

/// The settings that a topic or a group overrides.
async fn own_settings(
    client: &Client,
    kind: ResourceKind,
    name: &str,
) -> HandlerResult<BTreeMap<String, String>> {
    let (admin, names) = (client.admin().await?, [name.to_owned()]);
    let mut found = admin.describe_configs(kind, &names, false).await?.remove(0)?;
    found.retain(|it| matches!(it.source, ConfigSource::TOPIC | ConfigSource::GROUP));
    Ok(found.into_iter().filter_map(|it| Some((it.name, it.value?))).collect())
}

#[actix::test]
async fn a_worker_writes_the_dead_letters_that_its_broker_refuses_to() -> HandlerResult {
    let engine = Engine::ephemeral().without_listener();
    let engine = engine.config("errors.deadletterqueue.topic.name.prefix", "x.").start().await?;
    let client = engine.client();
    let jobs = client.topic::<(), i32>("jobs").create(1).await?;
    jobs.send_all([((), 1), ((), 2)]).await?;
    client.configure_queue("my workers", QueueSettings::new().delivery_limit(2)).await?;
    let worker = jobs.consume("my workers").queue().for_each(async |job, _| match job.value {
        1 => Err(Permanent::error("hopeless")),
        _ => Err(format!("attempt {}", job.delivery_count).into()),
    });
    timeout(LIMIT, worker.await?.caught_up()).await??;
    let letters = read_all(&client.topic::<(), i32>("dlq.my_workers")).await?;
    let errors =
        BTreeSet::from_iter(letters.iter().filter_map(|it| it.header("ottla.error.message")));
    assert_eq!(errors, [&b"attempt 2"[..], b"hopeless"].into());
    assert!(ottla_config::is_queue(
        &own_settings(&client, ResourceKind::Group, "my workers").await?
    ));

    let reader = jobs.consume("readers").dead_letters("failed").for_each(async |_, _| Ok(()));
    reader.await?.stop().await?;
    assert_eq!(own_settings(&client, ResourceKind::Topic, "failed").await?["retention.ms"], "-1");
    engine.stop().await;
    Ok(())
}

#[actix::test]
async fn full_dead_letters_hold_up_their_writers_and_nothing_is_lost() -> HandlerResult {
    let engine = Engine::ephemeral()
        .without_listener()
        .config("errors.deadletterqueue.topic.name.prefix", "x.")
        .config("log.initial.task.delay.ms", "0")
        .config("log.retention.check.interval.ms", "20")
        .config("ottla.queue.max.expired.bytes", "1");
    let engine = engine.start().await?;
    let client = engine.client();
    let jobs = client.topic::<(), i32>("jobs").create(1).await?;
    client.configure_queue("w", QueueSettings::new().delivery_limit(2)).await?;
    let hopeless = async |_: TypedRecord<(), i32>, _: &mut Output| Err(Permanent::error("no"));
    let start_worker = || jobs.consume("w").queue().for_each(hopeless);
    start_worker().await?.stop().await?;
    let letters = client.topic::<(), i32>("dlq.w");
    let fill = async {
        while letters.send((), 0).await.is_ok() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(LIMIT, fill).await?;
    jobs.send((), 1).await?;

    let reader =
        async { jobs.consume("r").dead_letters("dlq.w").for_each(hopeless).await?.stopped().await };
    assert!(matches!(timeout(LIMIT, reader).await?, Err(Error::Send { .. })));
    assert!(client.admin().await?.group_offsets("r").await?.values().all(|it| it.0 == 0));
    // More often than the delivery limit allows.
    for _ in 0..3 {
        let worker = start_worker().await?;
        let is_waiting = || matches!(worker.status().last_error, Some(Error::Send { .. }));
        timeout(LIMIT, until(is_waiting)).await?;
        _ = worker.stop().await;
    }
    let worker = start_worker().await?;
    let no_limit = [ConfigChange::Set("ottla.queue.max.expired.bytes".into(), "-1".into())];
    client.admin().await?.alter_configs(ResourceKind::Topic, "dlq.w", &no_limit).await??;
    timeout(LIMIT, worker.caught_up()).await??;
    assert_eq!(read_all(&letters).await?.iter().filter(|it| it.value == 1).count(), 1);
    engine.stop().await;
    Ok(())
}

/// Uses what Kafka lacks, and the engine's view of the groups from every node.
#[actix::test]
#[ignore = "gate"]
async fn engines_delay_retry_and_dead_letter_a_job() {
    const DELAY: Duration = Duration::from_millis(300);
    let cluster = Engine::ephemeral_cluster(2).start().await.unwrap();
    let engine = |id| cluster.engine(id).unwrap();
    let test = async {
        let client = engine(1).client();
        let jobs = client.topic::<(), i32>("jobs").create(2).await?;
        let settings = QueueSettings::new().delivery_limit(2).backoff(DELAY, DELAY).order_by_key();
        client.configure_queue("workers", settings.dead_letters("dlq.jobs")).await?;
        let (sender, mut times) = mpsc::unbounded_channel();
        let worker = jobs.consume("workers").queue().for_each(async move |_, _| {
            sender.send(SystemTime::now())?;
            Err("down".into())
        });
        let (worker, due) = (worker.await?, SystemTime::now() + DELAY);
        jobs.send_at((), 7, due).await?;
        assert!(times.recv().await >= Some(due));
        assert!(times.recv().await >= Some(due + DELAY));
        worker.caught_up().await?;
        assert_eq!(read_all(&client.topic::<(), i32>("dlq.jobs")).await?[0].value, 7);

        let reader = jobs.consume("readers").group_protocol(GroupProtocol::Consumer);
        let reader = reader.for_each(async |_, _| Ok(())).await?;
        for (id, kind, member) in [("workers", "share", worker), ("readers", "consumer", reader)] {
            for node in [1, 2] {
                let group = engine(node).group(id).describe().await?;
                assert_eq!(group.protocol_type, kind);
                assert_eq!(group.members[0].assignment["jobs"], [0, 1]);
                assert!(engine(node).admin().groups().await?.iter().any(|it| it.id == id));
            }
            member.stop().await?;
            let group = engine(2).group(id);
            group.delete().await?;
            assert_eq!(group.describe().await.unwrap_err().code(), ErrorCode::GroupIdNotFound);
        }
        HandlerResult::Ok(())
    };
    timeout(LIMIT, test).await.unwrap().unwrap();
    cluster.stop().await;
}
